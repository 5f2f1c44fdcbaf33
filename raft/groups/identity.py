"""Replica IDs, and the durable records that keep a removed replica from returning.

A group's identity is its cluster ID, a hash of the arguments of `create`. Names, generations and
replica IDs can recur, so they may refuse a new replica, but never delete one. Empty hosts can
repeat the arguments too, and begin a *second history* of the group. That has another origin; see
`raft.statemachine.replicated.origin`.

A replica's number is the log index of the configuration entry that added it, or 1 for a bootstrap
member. Numbers therefore never repeat within a generation, and any committed configuration at that
index or later that lacks the replica proves its removal.

A host stores a group's replica ID and tombstones as a msgpack array, which `Record.encode` lays
out. Its first element is the version, 1. A later release may append fields. An unknown version
raises `StoredInvalid`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Final

import msgpack
from attrs import astuple, evolve, field, frozen

from raft.entries import INDEX_MAX
from raft.errors import StoredInvalid
from raft.membership.changes import check_id
from raft.membership.configuration import NO_MEMBERS, Configuration
from raft.raft import Raft
from raft.stored import Stored

HOST_BYTES_MAX: Final = 200
#: The `View.index` of a dropped generation.
DROPPED: Final = INDEX_MAX
#: Maximum number of tombstones for one name on a host, and of a group's predecessors.
HISTORY_MAX: Final = 16

_NUMBERED: Final = re.compile(r"(.+)#g(0|[1-9][0-9]{0,17})r([1-9][0-9]{0,18})", re.DOTALL)
_RECORD_VERSION: Final = 1


@frozen
class Replica:
    """The parts of a replica's server ID, which has the form `HOST#gGENERATIONrNUMBER`.

    Attributes:
        host: The host, to which the replica's frames are sent.
        generation: The group's generation; 0 for a group that was started with `Groups.add`.
        number: Distinguishes the replicas that one host has had. It is 0 if the server ID is just
            the host's name.

    >>> Replica.parse("10.0.0.3:7000#g2r57")
    Replica(host='10.0.0.3:7000', generation=2, number=57)
    """

    host: str
    generation: int = 0
    number: int = 0

    @property
    def id(self) -> str:
        """The server ID, as it appears in `Raft.leader` and in a `Configuration`."""
        return f"{self.host}#g{self.generation}r{self.number}" if self.number else self.host

    @staticmethod
    def parse(server: str) -> Replica:
        """Split a server ID into its parts."""
        return _parse(server)


@lru_cache(maxsize=4096)
def _parse(server: str) -> Replica:
    found = _NUMBERED.fullmatch(server)
    return Replica(server) if found is None else Replica(found[1], int(found[2]), int(found[3]))


@lru_cache(maxsize=4096)
def host_of(server: str) -> str:
    return _parse(server).host


def rank(server: str) -> tuple[int, int]:
    """Return a key that orders one host's replicas of a group from oldest to newest."""
    replica = _parse(server)
    return replica.generation, replica.number


def was_removed(server: str, members: Sequence[str]) -> bool:
    """Return whether the members of a committed configuration prove that `server` was removed."""
    is_older = any(rank(server) <= rank(member) for member in members)
    return is_older and host_of(server) != server and server not in members


def check_host(host: str) -> str:
    if len(check_id(host).encode()) > HOST_BYTES_MAX:
        raise ValueError(f"a host name must have at most {HOST_BYTES_MAX} bytes")
    if host_of(host) != host:
        raise ValueError(f"{host!r} is a replica's ID: pass its host, {host_of(host)!r}")
    return host


