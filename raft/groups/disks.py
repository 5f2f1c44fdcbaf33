"""Recognises a replica whose host has lost its disk, and with it the replica's votes and log.

Every frame of a managed host carries a random disk ID. A replica stores the ID in each peer's first
frame, passes it on to the other members, and ignores that peer with any other ID. A host that is
asked for a replica that it does not run answers `Missing`.

Raft is safe only if a server ID never forgets a vote or an acknowledged entry. A repeated `create`
can start an initial replica's ID on an empty disk, so this module keeps these invariants:

1. A host's disk ID is durable before any frame carries it (`Batches.set_disk`). A changed ID
   therefore proves a lost disk, not a restart.
2. The first ID that a replica records for a peer is never replaced, whether the peer or another
   member supplied it.
3. A Raft message whose ID differs from the recorded one never reaches `Raft`.
4. A peer is reported as lost only on the evidence of its own host's frame. Another member's
   contrary record, or its doubt, causes only a `Probe`.
5. A managed replica fails once a peer has recorded another ID for it, or once it lacks the
   committed configuration in which it was the only voter.
6. Such a replica cannot drop its group. Once it has failed, it announces no drop. Before that, its
   peers refuse the drop, and its host withdraws it.

No IDs are compared for a frame without one, or for a peer without a record. Unmanaged hosts and
groups with `reuse_ids` record nothing.
"""

from __future__ import annotations

from math import inf
from typing import Final, Generic

from attrs import evolve

from raft.groups.batches import Batches
from raft.groups.changes.mover import INITIAL, JOINING, marked, member_on
from raft.groups.group import HAS_FAILED, LOST, Group, M, Stopped
from raft.groups.identity import DROPPED, View, host_of, rank
from raft.groups.notices import NAMES_MAX, Disks, Members, Missing, Probe
from raft.groups.outputs import ReplicaMissing
from raft.groups.replicas import DiskLost, Replicas

#: Takes the place of an ID in a `Disks` notice, and asks the receiver to probe that server.
_DOUBTED: Final = "?"
#: The election timeouts between two such requests of one replica.
_DOUBT_INTERVAL: Final = 10


