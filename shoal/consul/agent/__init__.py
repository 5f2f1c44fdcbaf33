"""The Consul agent: its components, its configuration, and its access to the replicated state."""
