"""Monitoring metrics, with ZooKeeper's names.

Source: ZooKeeper ServerMetrics.java, ZooKeeperServer.java (dumpMonitorValues).
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Iterator
from typing import Final

from kvstore.dialects.zookeeper.nodes import ephemerals, session_id
from shoal.base import platforms
from shoal.metrics import Family, gauge, render
from shoal.runtime.servers.zookeeper.clients.sessions import Sessions
from shoal.runtime.servers.zookeeper.settings import Settings

#: The version in ZooKeeper's format, which clients parse. The date is ZooKeeper 3.8.0's.
VERSION: Final = "3.8.0-shoal, built on 02/25/2022 08:49 UTC"

DELETING: Final = "The server is deleting many znodes: try again later"


class Figures:
    """The metrics of one server."""

    def __init__(self, sessions: Sessions, settings: Settings, tls: ssl.SSLContext | None) -> None:
        self.sessions = sessions
        self.settings = settings
        self._tls = tls
        self._began = time.monotonic()

    @property
    def mode(self) -> str:
        """The server's role: "standalone", "leader", "follower" or "observer"."""
        if not self.settings.members:
            return "standalone"
        if not self.settings.members[self.settings.number].votes:
            return "observer"
        return "leader" if self.sessions.node.leads else "follower"

    @property
    def uptime(self) -> int:
        """Milliseconds since the server started."""
        return int(1000 * (time.monotonic() - self._began))

    @property
    def nodes(self) -> int:
        """The number of znodes."""
        return self._totals()[0]

    def _totals(self) -> tuple[int, int, int]:
        """Return the znodes, their bytes and the ephemeral ones."""
        return self.sessions.copy.read_gate.latest(self._count, (0, 0, 0))

    def _count(self) -> tuple[int, int, int]:
        copy = self.sessions.copy
        owned = sum(
            map(copy.store._settled_state.sessions.key_count, map(session_id, copy.passwords))  # noqa: SLF001
        )
        return *copy.zookeeper.usage.of("/"), owned // 2  # a znode has two such keys

    @property
    def ephemerals(self) -> dict[int, tuple[str, ...]]:
        """The paths of the ephemeral znodes by session ID; sessions that own none are omitted."""
        copy = self.sessions.copy
        return {each: own for each in copy.passwords if (own := ephemerals(copy.store, each))}

    def monitor(self) -> dict[str, str | float]:
        """Return the values that the `mntr` command reports, by name."""
        sessions, copy = self.sessions, self.sessions.copy
        traffic = sessions.traffic
        least, average, most = traffic.latency
        foreign = ",".join(sessions.node.foreign_names)
        nodes, size, ephemeral = self._totals()
        return {
            "version": VERSION,
            "server_state": self.mode,
            "ephemerals_count": ephemeral,
            "num_alive_connections": len(sessions.clients),
            "min_latency": least,
            "avg_latency": average,
            "max_latency": most,
            "outstanding_requests": traffic.outstanding,
            "packets_received": traffic.received,
            "packets_sent": traffic.sent,
            "znode_count": nodes,
            "watch_count": copy.zookeeper.watches.count,
            "approximate_data_size": size,
            "global_sessions": len(copy.passwords),
            "local_sessions": 0,
            "uptime": self.uptime,
            **_files(),
            **self._followers(),
            **({"foreign_servers": foreign} if foreign else {}),
        }

    def _followers(self) -> dict[str, float]:
        """Return the follower metrics, which only the leader of an ensemble has."""
        if self.mode != "leader":
            return {}
        status = self.sessions.node.raft.status()
        voters = [peer for peer in status.peers if not peer.is_learner]
        synced = [peer for peer in voters if peer.match >= status.commit_index]
        return {
            "quorum_size": len(voters) + 1,
            "learners": len(status.peers),
            "synced_followers": len(synced),
            "synced_observers": len(status.peers) - len(voters),
        }

    def metrics(self) -> str:
        """Return the metrics in the Prometheus format."""
        return render(self._families())

    def _families(self) -> Iterator[Family]:
        for name, value in self.monitor().items():
            if not isinstance(value, str):
                yield gauge(name, f"The value that the `mntr` command reports for {name}.", value)
        yield from self.sessions.node.alert_metrics(self._tls)
        timings = self.sessions.node.timings
        for name, what, times in (
            ("fsynctime", "Milliseconds per fsync of the Raft log.", timings.syncs),
            (
                "quorum_ack_latency",
                "Milliseconds from a write request to its commit.",
                timings.commits,
            ),
            (
                "election_time",
                "Milliseconds from the loss of a leader to the next leader.",
                timings.elections,
            ),
        ):
            yield Family(name, "summary", what, tuple(times.scaled(1000).summary()))


def _files() -> dict[str, float]:
    """Return metrics for the file descriptor limit and, if known, the open descriptor count."""
    found: dict[str, float] = {}
    if (files := platforms.usage().open_files) is not None:
        found["open_file_descriptor_count"] = files
    found["max_file_descriptor_count"] = platforms.files_max()
    return found
