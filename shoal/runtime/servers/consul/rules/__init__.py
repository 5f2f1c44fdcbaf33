"""Consul's parsing, validation and formatting logic, with no I/O and no replicated state."""
