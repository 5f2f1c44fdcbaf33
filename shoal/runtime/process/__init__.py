"""Process support for servers: logs, memory and systemd."""
