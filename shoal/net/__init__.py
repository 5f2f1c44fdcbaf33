"""Local addresses, address formatting and connection limits."""
