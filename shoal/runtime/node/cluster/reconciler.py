"""Runs the autopilot with a node's rules on versions and removals, and reports foreign servers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

import raft
from raft.discovery.autopilot import Autopilot
from raft.discovery.bootstrap import BootstrapState
from raft.discovery.roster import Roster
from shoal.runtime.node.cluster.lineage import relation
from shoal.runtime.node.cluster.outputs import ClusterForeign
from shoal.runtime.node.cluster.removals import is_removed
from shoal.runtime.node.cluster.server_tag import ServerInfo, as_peers
from shoal.runtime.node.state.replicated_store import ReplicatedStore


class Reconciler:
    """Reconciles one server's Raft state with gossip membership.

    Args:
        store: The server's store.
        memory: The server's bootstrap state.
        roster: The operator's decisions about which servers vote; None if the autopilot decides.

    Attributes:
        hurries: Whether the next reconciliation should run early. If so, the method `care` should
            be called again after `HURRY_INTERVAL` seconds instead of the usual interval. The value
            is True while the initial configuration or a change of the voters is waiting.
    """

    def __init__(
        self, store: ReplicatedStore, memory: BootstrapState, roster: Roster | None = None
    ) -> None:
        self._store = store
        self._memory = memory
        self._autopilot = Autopilot(
            store,
            confirm=store.confirm_change,
            may_vote=self._may_vote,
            roster=roster,
            is_removed=lambda server: is_removed(store.replica.store, memory.cluster, server),
        )
        self._foreign: set[tuple[str, str]] = set()
        self.hurries = False

    def care(
        self, servers: Mapping[str, ServerInfo], foreign: Iterable[ServerInfo], now: float
    ) -> Iterator[ClusterForeign]:
        """Reconcile this server's Raft state with `servers`, the servers known from gossip.

        A server that has not yet seen a leader may start an early election. The leader may propose
        a configuration change.

        Yield one `ClusterForeign` event for each server in `foreign` that is new to this call.
        """
        server, cluster = self._store.raft, self._memory.cluster
        if not self._autopilot.knew_leader:
            self._autopilot.campaign_early(cluster, as_peers(servers), now)
        is_starting = not (self._autopilot.knew_leader or server.configuration.voters)
        self.hurries = is_starting and self._memory.founds
        if server.role is raft.Role.LEADER:
            self._autopilot.reconcile(cluster, as_peers(servers), now)
            self.hurries |= self._autopilot.awaits_responses
        found = {(it.name, it.server.cluster) for it in foreign}
        new, self._foreign = found - self._foreign, found
        for name, other in sorted(new):
            yield ClusterForeign(name, other, relation(cluster, other))

    def _may_vote(self, server: str, *, replaces: bool) -> bool:
        replica = self._store.replica
        is_supported = replica.control.supports(server, replica.name)
        return is_supported and replica.may_vote(server, replaces=replaces)
