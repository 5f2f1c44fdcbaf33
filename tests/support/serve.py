"""`shoal serve` as a process."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import IO

ROOT = Path(__file__).resolve().parents[2]
SHOAL = [sys.executable, "-m", "shoal"]
ENVIRONMENT = os.environ | {"PYTHONPATH": str(ROOT)}

#: Seconds that a process may take to end.
TIMEOUT = 60.0


class Process:
    """A command that runs on, with the lines that it has printed."""

    def __init__(self, *words: str) -> None:
        self._process = subprocess.Popen(
            [*SHOAL, *words],
            env=ENVIRONMENT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        assert self._process.stdout is not None
        self._output: IO[str] = self._process.stdout

    def wait_for(self, pattern: str) -> re.Match[str]:
        """Read until a line has this."""
        lines = []
        for line in self._output:
            if match := re.search(pattern, line):
                return match
            lines.append(line)
        raise AssertionError(f"it ended without {pattern!r}: {''.join(lines)}")

    def send(self, number: int) -> None:
        """Send a signal, unless the process has ended."""
        self._process.send_signal(number)

    def end(self, number: int = signal.SIGINT) -> tuple[int, str]:
        """Send a signal; return the exit code, and what was printed since."""
        self._process.send_signal(number)
        return self.wait()

    def wait(self) -> tuple[int, str]:
        """Return the exit code, and what was printed since."""
        with self._output:
            rest = self._output.read()
            return self._process.wait(TIMEOUT), rest


def serve(folder: Path, *words: str) -> Process:
    place = ["--directory", str(folder), "--bind", "127.0.0.1:0", "--profile", "local"]
    return Process("serve", *place, *words)
