"""The `shoal` command, with one module per subcommand."""
