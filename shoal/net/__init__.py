"""Local addresses and address formatting."""
