"""The state of many Raft groups in one log, so that one sync makes all their writes durable.

The shared log is an ordinary single-group storage, such as `WalStorage`. Each of its entries holds
one record that belongs to one group. A record holds either a group's whole state (the group's
"base"), one `Persist` of the group, or the group's deletion. Each group needs only its latest base
and the records after it, so a record is obsolete if it precedes the latest base of every group.
A deletion with a tombstone counts as a base, and is kept for ever.

Besides groups, the log holds the host's disk ID and its suspended replicas, under reserved names.

A record is the msgpack array `[1, kind, group, body, snapshot data, ...]`, whose first element is
the version, and whose body is that of `raft.wal.records`. It may end with the group's record of
`raft.groups.identity`. A later release may append fields. An unknown version raises
`StoredInvalid`.

Let `live` be the total size of all groups' current states. The constructor argument `slack_bytes`
allows the log extra space. When the records that are not obsolete exceed `2 * live + slack_bytes /
2` bytes, each write also appends new bases for the few groups whose bases are oldest. To let the
shared log delete its oldest segments, this module writes an empty snapshot that covers the obsolete
records. Because old bases are rewritten, an idle group never prevents the deletion of old segments.

Source: TiKV's raft-engine, on rewriting the live data of old segments.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from hashlib import sha256
from itertools import starmap
from typing import Final

import msgpack

from raft.callbacks import check_finished, check_plain_methods
from raft.entries import NO_ENTRIES, Entries
from raft.errors import StoredInvalid
from raft.membership.configuration import Configuration
from raft.outputs import Persist, PersistGroups
from raft.packing import describe_number
from raft.server.log import Log
from raft.stored import NOTHING_STORED, HardState, Snapshot, Stored
from raft.wal.errors import WalFailed, WriteRefused
from raft.wal.files import Files
from raft.wal.guard import WriteGuard
from raft.wal.records import Body, SnapshotMarker, decode_body, encode_body
from raft.wal.streaming import LogStorage, SnapshotFiles, discard_unreferenced, mark_referenced

_VERSION: Final = 1
_BASE, _CHANGE, _DELETION = range(3)
# The shared log stays in term 0 with entries of term 1, so that no `Raft` starts from it.
_SHARED_STATE: Final = HardState()
_SHARED_CONFIGURATION: Final = Configuration(voters=["groups"])

DISK: Final = "\0disk"
_SUSPENDED: Final = "\0suspended "


def suspended_name(group: str, generation: int) -> str:
    """Return the name under which a suspended replica is stored."""
    return f"{_SUSPENDED}{generation} {group}"


def group_of(name: str) -> str:
    """Return the group to which a stored name belongs."""
    return name.split(" ", 2)[2] if name.startswith(_SUSPENDED) else name


def _is_reserved(name: str) -> bool:
    return name == DISK or name.startswith(_SUSPENDED)


class _State:
    """The durable state of one of the Raft groups that share a log.

    Attributes:
        base_index: The index of the base record in the shared log.
        base_position: The byte offset of the base record, counted from the first record that the
            storage object recovered or wrote.
        size: Approximate size in bytes of a record with the group's whole current state.
        identity: The group's item of `PersistGroups.records`, which each base record repeats.
        is_deleted: Whether only `identity` is left. The base record is then a deletion.
    """

    __slots__ = (
        "base_index",
        "base_position",
        "hard_state",
        "identity",
        "is_deleted",
        "log",
        "size",
        "snapshot",
    )

    def __init__(self, identity: bytes = b"", *, is_deleted: bool = False) -> None:
        self.identity = identity
        self.is_deleted = is_deleted
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.log = Log()
        self.base_index = self.base_position = self.size = 0

    def apply(self, persist: Persist) -> None:
        """Apply the write request `persist` to this group's hard state, snapshot and log."""
        self.hard_state, snapshot, entries = persist.hard_state, persist.snapshot, persist.entries
        if persist.truncate_from:
            self._truncate(persist.truncate_from)
        if snapshot is not None:
            self.snapshot = snapshot
            if self.log.term_at(snapshot.index) == snapshot.term:
                self.log.compact(snapshot.index)
            else:
                self.log = Log(snapshot.index, snapshot.term)
        if entries.payloads:
            if not self.log.base_index < entries.first_index <= self.log.last_index + 1:
                raise ValueError(
                    f"entry {entries.first_index} is not contiguous with the group's log"
                )
            self._truncate(entries.first_index)
            self.log.extend(entries)

    def _truncate(self, index: int) -> None:
        if index <= self.log.last_index:
            self.log.truncate(index)

    def whole(self) -> Persist:
        """Return one `Persist` that contains this group's hard state, snapshot and entire log."""
        entries = self.log.entries(self.log.first_index, self.log.last_index)
        return Persist(0, self.hard_state, entries, self.snapshot)


