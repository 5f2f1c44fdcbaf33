"""The state that a server keeps on disk: its hard state, its log, its snapshot.

`raft.wal` defines the storage format of these values.

Source: Raft paper figure 2 (persistent state) and section 7.
"""

from __future__ import annotations

import re
from struct import Struct
from typing import Final, TypeAlias

from attrs import define, evolve, field, frozen

from raft.entries import NO_ENTRIES, Entries
from raft.membership.configuration import Configuration

#: Contents of a snapshot: bytes, or a view of a memory map, which is never copied as a whole.
SnapshotData: TypeAlias = bytes | memoryview


@define
class HardState:
    """The persistent term, vote and commit index. The class is not frozen, for speed.

    Attributes:
        term: The current term.
        voted_for: The server's recorded vote in `term` (a server ID), or None.
        commit: An index known to be committed. The value may be lower than the server's actual
            commit index. The value is never lower than the commit index that the server had when it
            last wrote entries, unless a crash interrupted that write. Election safety depends on
            this lower bound. If the log contains two configuration entries, a restarted server must
            still know that the earlier entry is committed (see `raft.server.applying`).
        regressed: Whether the server lost entries that it had acknowledged. Such a server must not
            vote. To let the server vote again, demote the server to a learner, and then promote it
            (see `LogRegression`).
    """

    term: int = 0
    voted_for: str | None = None
    commit: int = 0
    regressed: bool = False


_REFERENCE_PREFIX: Final = b"\x89raft snapshot file\r\n\x1a\x01"
_REFERENCE_NUMBERS: Final = Struct("<QI")
_NAME: Final = "[A-Za-z0-9][A-Za-z0-9_-]{0,99}"
_REFERENCE: Final = re.compile(
    re.escape(_REFERENCE_PREFIX) + f"(.{{12}})({_NAME})".encode(), re.DOTALL
)


@frozen
class SnapshotFile:
    """The name, size and checksum of the file that holds a streamed snapshot's data.

    A streamed snapshot keeps the application's state in a file instead of in memory. The storage
    manages the file.

    Attributes:
        name: Identifies the file: up to 100 ASCII letters, digits, hyphens and underscores,
            beginning with a letter or a digit.
        size: The size of the data, in bytes.
        checksum: The CRC-32 of the data.
    """

    name: str
    size: int
    checksum: int

    def __attrs_post_init__(self) -> None:
        if not re.fullmatch(_NAME, self.name):
            raise ValueError(f"{self.name!r} is not a valid name of a snapshot file")
        if not (0 <= self.size < 1 << 63 and 0 <= self.checksum < 1 << 32):
            raise ValueError(
                f"the snapshot file's size {self.size} or checksum {self.checksum} is out of range"
            )

    def reference(self) -> bytes:
        """Return this file's name, size and checksum, encoded for use as `Snapshot.data`."""
        numbers = _REFERENCE_NUMBERS.pack(self.size, self.checksum)
        return _REFERENCE_PREFIX + numbers + self.name.encode()

    @classmethod
    def referred_to(cls, data: SnapshotData) -> SnapshotFile | None:
        """Decode a reference to a snapshot file; return None if `data` is not such a reference."""
        found = _REFERENCE.fullmatch(bytes(data[:256]))
        if found is None:
            return None
        size, checksum = _REFERENCE_NUMBERS.unpack(found[1])
        return cls(found[2].decode(), size % (1 << 63), checksum)


@frozen
class SnapshotChunk:
    """A part of a leader's snapshot, to be appended to a file.

    Attributes:
        name: The file's name, as in `SnapshotFile.name`.
        offset: The chunk's byte offset in the file. A chunk with offset 0 creates the file.
        data: The bytes to append.
    """

    name: str
    offset: int
    data: bytes = field(repr=False)


class _NotTheState(bytes):
    """The `data` of a snapshot whose content is stored in a separate file.

    These bytes only refer to that file. Calling `bytes()` on this object raises `TypeError`, so
    that the reference is not mistaken for the application's state.
    """

    __slots__ = ()

    def __bytes__(self) -> bytes:
        raise TypeError("this snapshot is streamed: read it with `SnapshotFiles.read(snapshot)`")


@frozen
class Snapshot:
    """The application's state as of one log index. A snapshot replaces the log up to that index.

    Attributes:
        index: Last index that the snapshot covers.
        term: Term of the entry at `index`.
        configuration: The configuration as of `index`.
        configuration_index: Index of the log entry that contains `configuration`; at most `index`.
        data: The application's state. If the state is kept in a separate file (a streamed
            snapshot), `data` holds only a short reference to that file, which the property `file`
            decodes. The storage saves the reference like ordinary snapshot data.
    """

    index: int
    term: int
    configuration: Configuration
    configuration_index: int
    data: SnapshotData = field(repr=False)

    @property
    def file(self) -> SnapshotFile | None:
        """The file with the application's state, or None if the state is inline in `data`."""
        return SnapshotFile.referred_to(self.data)

    @property
    def size(self) -> int:
        """The size in bytes of the application's state, whether it is in `data` or in a file."""
        file = self.file
        return len(self.data) if file is None else file.size


def for_application(snapshot: Snapshot) -> Snapshot:
    """Return `snapshot` as the application receives it; see `_NotTheState`."""
    return (
        snapshot if snapshot.file is None else evolve(snapshot, data=_NotTheState(snapshot.data[:]))
    )


@frozen(kw_only=True)
class Stored:
    """The state that is read from disk when a server starts; empty for a new server.

    The state is the combined result of all durable `Persist`s: the last hard state, the last
    snapshot, and the entries. If a `Persist` has entries, those entries replace all previously
    stored entries at or after `entries.first_index`. A `Persist` can also delete entries with
    `truncate_from`. Entries up to the snapshot's index may be left out.

    Attributes:
        hard_state: Term, vote and commit index.
        snapshot: The last snapshot, or None.
        entries: The log after the snapshot. The entries may also overlap the snapshot.
        applied: The last index that the application's own durable state includes; 0 if the
            application keeps its state in memory. If `applied` is below the snapshot's index, the
            server first emits `SnapshotInstalled`. The server then delivers the committed entries
            that the application's state does not include.
        streaming: Whether the storage handles `Persist.chunks` and `Persist.obsolete_files`. If
            true, a snapshot from the leader is written to a file chunk by chunk, instead of being
            assembled in memory. `raft.wal.StreamingStorage` sets this field.
        group_record: A group's latest item of `PersistGroups.records`.
    """

    hard_state: HardState = field(factory=HardState)
    snapshot: Snapshot | None = None
    entries: Entries = NO_ENTRIES
    applied: int = 0
    streaming: bool = False
    group_record: bytes = field(default=b"", repr=False)


#: The stored state of a server that starts for the first time.
NOTHING_STORED = Stored()
