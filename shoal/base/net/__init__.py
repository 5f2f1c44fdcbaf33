"""Local addresses, address formatting, sockets, TLS, connection limits and subprocess pipes."""
