"""The Consul agent: its configuration, background tasks and access to the replicated state."""
