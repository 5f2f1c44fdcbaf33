"""Server configuration: etcd's flags, environment variables and configuration file."""
