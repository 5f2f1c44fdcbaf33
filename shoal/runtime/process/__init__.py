"""Process support for commands and servers: arguments, terminal output, signals and systemd."""
