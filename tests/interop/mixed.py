"""A common test interface for Shoal's Serf agent and HashiCorp's Serf agent.

`OurAgent` runs Shoal's agent with the same flags and configuration file as a real agent, and
controls it with the same `serf` command. A test that is parametrised by agent kind runs with both
kinds, which confirms that its expectations match Serf's behaviour.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any, ClassVar

from tests.interop.agents import Agent


class OurAgent(Agent):
    """One process of `shoal agent`."""

    program: ClassVar[tuple[str, ...]] = (sys.executable, "-m", "shoal", "agent")


KINDS: dict[str, type[Agent]] = {"theirs": Agent, "ours": OurAgent}


def handler(directory: Path, name: str, body: str) -> str:
    """Write an event handler and return its path."""
    file = directory / name
    file.write_text(f"#!/bin/sh\n{body}\n")
    file.chmod(0o755)
    return str(file)


def recorder(directory: Path, name: str) -> tuple[str, Path]:
    """Return a handler that appends each event as a line, and the file that it appends to."""
    out = directory / f"{name}.events"
    out.touch()
    line = 'printf "%s %s %s\\n" "$SERF_EVENT" "$SERF_USER_EVENT$SERF_QUERY_NAME"'
    return handler(directory, f"{name}.sh", f'{line} "$(tr "\\n\\t" ";," | cat)" >> {out}'), out


def lines(file: Path) -> list[str]:
    """Return the lines that a recorder has written so far."""
    return file.read_text().splitlines()


def output(answer: subprocess.CompletedProcess[str]) -> str:
    """Assert that a command succeeded, and return its standard output."""
    assert answer.returncode == 0, answer.stdout + answer.stderr
    return answer.stdout


def finish(process: subprocess.Popen[Any], within: float) -> int:
    """Wait for a process to end; return its exit code."""
    return process.wait(within)
