"""`shoal zookeeper`: a ZooKeeper-compatible server."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.runtime.servers.zookeeper.command import run_command


def main(arguments: Sequence[str], program: str) -> int:
    return run_command(arguments, program)