def _encode(kind: int, group: str, persist: Persist, identity: bytes) -> bytes:
    """A change's identity comes second, because a reader may take a first one for a base."""
    snapshot = persist.snapshot
    marker = None if snapshot is None else SnapshotMarker.of(snapshot)
    body = encode_body(Body(persist.hard_state, marker, persist.truncate_from, persist.entries))
    data = b"" if snapshot is None else snapshot.data
    extra = () if not identity else (b"", identity) if kind == _CHANGE else (identity,)
    record: bytes = msgpack.Packer().pack((_VERSION, kind, group, body, data, *extra))
    return record


def _decode(record: bytes) -> tuple[int, str, Persist, bytes]:
    version, kind, group, encoded, data, *extra = msgpack.unpackb(record, max_array_len=16)
    if version != _VERSION:
        raise ValueError(f"a record has version {describe_number(version)}, expected {_VERSION}")
    body = decode_body(encoded)
    marker, snapshot = body.snapshot, None
    if marker is not None:
        where = (marker.index, marker.term, marker.configuration, marker.configuration_index)
        snapshot = Snapshot(*where, data)
    persist = Persist(0, body.hard_state, body.entries, snapshot, body.truncate_from)
    identity = [*extra, b"", b""][kind == _CHANGE]
    return kind, group, persist, identity if type(identity) is bytes else b""


