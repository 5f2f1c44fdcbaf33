"""Local addresses, address formatting, socket creation, connection limits and subprocess pipes."""
