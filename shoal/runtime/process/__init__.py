"""Process support for servers and commands: arguments, output, logs, memory and systemd."""
