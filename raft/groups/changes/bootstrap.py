"""The first stored state of a new group, which is the same on each of its first hosts."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from hashlib import sha256
from itertools import chain
from typing import TypeVar
from warnings import warn

import msgpack
from attrs import define

from raft.entries import Entries, Entry, EntryKind
from raft.groups.changes.mover import INITIAL
from raft.groups.identity import Replica, host_of, rank
from raft.membership.configuration import Configuration
from raft.raft import Raft
from raft.statemachine.cluster.initial import InitialState
from raft.statemachine.replicated.backups import BackupHeader
from raft.statemachine.replicated.control import RESTORED_ENTRY
from raft.statemachine.replicated.state import ReplicaStatus, is_command
from raft.stored import HardState, Snapshot, Stored
from raft.wal.streaming import SnapshotFiles

GENERATION_MAX = 10**18 - 1


_T = TypeVar("_T")


def check_generation(generation: int, least: int) -> int:
    """Return `generation` if it is an integer of at least `least` that fits a server ID."""
    if type(generation) is not int or not least <= generation <= GENERATION_MAX:
        raise ValueError(f"generation must be an integer from {least} to 10**18 - 1")
    return generation


@define
class Bootstrap:
    """The arguments of `Groups.create`. The snapshot's `chunks` may be readable only once.

    Attributes:
        is_unversioned: Whether a state was passed without a version.
    """

    group: str
    hosts: tuple[str, ...]
    generation: int
    chunks: Iterable[bytes] | None = None
    first_index: int = 1
    backup: BackupHeader | None = None
    is_unversioned: bool = False

    def set_state(
        self, state: bytes | Iterable[bytes] | None, index: int, version: int | None
    ) -> None:
        """Check the state's arguments, and read a backup's header."""
        if state is None:
            if index != 1 or version not in (1, None):
                raise ValueError("first_index and version need a state")
            return
        if version is not None and (type(version) is not int or not 1 <= version < 1 << 31):
            raise ValueError(f"version must be a positive integer, not {version!r}")
        initial = InitialState(state, index, version)
        chunks = initial.read()
        self.chunks = chain([initial.header(ReplicaStatus().name, initial.version or 1)], chunks)
        self.first_index, self.is_unversioned = initial.index, initial.version is None
        self.backup = initial.backup

    @property
    def commands(self) -> tuple[bytes, ...]:
        return () if self.backup is None else self.backup.commands

    def source(self) -> tuple[str, tuple[str, ...]]:
        """Return the cluster ID and the hosts of the backup's group, if it may be a predecessor."""
        backup = self.backup
        if backup is None or self.generation <= max([1, *(rank(id_)[0] for id_ in backup.members)]):
            return "", ()
        replicas = [server for server in backup.members if rank(server)[0]]
        return backup.cluster_id, tuple(dict.fromkeys(map(host_of, replicas)))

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
            voters=voters,
            metadata=dict.fromkeys(voters, INITIAL),
            cluster_id=cluster_id,
            predecessors=self.backup.sources if self.backup else (),
            bootstrap_index=index + len(self.commands) if self.commands else 0,
        )
        entries = [Entry(1, 1, b"", EntryKind.CONFIGURATION, configuration)]
        if data is not None:
            entries = [Entry(1, at, each) for at, each in enumerate(self.commands, index + 1)]
        stored = Stored(
            hard_state=HardState(max(1, vote.term), vote.voted_for, index + len(self.commands)),
            snapshot=None if data is None else Snapshot(index, 1, configuration, index, data),
            entries=Entries.of(entries),
            streaming=files is not None,
        )
        return stored, cluster_id

    def check_same(self, cluster_id: str, existing: str) -> None:
        if cluster_id != existing:
            raise ValueError(
                f"generation {self.generation} of the group {self.group!r} was created with other"
                " hosts or another state"
            )

    def check_versioned(self, machine: object) -> None:
        low, high = getattr(machine, "supported_versions", (1, 1))
        if self.is_unversioned and low < high:
            raise ValueError(
                f"the state of {self.group!r} has no version, but the application supports"
                f" versions {low} to {high}: pass `version`, or an `Applier.backup`"
            )

    def warn_if_unmarked(self, machine: object) -> None:
        """The first entries cannot depend on the application, which is created from them."""
        is_unmarked = self.backup is not None and self.commands[-1:] != (RESTORED_ENTRY,)
        if is_unmarked and getattr(machine, "_marks_restores", False):
            warn(
                f"the backup of {self.group!r} predates the application's `backup_restored`, which"
                " is therefore not called: restart the clients that hold locks or leases",
                RuntimeWarning,
                stacklevel=5,
            )

    def check_not_repeating(self, last_used: int) -> None:
        """Refuse a backup that would continue below the last index of an earlier generation."""
        if self.backup is not None and self.first_index < last_used:
            raise ValueError(
                f"the group {self.group!r} would repeat log indexes of an earlier generation, and"
                " so its fencing tokens: pass the backup through `advance_backup`, with a backup of"
                " that generation as `past`"
            )

    def check_snapshot_not_repeating(self, machine: object, last_used: int) -> None:
        """A snapshot may only reuse the name, unless its application tracks restores."""
        is_repeating = self.chunks is not None and self.first_index < last_used
        if is_repeating and getattr(machine, "_marks_restores", False):
            raise ValueError(
                f"the group {self.group!r} would repeat log indexes of an earlier generation, and"
                " so its fencing tokens: pass an `Applier.backup`, or choose a new name"
            )

    def warn_if_incomplete(self, old: Raft, applied: int) -> None:
        """Warn if a snapshot of the application cannot include all commands of the replaced log."""
        unapplied = old.entries(applied + 1, old.last_index).commands()
        is_snapshot = self.chunks is not None and self.backup is None
        if is_snapshot and any(is_command(entry) for _, entry in unapplied):
            warn(
                f"this host's replica of the group {self.group!r} has not applied its last"
                " commands, which may have been acknowledged: pass its `Applier.backup`",
                RuntimeWarning,
                stacklevel=5,
            )

    def _read(self, consume: Callable[[Iterator[bytes]], _T]) -> tuple[_T | None, str]:
        """Hash all arguments into a cluster ID, so that hosts that disagree form no group."""
        digest = sha256(msgpack.packb((self.group, self.hosts, self.generation)))

        def hashed(chunks: Iterable[bytes]) -> Iterator[bytes]:
            for chunk in chunks:
                digest.update(chunk)
                yield chunk

        result = None if self.chunks is None else consume(hashed(self.chunks))
        for command in self.commands:
            digest.update(sha256(command).digest())
        return result, digest.hexdigest()[:16]
