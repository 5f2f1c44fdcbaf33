"""Local addresses, address formatting, socket creation and connection limits."""
