"""What commands and servers need as processes: arguments, terminal output, signals, systemd."""
