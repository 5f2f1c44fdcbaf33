"""What commands share: arguments, terminal output, exit codes, signals and child processes."""
