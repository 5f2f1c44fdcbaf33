"""The errors of the write-ahead log. Each error about a file names the file and the remedy."""

from __future__ import annotations

from typing import Final

from raft.errors import RaftError
from raft.wal.names import segment_name
from raft.wal.records import SnapshotMarker

_REMEDY: Final = (
    "Nothing was changed. If a majority of all voters is intact, replace this server with one"
    " that has a new ID and an empty directory. Otherwise restore a backup, or accept the loss and"
    " recover the readable part with raft.wal.salvage()"
)


class WalDamaged(RaftError):
    """Data that was durable is missing or unreadable: the server must not start from this log.

    Attributes:
        file: Name of the damaged or missing file, or `*.snapshot` if the name is unknown.
        problem: The error message without the advice on how to recover.
        voters: Number of voters in the last configuration that was written to the log, or 0 if the
            number is unknown. With three or more voters, the other voters still form a quorum if
            they are intact, so this server can be replaced with a new server.
    """

    def __init__(self, file: str, problem: str) -> None:
        super().__init__(f"{problem}. {_REMEDY}")
        self.file = file
        self.problem = problem
        self.voters = 0


class WalCorrupted(WalDamaged):
    """A segment is damaged or missing, so records that were durable cannot be read.

    Attributes:
        segment: Number of the segment.
        position: Byte offset in the segment at which the damage begins.
        reason: A description of the damage.
    """

    def __init__(self, segment: int, position: int, reason: str) -> None:
        file = segment_name(segment)
        where = f"segment {segment}, byte {position}"
        super().__init__(file, f"{file} is damaged or missing ({where}: {reason})")
        self.segment = segment
        self.position = position
        self.reason = reason


class SnapshotMissing(WalDamaged):
    """The log refers to a snapshot whose data is missing or damaged.

    Attributes:
        marker: The snapshot's metadata as recorded in the log, including its size and checksum.
    """

    def __init__(self, marker: SnapshotMarker, file: str = "*.snapshot") -> None:
        wanted = f"no snapshot of {marker.size} bytes as of index {marker.index}"
        super().__init__(file, f"{file} is damaged or missing ({wanted} matches its checksum)")
        self.marker = marker


class WalForeign(RaftError):
    """A segment file belongs to another write-ahead log, was renamed, or uses a newer format.

    Attributes:
        segment: Number of the segment, according to its file name.
        file: The segment's file name.
        reason: A description of the mismatch.
    """

    def __init__(self, segment: int, reason: str) -> None:
        self.file = segment_name(segment)
        super().__init__(
            f"{self.file} does not match this log (segment {segment}: {reason}). Nothing was "
            "changed. Use the release that wrote the file, or restore the whole directory from a "
            "single backup"
        )
        self.segment = segment
        self.reason = reason


class WalFailed(RaftError):
    """An earlier write failed, so the contents of the disk are unknown: open the log again."""


class WriteRefused(RaftError):
    """A write would undo durable state. Stop the server that emitted it; the storage is intact.

    Attributes:
        effect: What the write would do.
    """

    def __init__(self, effect: str) -> None:
        super().__init__(effect)
        self.effect = effect

    def __str__(self) -> str:
        return (
            f"the write would {self.effect}. Nothing was changed. Start the server from this"
            " storage, with `storage=` or `stored=`, or give a new server an empty storage"
        )
