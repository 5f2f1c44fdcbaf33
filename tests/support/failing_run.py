"""A simulated run that fails."""

from __future__ import annotations

from pathlib import Path

from raft.testing import Cluster
from shoal.visualise import (
    filmed,
)


class Forgetful:
    """Forgets everything when it starts again."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, _: int, payload: bytes) -> int:
        del payload
        self.count += 1
        return self.count

    def snapshot(self) -> bytes:
        return b""

    def restore(self, data: bytes) -> None:
        del data
        self.count = 0


def fail(path: Path) -> None:
    """Record a cluster that fails after a while."""
    cluster = Cluster(seed=1, application=Forgetful)
    with filmed(cluster, path, last=5.0):
        cluster.start(3)
        cluster.elect()
        cluster.partition(["n3"])
        cluster.propose(b"x", b"y")
        cluster.run(20.0)
        cluster.compact("n1")
        cluster.run(1.0)
        cluster.restart("n1")
        cluster.elect()
        cluster.propose(b"z")
        cluster.run(1.0)
