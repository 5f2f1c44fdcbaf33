"""The `shoal consul` commands: one module per command, except for the small ones in `simple`."""