@frozen
class View:
    """A committed configuration of a group, as one replica knew it.

    Attributes:
        generation: The group's generation.
        index: The index of the configuration's entry, or `DROPPED`.
        configuration: The members and the cluster ID.
        commit: The replica's commit index.
        commit_term: The term of the entry at `commit`.
        origin: The origin of the replica's history; 0 if it is unknown.
    """

    generation: int
    index: int
    configuration: Configuration
    commit: int = 0
    commit_term: int = 0
    origin: int = 0

    @classmethod
    def of(cls, raft: Raft, cluster_id: str, origin: int) -> View:
        current, commit = raft.configuration, raft.commit_index
        unnumbered = [server for server in current.removed if host_of(server) == server]
        members = evolve(
            current, addresses={}, metadata={}, removed=unnumbered, cluster_id=cluster_id
        )
        index, term = raft.configuration_index, raft.term_at(commit) or 0
        return cls(_parse(raft.id).generation, index, members, commit, term, origin)

    @classmethod
    def stored(cls, server: str, stored: Stored, record: Record) -> View:
        """Return the view of a replica that does not run."""
        snapshot, entries, commit = stored.snapshot, stored.entries, stored.hard_state.commit
        index, members, term = 0, NO_MEMBERS, 0
        if snapshot is not None:
            index, members, term = (
                snapshot.configuration_index,
                snapshot.configuration,
                snapshot.term,
            )
        for at, configuration in entries.marks:
            if configuration is not None and index < at <= commit:
                index, members = at, configuration
        if entries.first_index <= commit <= entries.last_index:
            term = entries.term_at(commit)
        members = evolve(members, cluster_id=record.cluster_id or members.cluster_id)
        generation = _parse(server).generation
        return cls(generation, index, members, commit if term else 0, term, record.origin)

    @property
    def cluster_id(self) -> str:
        return self.configuration.cluster_id

    @property
    def has_formed(self) -> bool:
        """Whether a leader has committed an entry. A group begins in term 1, without a leader."""
        return self.commit_term > 1

    def describes(self, server: str, cluster_id: str) -> bool:
        """Return whether this is a view of the group to which `server` belongs."""
        return (self.generation, self.cluster_id) == (_parse(server).generation, cluster_id)

    @property
    def history(self) -> str:
        """The subject of a `Fence` that spares the group's other histories."""
        return f"{self.cluster_id}/{self.origin:x}"

    def is_foreign(self, origin: int) -> bool:
        """Return whether `origin` is certainly that of another history."""
        return bool(origin) and self.origin not in (0, origin)

    def excludes(self, server: str, cluster_id: str) -> bool:
        """Return whether this view proves that `server` was removed or its group was dropped."""
        replica, configuration = _parse(server), self.configuration
        is_same = bool(cluster_id) and self.describes(server, cluster_id)
        if self.index == DROPPED:
            return is_same
        if not replica.number:
            return is_same and server in configuration.removed
        return is_same and replica.number <= self.index and server not in configuration.members

    def encode(self) -> bytes:
        numbers = (self.generation, self.index, self.commit, self.commit_term, self.origin)
        return bytes(msgpack.packb((self.configuration.encode(), *numbers)))

    @classmethod
    def decode(cls, data: bytes) -> View:
        """Decode untrusted bytes, or raise `ValueError` or `TypeError`."""
        configuration, *numbers = msgpack.unpackb(data, max_array_len=16, max_map_len=0)
        generation, index, commit, term = numbers[:4]
        if not all(type(number) is int and 0 <= number <= INDEX_MAX for number in numbers[:5]):
            raise ValueError("a view has an invalid number")
        return cls(
            generation, index, Configuration.decode(configuration), commit, term, *numbers[4:5]
        )


@frozen
class Tombstone:
    """A replica that was removed from this host, and its last view of the group.

    Attributes:
        contacts: The replicas to tell that the group was dropped.
        is_announced: Whether all of them have confirmed it.
        was_hosted: Whether the replica ever took part in its group on this disk. If not, the
            tombstone only refuses a late invitation or a repeated `create`.
    """

    replica: str
    view: View
    contacts: tuple[str, ...] = ()
    is_announced: bool = True
    was_hosted: bool = True

    @property
    def is_barrier(self) -> bool:
        """Whether it also refuses other groups up to its rank, whose tombstones may be gone."""
        return self.was_hosted and self.view.has_formed

    def covers(self, server: str, cluster_id: str) -> bool:
        """Return whether `server` is this replica, or another one that must not be created here."""
        view = self.view
        if host_of(server) == server:
            # Unnumbered IDs repeat if a group is bootstrapped again with another cluster ID.
            is_same = cluster_id == view.cluster_id or not (cluster_id and view.cluster_id)
            return server == self.replica and is_same
        if rank(server) <= rank(self.replica):
            return self.is_barrier or view.describes(server, cluster_id)
        return view.excludes(server, cluster_id)


