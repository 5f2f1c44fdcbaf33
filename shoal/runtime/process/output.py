"""The standard output of long-running programs."""

from __future__ import annotations

import os
import signal
import sys


def say(line: str) -> None:
    """Print and flush a line; if standard output is a closed pipe, raise SIGTERM in this process.

    Use this function in long-running programs, where the caller cannot end the program by returning
    an exit code.
    """
    try:
        print(line, flush=True)  # noqa: T201
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        signal.raise_signal(signal.SIGTERM)
