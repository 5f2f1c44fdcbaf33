"""The first stored state of a new group, which is the same on each of its first hosts."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from typing import TypeVar

import msgpack
from attrs import define

from raft.entries import Entries, Entry, EntryKind
from raft.groups.identity import Replica
from raft.groups.mover import INITIAL
from raft.membership.configuration import Configuration
from raft.statemachine.initial import first_snapshot
from raft.statemachine.state import ReplicaStatus
from raft.stored import HardState, Snapshot, Stored
from raft.wal.streaming import SnapshotFiles

GENERATION_MAX = 10**18 - 1

_T = TypeVar("_T")


def check_generation(generation: int, least: int) -> int:
    """Return `generation` if it is an integer of at least `least` that fits a server ID."""
    if type(generation) is not int or not least <= generation <= GENERATION_MAX:
        raise ValueError(f"generation must be an integer from {least} to 10**18 - 1")
    return generation


def first_chunks(
    hosts: Configuration, state: bytes | Iterable[bytes] | None, index: int, version: int
) -> Iterator[bytes] | None:
    """Return the chunks of the first snapshot, without reading `state`; None if there is none."""
    if state is None:
        if (index, version) != (1, 1):
            raise ValueError("first_index and version need a state")
        return None
    if type(version) is not int or not 1 <= version < 1 << 31:
        raise ValueError(f"version must be a positive integer, not {version!r}")
    status = ReplicaStatus(supported={ReplicaStatus().name: (version, version)})
    return first_snapshot(hosts, state, index, version, status)


@define
class Bootstrap:
    """The arguments of `Groups.create`. The snapshot's `chunks` may be readable only once."""

    group: str
    hosts: tuple[str, ...]
    generation: int
    chunks: Iterable[bytes] | None
    first_index: int

    def replica(self, host: str) -> str:
        return Replica(host, self.generation, 1).id

    def cluster_id(self) -> str:
        """Read the state, and return the cluster ID."""
        return self._read(lambda chunks: deque(chunks, maxlen=0))[1]

    def stored(self, vote: HardState, files: SnapshotFiles | None) -> tuple[Stored, str]:
        """Read the state, and return an initial member's first stored state and the cluster ID."""
        data, cluster_id = self._read(
            b"".join if files is None else lambda chunks: files.write(chunks).reference()
        )
        index, voters = self.first_index, [self.replica(host) for host in self.hosts]
        configuration = Configuration(
            voters=voters, metadata=dict.fromkeys(voters, INITIAL), cluster_id=cluster_id
        )
        entries = [Entry(1, 1, b"", EntryKind.CONFIGURATION, configuration)]
        stored = Stored(
            hard_state=HardState(max(1, vote.term), vote.voted_for, index),
            snapshot=None if data is None else Snapshot(index, 1, configuration, index, data),
            entries=Entries.of(entries if data is None else []),
            streaming=files is not None,
        )
        return stored, cluster_id

    def _read(self, consume: Callable[[Iterator[bytes]], _T]) -> tuple[_T | None, str]:
        """Hash all arguments into a cluster ID, so that hosts that disagree form no group."""
        digest = sha256(msgpack.packb((self.group, self.hosts, self.generation)))

        def hashed(chunks: Iterable[bytes]) -> Iterator[bytes]:
            for chunk in chunks:
                digest.update(chunk)
                yield chunk

        result = None if self.chunks is None else consume(hashed(self.chunks))
        return result, digest.hexdigest()[:16]
