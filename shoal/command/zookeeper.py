"""`shoal zookeeper`: a ZooKeeper-compatible server."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.zookeeper.command import run_command


def main(arguments: Sequence[str], program: str) -> int:
    """Run the command; return the exit code."""
    return run_command(arguments, program)
