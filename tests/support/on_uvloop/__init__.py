"""The option `--uvloop`."""
