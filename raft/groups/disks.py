"""Recognises a replica whose host has lost its disk, and with it the replica's votes and log.

Every frame of a managed host carries a random disk ID. A replica stores the ID in each peer's first
frame, passes it on to the other members, and ignores that peer with any other ID. A host that is
asked for a replica that it does not run answers `Missing`.
"""

from __future__ import annotations

from math import inf
from typing import Final, Generic

from attrs import evolve

from raft.errors import StoredInvalid
from raft.groups.batches import Batches
from raft.groups.group import Group, M, Stopped
from raft.groups.identity import host_of, rank
from raft.groups.mover import INITIAL, JOINING, marked
from raft.groups.notices import NAMES_MAX, Disks, Missing, Probe
from raft.groups.outputs import ReplicaMissing
from raft.groups.replicas import Replicas

_LOST: Final = "its host has lost its disk"
_DOUBTED: Final = "?"
#: In election timeouts.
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
            is_peer = source in group.raft.configuration.members or source == group.record.inviter
            if is_peer and self._learn(group, {source: disk}):
                group.share_disks(group.raft.configuration.members, {source: disk})
                self._compare_all(host_of(source), disk)
        if group.missing or group.awaited or group.invited:
            group.on_heard(source, now)
        return True

    def is_known(self, group: Group[M] | Stopped, source: str, disk: str, now: float) -> bool:
        """Return whether `source` still has its disk. If not, tell it and the application."""
        if not disk or group.record.disks.get(source, disk) == disk:
            return True
        if isinstance(group, Group):
            group.share_disks([source], {source: group.record.disks[source]})
            self._report(group, source, _LOST, disk, now)
        return False

    def on_missing(self, group: Group[M], notice: Missing, disk: str, now: float) -> None:
        server, configuration = notice.source, group.raft.configuration
        known = group.record.disks.get(server)
        is_established = server in configuration.voters and server not in marked(
            configuration, INITIAL, JOINING
        )
        if known not in (None, disk) or (known is None and is_established and not notice.reason):
            self._report(group, server, _LOST, disk, now)
        elif notice.reason:
            self._report(group, server, notice.reason, disk, now)

    def on_disks(self, group: Group[M], notice: Disks, now: float) -> None:
        disks, own = dict(zip(notice.servers, notice.disks, strict=False)), self._batches.disk
        if disks.pop(group.id, own) != own and self._replicas.is_managed:
            error = StoredInvalid(
                f"the peers recorded another disk ID for {group.id}: call `remove_replica` and then"
                " `add_replica` on one of them"
            )
            self._replicas.fail(group, error, now)
            return
        for server, disk in disks.items():
            if disk == _DOUBTED or group.record.disks.get(server, disk) != disk:
                self._probe(group, server)
        self._learn(group, {server: disk for server, disk in disks.items() if disk != _DOUBTED})

    def _learn(self, group: Group[M], disks: dict[str, str]) -> bool:
        """Store the IDs of new peers; return whether there were any."""
        known = group.record.disks
        if not self._replicas.is_managed or group.raft.config.reuse_ids:
            return False
        # Only `create` can start a removed replica again, and only an initial one.
        merged = {
            server: disk
            for server, disk in {**disks, **known}.items()
            if rank(server)[1] == 1 or not group.view.excludes(server, group.cluster_id)
        }
        if merged.keys() <= known.keys() or len(merged) > NAMES_MAX:
            return False
        group.record = evolve(group.record, disks=merged)
        self._batches.store(group.name, self._replicas.record(group.name))
        return True

    def _report(self, group: Group[M], server: str, reason: str, disk: str, now: float) -> None:
        members = group.raft.configuration.members
        if server not in members:
            return
        if reason == _LOST:
            self._replicas.touch(group).unreachable(server, now)
        if group.missing.get(server) != reason:
            group.missing[server] = reason
            self._batches.outputs.append(ReplicaMissing(group.name, server, reason))
            group.doubted_at = -inf
        interval = _DOUBT_INTERVAL * group.raft.config.election_timeout
        if reason == _LOST and disk and now >= group.doubted_at + interval:
            # Followers do not contact each other, and forget the loss when they restart.
            group.doubted_at = now
            group.share_disks([each for each in members if each != server], {server: _DOUBTED})
            self._compare_all(host_of(server), disk)

    def _compare_all(self, host: str, disk: str) -> None:
        """Ask for the replicas that a host had on another disk: their groups may be idle."""
        if self._compared.get(host) != disk:
            self._compared[host] = disk
            for group in self._replicas.groups.values():
                for server in group.peers_on(host):
                    if group.record.disks.get(server, disk) != disk:
                        self._probe(group, server)

    def _probe(self, group: Group[M], server: str) -> None:
        self._batches.notify(
            Probe(group.name, server, group.id, group.cluster_id, group.view.index)
        )
