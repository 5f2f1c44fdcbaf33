"""The state that a member persists across restarts, in Serf's file format."""
