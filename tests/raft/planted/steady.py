"""Randomized liveness runs: under steady writes, a follower lags, returns and catches up.

This module bounds the catch-up in seconds, snapshots and messages. The faults that it detects do
not violate safety, so `raft.testing.chaos`, which allows much more time, misses them.
"""

from __future__ import annotations

import math
from contextlib import suppress
from random import Random

from raft.config import Config
from raft.errors import CompactionRefused
from raft.testing.cluster import Cluster
from raft.testing.invariants import InvariantBroken

#: Seconds between two writes.
PAUSE = 0.02
#: Bytes of a snapshot of `raft.testing.host.Journal`, at most.
SNAPSHOT_BYTES = 512


class Steady:
    """One random run of three servers.

    Attributes:

        cluster: The servers.
        config: The servers' configuration, with limits generated from the seed.
        latency: The maximum message latency in seconds. Faster messages overtake slower ones.
        entries: The number of entries in each write.
    """

    def __init__(self, seed: int) -> None:
        self._rng = rng = Random(seed)
        self.latency = rng.choice((0.002, 0.01, 0.05))
        self.entries = rng.choice((1, 5, 20))
        self.config = Config(
            append_entries_max=rng.choice((2, 20, 8192)),
            trailing_entries=rng.choice((0, 20, 1024)),
            snapshot_chunk_size=rng.choice((4, 32, 256 << 10)),
            quiescence=True,
        )
        self.cluster = Cluster(
            seed=rng.getrandbits(64),
            config=self.config,
            latency=(self.latency / 4, self.latency),
            trace=False,
            check=False,
        )

    def play(self) -> None:
        """Run the simulation.

        Raises:

            InvariantBroken: The follower needed too much time or too many messages to catch up, or
                the idle group did not sleep.
        """
        self.cluster.start(3)
        leader = self.cluster.elect()
        behind = self._rng.choice([name for name in self.cluster.names if name != leader])
        self.cluster.crash(behind)
        for _ in range(self._rng.randint(10, 60)):
            self._write(leader)
        self.cluster.compact(leader)
        self.cluster.restart(behind)
        self._check_catching_up(leader, behind)
        self.cluster.run_until(self.cluster.agreed, 10.0)
        self._check_sleep(leader, behind)

    def _write(self, leader: str) -> None:
        self.cluster.propose(*[b"x"] * self.entries, at=leader)
        self.cluster.run(PAUSE)

    def _missing(self, leader: str, behind: str) -> int:
        """Return the number of committed entries that the follower lacks."""
        machines = self.cluster.machine(leader), self.cluster.machine(behind)
        return int(machines[0].commit_index - machines[1].last_index)

    def _check_catching_up(self, leader: str, behind: str) -> None:
        """Check that the follower catches up within the time and message limits."""
        cluster, config = self.cluster, self.config
        chunks = math.ceil(SNAPSHOT_BYTES / config.snapshot_chunk_size)
        # The leader learns by a heartbeat that it is back; then a window of chunks goes in each
        # round trip.
        limit = 0.5 + 2 * self.latency * (5 + chunks / config.snapshot_chunks_max)
        begun, sent_before = cluster.now, cluster.messages
        missing = self._missing(leader, behind)
        while self._missing(leader, behind) > self.entries * (2 + 4 * self.latency / PAUSE):
            self._write(leader)
            missing += self.entries
            if self._rng.random() < 0.2:
                with suppress(CompactionRefused):  # if nothing was committed since
                    cluster.compact(leader)
            if cluster.now - begun > limit:
                raise InvariantBroken("progress", f"{behind} is not level after {limit:.1f} s")
        sent = cluster.messages - sent_before
        # To each of two followers, with its answer; most runs take less than three times that.
        needed = chunks + 2 * (missing / config.append_entries_max + (cluster.now - begun) / PAUSE)
        if sent > 5 * (needed + 10):
            raise InvariantBroken("progress", f"{sent} messages where {needed:.0f} would do")

    def _check_sleep(self, leader: str, behind: str) -> None:
        """Check that the group sleeps, even after a brief connection failure."""
        cluster = self.cluster
        for trouble in ("", "unreachable"):
            if trouble:
                cluster.call(leader, trouble, behind)
            cluster.run(1.0)
            if not cluster.call(leader, "quiesce"):
                raise InvariantBroken("progress", "an idle group does not sleep")
            cluster.call(leader, "wake")
