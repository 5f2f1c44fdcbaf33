"""Runs one process; see `--help`."""

from .driver import main

main()
