"""Running `shoal consul` commands."""

from __future__ import annotations

import sys

import pytest

from shoal.runtime.servers.consul.command.main import run


class Shell:
    """Runs commands against the server of the module."""

    def __init__(self, capfdbinary: pytest.CaptureFixture[bytes]) -> None:
        self._capture = capfdbinary

    def __call__(self, *words: str) -> tuple[int, str, str]:
        """Return the exit code, and what was printed."""
        code = run(words)
        sys.stdout.flush()
        out, err = self._capture.readouterr()
        return code, out.decode(), err.decode()