def with_tombstone(tombstones: tuple[Tombstone, ...], new: Tombstone) -> tuple[Tombstone, ...]:
    """Add a tombstone in front, and forget those that are no longer needed."""
    cluster_id = new.view.cluster_id
    kept = [
        old
        for old in (new, *tombstones)
        if old is new
        or not (old.view.cluster_id == cluster_id and new.covers(old.replica, cluster_id))
    ]
    numbered = [each for each in kept if host_of(each.replica) != each.replica]
    # The first one in this order covers the other barriers.
    numbered.sort(key=lambda each: (each.is_barrier, rank(each.replica)), reverse=True)
    forgotten = [each for each in kept if each in numbered[1:]][HISTORY_MAX:]
    return tuple(each for each in kept if each not in forgotten)


@frozen
class Fence:
    """A group must not serve.

    Attributes:
        subject: The group's cluster ID, or the `View.history` of a second history.
        generation: The generation of the group that replaces it.
        successor: That group's cluster ID; "" for a second history.
        successor_hosts: That group's hosts at some time.
        hosts: The hosts that may have had the fenced group.
        pending: Those that have yet to confirm the fence.
    """

    subject: str
    generation: int
    successor: str = ""
    successor_hosts: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()

    def covers(self, view: View) -> bool:
        is_subject = self.subject in (view.cluster_id, view.history)
        return is_subject and 0 < view.generation <= self.generation


@frozen
class Record:
    """What a host stores about a group besides its log. The record outlives the log.

    Attributes:
        replica: The ID of the host's replica, if `Groups` created it.
        cluster_id: That replica's cluster ID, which an empty log does not hold.
        inviter: The server that invited that replica: its only contact until it has a log.
        tombstones: The removed replicas, newest first.
        predecessors: The cluster IDs of the groups that the replica's group replaces.
        disks: The first disk ID that was received from each of the replica's peers.
        backup_hosts: The hosts of the first predecessor, if a backup has named them.
        origin: The origin of the replica's history, once it is known.
        fences: The fenced groups of this name.
    """

    replica: str = ""
    cluster_id: str = ""
    inviter: str = ""
    tombstones: tuple[Tombstone, ...] = ()
    predecessors: tuple[str, ...] = ()
    disks: Mapping[str, str] = field(factory=dict)
    backup_hosts: tuple[str, ...] = ()
    origin: int = 0
    fences: tuple[Fence, ...] = ()

    def encode(self) -> bytes:
        """Return the record as bytes. A later release may append fields."""
        pairs = [(each.replica, each.view.encode()) for each in self.tombstones]
        drops = [(each.contacts, each.is_announced, each.was_hosted) for each in self.tombstones]
        first = (_RECORD_VERSION, self.replica, self.cluster_id, self.inviter, pairs)
        last = self.backup_hosts, self.origin, [astuple(each) for each in self.fences]
        return bytes(msgpack.packb((*first, drops, self.predecessors, self.disks, *last)))

    @classmethod
    def decode(cls, data: bytes) -> Record:
        """Decode a stored record; `b""` is the empty record."""
        if not data:
            return cls()
        try:
            version, *names, pairs = (fields := msgpack.unpackb(data, use_list=False))[:5]
            drops, predecessors, disks = fields[5:8] or ([()] * len(pairs), (), {})
            hosts, origin, rows = fields[8:11] or ((), 0, ())
            fences = tuple(Fence(*row[:6]) for row in rows)
            tombstones = tuple(
                Tombstone(server, View.decode(view), *drop)
                for (server, view), drop in zip(pairs, drops, strict=True)
            )
        except (ValueError, TypeError):
            version = None
        if version != _RECORD_VERSION:
            raise StoredInvalid("a group's record is damaged, or was written by a later release")
        own = names[0], names[1], names[2]
        return cls(*own, tombstones, predecessors, disks, hosts, origin, fences)
