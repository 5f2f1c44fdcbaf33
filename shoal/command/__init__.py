"""The `shoal` command, and its subcommands that work with the toolkit's servers."""
