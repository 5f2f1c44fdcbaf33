"""Reconciles the Raft configuration with gossip membership.

After a bootstrap or a restart, the reconciler starts an election without waiting for the election
timeout. On the leader, the reconciler proposes the configuration changes that the `autopilot`
module chooses, such as adding a server as a learner. The reconciler also reports servers that
gossip has discovered but that belong to another Raft cluster.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

import raft
from raft import CampaignRefused, ChangePending, ChangeRefused, ProposalDropped
from shoal.node.cluster.autopilot import Autopilot
from shoal.node.cluster.bootstrap import BootstrapState
from shoal.node.cluster.lineage import relation
from shoal.node.cluster.outputs import ClusterForeign, ServerTooOld
from shoal.node.cluster.removals import is_removed
from shoal.node.cluster.roster import Roster
from shoal.node.cluster.server_tag import ServerInfo
from shoal.node.state.replicated_store import ReplicatedStore


class Reconciler:
    """Reconciles one server's Raft state with gossip membership.

    Args:
        store: The server's store.
        memory: The server's bootstrap state.
        roster: The operator's decisions about which servers vote; None if the autopilot decides.

    Attributes:
        hurries: Whether the next reconciliation should run early. If so, the method `care` should
            be called again after `HURRY_INTERVAL` seconds instead of the usual interval. The value
            is True while the initial Raft configuration is being persisted.
    """

    def __init__(
        self, store: ReplicatedStore, memory: BootstrapState, roster: Roster | None = None
    ) -> None:
        self._store = store
        self._memory = memory
        timeout = store.raft.config.election_timeout
        self._autopilot = Autopilot(
            memory.cluster,
            timeout,
            self._may_vote,
            roster,
            lambda server: is_removed(store.replica.store, memory.cluster, server),
        )
        self._knew_leader = False  # whether a leader has been known since startup
        # The index of the last configuration whose commit was announced to all servers. The initial
        # configuration is at index 1.
        self._confirmed = 1
        self._reported: set[str] = set()
        self._foreign: set[tuple[str, str]] = set()
        self.hurries = False

    def care(
        self, servers: Mapping[str, ServerInfo], foreign: Iterable[ServerInfo], now: float
    ) -> Iterator[ClusterForeign | ServerTooOld]:
        """Reconcile this server's Raft state with `servers`, the servers known from gossip.

        A server that has not yet seen a leader may start an early election. The leader may propose
        a configuration change.

        Yield one `ClusterForeign` event for each server in `foreign` that is new to this call.
        """
        self.hurries = False
        self._knew_leader = self._knew_leader or self._store.raft.leader is not None
        if not self._knew_leader:
            self._hurry_election(servers, now)
        if self._store.raft.role is raft.Role.LEADER:
            too_old = self._too_old(servers)
            for id_ in too_old:
                if servers[id_].is_alive and id_ not in self._reported:
                    self._reported.add(id_)
                    yield ServerTooOld(servers[id_].name)
            eligible = {id_: known for id_, known in servers.items() if id_ not in too_old}
            self._change_membership(eligible, now)
        found = {(it.name, it.server.cluster) for it in foreign}
        new, self._foreign = found - self._foreign, found
        for name, cluster in sorted(new):
            yield ClusterForeign(name, cluster, relation(self._memory.cluster, cluster))

    def _may_vote(self, server: str, *, replaces: bool) -> bool:
        replica = self._store.replica
        is_supported = replica.control.supports(server, replica.name)
        return is_supported and replica.may_vote(server, replaces=replaces)

    def _too_old(self, servers: Mapping[str, ServerInfo]) -> list[str]:
        """Return the servers that must not join, because they would skip an activation.

        They may join while such a server is a member, because nothing can then be activated.
        """
        members, control = self._store.raft.configuration.members, self._store.machine.control
        old = [
            id_
            for id_, known in servers.items()
            if not known.server.has_versions and id_ not in members
        ]
        current = {id_ for id_, known in servers.items() if known.server.has_versions}
        is_mixed = any(id_ not in current and id_ not in control.ranges for id_ in members)
        return [] if is_mixed and not control.active else old

    def _hurry_election(self, servers: Mapping[str, ServerInfo], now: float) -> None:
        """Start an election early if this server has not seen a leader since startup.

        A server is in this state after a bootstrap or a restart. Only the live voter with the
        lowest ID starts this election, and only if a majority of the voters is alive.

        The early election saves time, because gossip usually discovers the live servers before
        Raft's election timers expire. If the early election fails, Raft's election timers start the
        next election.
        """
        store = self._store
        if store.raft.role is not raft.Role.FOLLOWER:
            return
        voters = store.raft.configuration.voters
        if not voters and self._memory.founders:
            self.hurries = True  # the initial configuration is being persisted
            return
        here = [
            id_
            for id_ in sorted(voters)
            if (known := servers.get(id_)) is not None
            and known.is_alive
            and known.server.cluster == self._memory.cluster
        ]
        if 2 * len(here) > len(voters) and here[0] == store.raft.id:
            with suppress(CampaignRefused):
                store.campaign(now)

    def _change_membership(self, servers: Mapping[str, ServerInfo], now: float) -> None:
        """Propose the autopilot's next Raft configuration change, if any.

        If Raft rejects the proposal, the error is ignored, because the next call tries again.
        """
        server = self._store.raft
        changed_at = server.configuration_index
        is_confirmed = changed_at <= self._confirmed
        if is_confirmed and self._autopilot.is_settled(server.configuration, servers):
            return
        status = server.status()
        if not is_confirmed and self._store.confirm_change(now):
            self._confirmed = changed_at
        change = self._autopilot.next_change(status, servers, now)
        if change is not None:
            with suppress(ChangePending, ChangeRefused, ProposalDropped):
                self._store.change(change, now)
