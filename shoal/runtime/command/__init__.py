"""The runtime's subcommands of `shoal`, with one module each."""
