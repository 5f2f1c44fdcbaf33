"""Creates the simulated clusters for a visualisation, and records their traces."""

from __future__ import annotations

from typing import Any

import memberlist
import raft
import serfevents
from memberlist.testing import Cluster as Membership
from raft.testing import Cluster as Consensus
from serfevents.testing import Cluster as Events
from shoal.runtime.visualise.film import Film, Record, Stage
from shoal.runtime.visualise.watching import record_cluster

#: The minimum and maximum message latency in seconds. The latency is long so that messages in
#: flight are visible in the replay.
LATENCY = (0.06, 0.14)

#: Invariants are not checked above this number of nodes, because the checks scale poorly.
CHECKED_MAX = 9


class Director:
    """Creates the simulated clusters of a scenario, and records their traces for visualisation."""

    def __init__(self, film: Film, nodes: int) -> None:
        self.film = film
        self.nodes = nodes

    def consensus(self, *, servers: int | None = None, **options: Any) -> Consensus:
        """Return a simulated cluster of running Raft servers, and record its trace."""
        cluster = Consensus(
            seed=self.film.seed,
            config=raft.Config(
                election_timeout=1.5, heartbeat_interval=0.5, trailing_entries=0, **options
            ),
            latency=LATENCY,
            sync=(0.01, 0.03),
            check=self.nodes <= CHECKED_MAX,
        )
        self._record(cluster, "")
        cluster.start(servers or self.nodes)
        return cluster

    def membership(self, title: str = "", **options: Any) -> Membership:
        """Create, start and return a simulated gossip cluster, and record the cluster's trace.

        All members know each other from the start.
        """
        usual: dict[str, Any] = {"push_pull_interval": 0, "compression": False}
        cluster = Membership(
            seed=self.film.seed,
            config=memberlist.Config.lan(**usual | options),
            latency=LATENCY,
            check=self.nodes <= CHECKED_MAX,
        )
        self._record(cluster, title)
        cluster.start(self.nodes)
        return cluster

    def events(self) -> Events:
        """Start a simulated `serfevents` cluster with tracing enabled, and return the cluster.

        All members have already joined the cluster.
        """
        cluster = Events(
            seed=self.film.seed,
            config=serfevents.Config(),
            latency=LATENCY,
            push_pull_interval=0.0,
            check=self.nodes <= CHECKED_MAX,
        )
        cluster.start(self.nodes)
        self._record(cluster, "")
        return cluster

    def stage(self, title: str = "") -> list[Record]:
        """Add a `Stage` (the trace of one cluster) to the animation, with the caption `title`.

        Return an empty list, to which the caller appends the cluster's trace records.
        """
        self.film.stages.append(Stage(title))
        return self.film.stages[-1].records

    def _record(self, cluster: Any, title: str) -> None:
        record_cluster(cluster, self.stage(title).append)