class GroupStorage:
    """The storage of `raft.groups.Groups`. The constructor recovers the state of every group.

    Args:
        log: The shared log, such as a `WalStorage`; it must have the methods `load` and `write`.
        snapshot_disk: A `Files` object, such as a `shoal.disk.Directory`, for the snapshot files of
            all groups. If given, snapshots are streamed to and from those files. If None, snapshots
            are stored in the shared log.
        slack_bytes: The margin by which the shared log may grow beyond twice the size of its live
            data. The log's size stays below roughly `2 * live + slack_bytes` bytes, where `live` is
            the total size of the groups' current states. Disk usage can be higher, because a
            `WalStorage` deletes only whole segments.

    Raises:
        StoredInvalid: `log` was not written by a `GroupStorage` of this version.
    """

    def __init__(
        self, log: LogStorage, snapshot_disk: Files | None = None, *, slack_bytes: int = 32 << 20
    ) -> None:
        check_plain_methods(log, "load", "write")
        if slack_bytes < 1:
            raise ValueError(f"slack_bytes must be positive, not {slack_bytes}")
        self._log = log
        self._slack = slack_bytes
        self._files = None if snapshot_disk is None else SnapshotFiles(snapshot_disk)
        self._has_failed = False
        # The groups' states, oldest base first.
        self._states: OrderedDict[str, _State] = OrderedDict()
        # The index of the last record, followed by three sizes in bytes: all records, the live
        # data, and the records that the shared log may delete.
        self._index = self._position = self._live = self._released = 0
        try:
            self._recover(log.load())
        except (ValueError, TypeError) as error:
            raise StoredInvalid(f"the log is not a valid GroupStorage log: {error}") from None
        self._guards = {name: WriteGuard(unverified(self, name)) for name in self._states}
        if self._files is not None:
            self._files.delete_all_but({self._path(name) for name in self._states})

    @property
    def groups(self) -> list[str]:
        """The names of the stored groups, sorted."""
        states = self._states.items()
        return sorted(
            name for name, state in states if not (state.is_deleted or _is_reserved(name))
        )

    @property
    def records(self) -> dict[str, bytes]:
        """The latest `PersistGroups.records` of each group, including removed groups."""
        return {name: data for name, data in all_records(self).items() if not _is_reserved(name)}

    @property
    def is_streaming(self) -> bool:
        """Whether the storage has a `snapshot_disk`."""
        return self._files is not None

    def stored(self, group: str) -> Stored:
        """Return the stored state of the Raft group `group`; the state is empty for a new group.

        Raises:
            WalDamaged: The file of the group's streamed snapshot is missing or truncated.
            WalFailed: A write failed.
        """
        if self._has_failed:
            raise WalFailed("an earlier write failed: open the storage again")
        stored = unverified(self, group)
        if self._files is not None:
            self.snapshots(group).verify(stored)
        return stored

    def snapshots(self, group: str) -> SnapshotFiles:
        """Return the snapshot files of a group.

        Raises:
            ValueError: The storage has no `snapshot_disk`.
        """
        if self._files is None:
            raise ValueError("streamed snapshots need a GroupStorage with a snapshot_disk")
        return self._files.scoped(sha256(group_of(group).encode()).hexdigest()[:32] + "-")

    def _path(self, name: str) -> str:
        """Return the name of the snapshot file that a stored state refers to, or ""."""
        state = self._states.get(name)
        file = state.snapshot.file if state and state.snapshot else None
        return "" if file is None else self.snapshots(name)._name(file.name)  # noqa: SLF001

    def write(self, writes: Iterable[PersistGroups]) -> int:
        """Make all of `writes` durable in one batch, and return the last write's `seq`.

        Pass the returned sequence number to `Groups.persisted`.

        Raises:
            ValueError: `writes` is empty, would leave a gap in a log, or comes from a removed
                replica that was added again without its `stored` state. Nothing is written.
            WalFailed: An earlier write failed.
            WriteRefused: See `WriteGuard.admit`. Nothing is written.
        """
        writes = tuple(writes)
        if not writes:
            raise ValueError("writes is empty: there is nothing to write")
        if self._has_failed:
            raise WalFailed("an earlier write failed: open the storage again")
        self._check_tombstones(writes)
        self._admit(writes)
        self._has_failed = True
        try:
            self._write(writes)
        except Exception:
            if self._files is not None:
                discard_unreferenced(self._files)
            raise
        self._has_failed = False
        return writes[-1].seq

    def _write(self, writes: tuple[PersistGroups, ...]) -> None:
        first, position, records = self._index + 1, self._position, []
        with_files = [
            (group, persist)
            for write in writes
            for group, persist in write.persists
            if persist.chunks or persist.obsolete_files or (persist.snapshot and self._files)
        ]
        for group, persist in with_files:
            self.snapshots(group).store_chunks([persist])
        for group, persist in with_files:
            mark_referenced(self.snapshots(group), [persist])
        unused: list[tuple[str, str]] = []
        for write in writes:
            records += self._apply(write, unused)
        records += self._rewrite(budget=2 * (self._position - position))
        entries = Entries(first, ((first, 1),), tuple(records))
        result = self._log.write([Persist(0, _SHARED_STATE, entries), *self._release()])
        check_finished(result, "log.write")
        for group, persist in with_files:
            self.snapshots(group).delete_obsolete([persist])
        if self._files is not None:
            for name, path in unused:
                self._delete_files(name, path)

    def _delete_files(self, name: str, path: str) -> None:
        """Delete the files of a state that is gone. `path` was its snapshot file."""
        group = group_of(name)
        kept = {self._path(each) for each in self._states if group_of(each) == group}
        files = self.snapshots(group)
        if group == name:
            files.delete_all_but(kept)
        elif path not in kept:  # The running replica may be writing other files.
            files.scoped(path.rpartition(".")[0] + ".").delete_all_but(())

    def _admit(self, writes: tuple[PersistGroups, ...]) -> None:
        """Advance the groups' guards, or none of them. A removed group may start again."""
        changed: dict[str, WriteGuard | None] = {}

        def copy_of(name: str) -> WriteGuard:
            guard = changed.get(name, self._guards.get(name))
            return WriteGuard(NOTHING_STORED) if guard is None else guard.copy()

        for write in writes:
            for source, target in write.copies:
                changed[target] = copy_of(source)
            changed.update(dict.fromkeys(write.removed))
            for group, persist in write.persists:
                guard = changed[group] = changed.get(group) or copy_of(group)
                try:
                    guard.admit((persist,))
                except WriteRefused as error:
                    raise WriteRefused(f"{error.effect} in the group {group!r}") from None
        for name, advanced in changed.items():
            if advanced is None:
                self._guards.pop(name, None)
            else:
                self._guards[name] = advanced

    def _check_tombstones(self, writes: tuple[PersistGroups, ...]) -> None:
        """After a restart, `Groups.add` sees a tombstone only through `Stored.group_record`."""
        checked = {group for write in writes for group, _ in write.records}
        for group in (group for write in writes for group, _ in write.persists):
            state = self._states.get(group)
            if state is not None and state.is_deleted and group not in checked:
                raise ValueError(
                    f"the group {group!r} was removed from this host: build its state machine with"
                    " `stored=storage.stored(group)`, so that `Groups.add` can check the tombstone"
                )

    # --- records

    def _recover(self, stored: Stored) -> None:
        if stored.hard_state != _SHARED_STATE:
            raise ValueError("the log was written for a single Raft group, not by GroupStorage")
        self._index = 0 if stored.snapshot is None else stored.snapshot.index
        # Groups with changes whose base was deleted: a later base or a deletion must follow.
        without_base: dict[str, None] = {}
        for index, record in stored.entries.commands():
            if index <= self._index:
                continue
            kind, group, persist, identity = _decode(record)
            if kind != _CHANGE:
                without_base.pop(group, None)
                self._drop(group)
                if kind == _BASE or identity:
                    self._states[group] = _State(is_deleted=kind == _DELETION)
            if (state := self._states.get(group)) is not None:
                state.identity = identity or state.identity
                state.apply(persist)
            elif kind == _CHANGE:
                without_base[group] = None
            self._count(kind, group, record, persist)
        if without_base:
            raise ValueError(f"the first records of group {next(iter(without_base))!r} are missing")

    def _apply(self, write: PersistGroups, unused: list[tuple[str, str]]) -> list[bytes]:
        """Return the records of a write, and add the states that it discards to `unused`.

        A crash can keep any prefix of the records. So a group that is both removed and written gets
        no deletion record, but a new base, and suspended replicas are deleted last.
        """
        identities, records = dict(write.records), []
        for source, target in write.copies:
            state = _State(identities.pop(target))
            state.apply(self._states[source].whole())
            unused += [(target, "")] if target in self._states else []
            self._drop(target)
            self._states[target] = state
            records.append(self._base(target, state))
        written = {group for group, _ in write.persists} if write.removed else ()
        replaced: dict[str, bytes] = {}
        last = []
        for group in write.removed:
            if group_of(group) != group:
                last.append(group)
                continue
            unused.append((group, ""))
            if group in written:
                self._drop(group)
                replaced[group] = identities.pop(group, b"")
            else:
                records.append(self._delete(group, identities.pop(group, b"")))
        records += starmap(self._identify, identities.items())
        for group, persist in write.persists:
            records.append(self._change(group, persist, replaced.get(group, b"")))
        for name in last:
            unused += [(name, path)] if (path := self._path(name)) else []
            records.append(self._delete(name, b""))
        return records

    def _drop(self, group: str) -> None:
        state = self._states.pop(group, None)
        if state is not None:
            self._live -= state.size

    def _count(self, kind: int, group: str, record: bytes, persist: Persist) -> bytes:
        """Count a record in the shared log's position and its group's size; return `record`."""
        self._index += 1
        state = self._states.get(group)
        if state is not None:
            size = state.size + persist.entries.size + 4 * len(persist.entries.payloads)
            if kind != _CHANGE:
                size, state.base_index, state.base_position = (
                    len(record),
                    self._index,
                    self._position,
                )
                self._states.move_to_end(group)
            self._live += size - state.size
            state.size = size
        self._position += len(record)
        return record

    def _base(self, group: str, state: _State) -> bytes:
        kind, whole = _DELETION if state.is_deleted else _BASE, state.whole()
        return self._count(kind, group, _encode(kind, group, whole, state.identity), whole)

    def _delete(self, group: str, identity: bytes) -> bytes:
        self._drop(group)
        state = _State(identity, is_deleted=True)
        if identity:
            self._states[group] = state
        return self._base(group, state)

    def _identify(self, group: str, identity: bytes) -> bytes:
        state = self._states.get(group)
        if state is None or state.is_deleted or not state.identity:
            state = self._states.setdefault(group, _State())
            state.identity, state.is_deleted = identity, False
            return self._base(group, state)
        state.identity, persist = identity, Persist(0, state.hard_state, NO_ENTRIES)
        return self._count(_CHANGE, group, _encode(_CHANGE, group, persist, identity), persist)

    def _change(self, group: str, persist: Persist, identity: bytes) -> bytes:
        state = self._states.get(group)
        is_base = state is None or persist.snapshot is not None
        if state is None:
            state = self._states[group] = _State(identity)
        state.apply(persist)
        if is_base:
            return self._base(group, state)
        return self._count(_CHANGE, group, _encode(_CHANGE, group, persist, b""), persist)

    # --- reclaiming space

    def _rewrite(self, budget: int) -> list[bytes]:
        """Return about `budget` bytes of new base records, to replace those that are too old."""
        records, end = [], self._position + budget
        while self._states and self._position < end:
            group, state = next(iter(self._states.items()))
            if self._position - state.base_position <= 2 * self._live + self._slack // 2:
                break
            records.append(self._base(group, state))
        return records

    def _release(self) -> list[Persist]:
        """Return a `Persist` that releases the obsolete records, once there are enough."""
        index, position = self._index, self._position
        if self._states:
            oldest = next(iter(self._states.values()))
            index, position = oldest.base_index - 1, oldest.base_position
        if position - self._released <= self._slack // 2:
            return []
        self._released = position
        snapshot = Snapshot(index, 1, _SHARED_CONFIGURATION, 0, b"")
        return [Persist(0, _SHARED_STATE, NO_ENTRIES, snapshot)]


def all_records(storage: GroupStorage) -> dict[str, bytes]:
    """Return `storage.records`, including those with reserved names."""
    states = storage._states.items()  # noqa: SLF001
    return {name: state.identity for name, state in states if state.identity}


def unverified(storage: GroupStorage, name: str) -> Stored:
    """Return `storage.stored(name)`, whether or not its snapshot file exists."""
    state = storage._states.get(name) or _State()  # noqa: SLF001
    whole = state.whole()
    return Stored(
        hard_state=whole.hard_state,
        snapshot=whole.snapshot,
        entries=whole.entries,
        streaming=storage.is_streaming,
        group_record=state.identity,
    )
