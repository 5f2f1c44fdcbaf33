"""The agent: its parts, its configuration, and its way to the state."""
