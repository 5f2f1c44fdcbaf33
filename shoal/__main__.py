"""Runs the `shoal` command for `python -m shoal`."""

import sys

from shoal.command.main import main

if __name__ == "__main__":
    sys.exit(main())
