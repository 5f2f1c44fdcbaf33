"""The `shoal` command: one module for each of its commands."""
