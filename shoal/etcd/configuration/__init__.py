"""How a server is configured: etcd's flags, its variables, and its file."""