class DiskChecks(Generic[M]):
    """Compares the disk IDs in frames with those that the replicas have stored."""

    def __init__(self, replicas: Replicas[M], batches: Batches) -> None:
        self._replicas = replicas
        self._batches = batches
        self._compared: dict[str, str] = {}  # by host, the ID that all groups were compared with

    def admits(self, group: Group[M], source: str, disk: str, now: float) -> bool:
        """Return whether a replica may handle a Raft message from a frame with this disk ID."""
        if disk and group.record.disks.get(source) != disk:
            if not self.is_known(group, source, disk, now):
                return False
            # A new replica has no configuration yet, and knows only the server that invited it.
            is_peer = source in group.raft.configuration.members or source == group.record.inviter
            if is_peer and self._learn(group, {source: disk}):
                group.share_disks(group.raft.configuration.members, {source: disk})
                self._compare_all(host_of(source), disk)
        if group.missing or group.awaited or group.invited:
            if group.missing.get(source) == LOST:  # Its host has regained the old disk.
                self._spread_doubt(group, source)
            group.on_heard(source, now)
        return True

    def is_known(self, group: Group[M] | Stopped, source: str, disk: str, now: float) -> bool:
        """Return whether `source` still has its disk. If not, tell it and the application."""
        if not disk or group.record.disks.get(source, disk) == disk:
            return True
        if isinstance(group, Group):
            if group.view.excludes(source, group.cluster_id):  # Its tombstone was lost too.
                notice = Members(group.name, source, group.id, group.cluster_id, group.view)
                self._batches.notify(notice)
            group.share_disks([source], {source: group.record.disks[source]})
            self._report(group, source, LOST, disk, now)
        return False

    def admits_drop(
        self, group: Group[M] | Stopped, notice: Members, disk: str, now: float
    ) -> bool:
        """Return False for a drop by an initial replica on a new disk (invariant 6)."""
        sender = member_on(notice.view.configuration, host_of(notice.source))
        return notice.view.has_formed or self.is_known(group, sender, disk, now)

    def on_disks_after_removal(self, notice: Disks) -> None:
        """Withdraw a drop that a peer has refused (invariant 6)."""
        tombstones, own = self._replicas.tombstones, self._batches.disk
        old = tombstones.of(notice.group, notice.to, notice.cluster_id)
        if old is None or old.view.index != DROPPED or old.view.has_formed:
            return
        recorded = dict(zip(notice.servers, notice.disks, strict=False)).get(old.replica, own)
        if recorded not in (own, _DOUBTED):
            self._replicas.removals.withdraw_drop(notice.group, old)
            self._replicas.save(notice.group)

    def on_missing(self, group: Group[M], notice: Missing, disk: str, now: float) -> None:
        """Report an absent replica, unless it may still be waiting for its invitation.

        A voter without a mark has had a log. If its host has never seen it, the disk was lost.
        """
        server, configuration = notice.source, group.raft.configuration
        known = group.record.disks.get(server)
        is_established = server in configuration.voters and server not in marked(
            configuration, INITIAL, JOINING
        )
        if known not in (None, disk) or (known is None and is_established and not notice.reason):
            self._report(group, server, LOST, disk, now)
        elif notice.reason:
            self._report(group, server, notice.reason, disk, now)
            if notice.reason == HAS_FAILED:
                self._replicas.touch(group)
                group.raft.wake(now)

    def on_disks(self, group: Group[M], notice: Disks, now: float) -> None:
        """Merge a peer's records with this replica's (invariants 2, 4 and 5)."""
        disks, own = dict(zip(notice.servers, notice.disks, strict=False)), self._batches.disk
        if notice.source in group.record.disks and group.missing.get(notice.source) == LOST:
            del group.missing[notice.source]  # `is_known` has found the recorded ID in this frame.
        if disks.pop(group.id, own) != own and self._replicas.is_managed:
            error = DiskLost(
                f"the peers recorded another disk ID for {group.id}: call `repair` for this host on"
                " one of them or, if they no longer list it, `drop` on this host"
            )
            self._replicas.fail(group, error, now)
            return
        for server, disk in disks.items():
            if disk == _DOUBTED or group.record.disks.get(server, disk) != disk:
                self._probe(group, server)
        self._learn(group, {server: disk for server, disk in disks.items() if disk != _DOUBTED})

    def on_probe(self, group: Group[M], source: str) -> None:
        """Respond to a peer that may doubt this replica's disk."""
        if disk := group.record.disks.get(source):
            group.share_disks([source], {source: disk})

    def on_newer_view(self, group: Group[M], view: View, now: float) -> None:
        """Probe the members of a later configuration, unless it proves that this disk is new.

        A sole voter has stored its configuration's entry. Only its old disk knew later members.
        """
        configuration, raft = view.configuration, group.raft
        is_sole = {*configuration.voters, *configuration.voters_outgoing} == {group.id}
        if is_sole and raft.last_index < view.index and self._is_checked(group):
            error = DiskLost(
                f"{group.id} was the only voter, and has lost its log: call `drop` on this host,"
                " and restore a backup unless the group runs on other hosts"
            )
            self._replicas.fail(group, error, now)
        else:
            group.probe(view)

    def _is_checked(self, group: Group[M]) -> bool:
        return self._replicas.is_managed and not group.raft.config.reuse_ids

    def _learn(self, group: Group[M], disks: dict[str, str]) -> bool:
        """Store the IDs of new peers; return whether there were any."""
        known = group.record.disks
        if not self._is_checked(group):
            return False
        # Only `create` can start a removed replica again, and only an initial one.
        merged = {
            server: disk
            for server, disk in {**disks, **known}.items()  # A known ID wins.
            if rank(server)[1] == 1 or not group.view.excludes(server, group.cluster_id)
        }
        if merged.keys() <= known.keys() or len(merged) > NAMES_MAX:
            return False
        group.record = evolve(group.record, disks=merged)
        self._batches.store(group.name, self._replicas.record(group.name))
        return True

    def _report(self, group: Group[M], server: str, reason: str, disk: str, now: float) -> None:
        """Emit `ReplicaMissing` when a member's reason changes, and spread the doubt of a loss."""
        if server not in group.raft.configuration.members:
            return
        if reason == LOST:
            self._replicas.touch(group).unreachable(server, now)
            group.on_lost(server, now)
        if group.missing.get(server) != reason:
            group.missing[server] = reason
            self._batches.outputs.append(ReplicaMissing(group.name, server, reason))
            group.doubted_at = -inf
        interval = _DOUBT_INTERVAL * group.raft.config.election_timeout
        if reason == LOST and disk and now >= group.doubted_at + interval:
            group.doubted_at = now  # Followers forget the loss when they restart.
            self._spread_doubt(group, server)
            self._compare_all(host_of(server), disk)

    def _spread_doubt(self, group: Group[M], server: str) -> None:
        """Ask the other members to probe `server`, because followers do not contact each other."""
        others = [each for each in group.raft.configuration.members if each != server]
        group.share_disks(others, {server: _DOUBTED})

    def _compare_all(self, host: str, disk: str) -> None:
        """Ask for the replicas that a host had on another disk: their groups may be idle."""
        if self._compared.get(host) != disk:
            self._compared[host] = disk
            for group in self._replicas.groups.values():
                for server in group.peers_on(host):
                    if group.record.disks.get(server, disk) != disk:
                        self._probe(group, server)

    def _probe(self, group: Group[M], server: str) -> None:
        """Prompt a frame from the server's host, which carries its current ID."""
        self._batches.notify(
            Probe(group.name, server, group.id, group.cluster_id, group.view.index)
        )
