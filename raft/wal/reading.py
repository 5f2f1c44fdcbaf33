"""Reading a log from its files, without changing any of them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from attrs import frozen

from raft.stored import Stored
from raft.wal.errors import SnapshotMissing, WalCorrupted, WalDamaged
from raft.wal.files import Files
from raft.wal.names import WATERMARK, segment_name, segment_numbers, snapshot_name, snapshot_names
from raft.wal.recovered import Recovered
from raft.wal.recovery import Recovery
from raft.wal.salvaging import newest_state
from raft.wal.watermark import last_watermark

#: Maximum number of bytes that one read of a segment file returns.
_READ_BYTES: Final = 1 << 20


@frozen
class LogContents:
    """The contents of an intact log.

    Attributes:
        recovered: The hard state, snapshot metadata and entries that were read from the segments.
        stored: The state that the server starts from, which combines `recovered` with the
            snapshot's data.
        snapshot_file: Name of the file with the snapshot's data, or "" without a snapshot.
    """

    recovered: Recovered
    stored: Stored
    snapshot_file: str


def read_log(disk: Files, *, trailing: int = 1024) -> LogContents:
    """Read and verify a log. Nothing is written, so the call is safe on a damaged directory.

    Args:
        disk: The directory with the files.
        trailing: Number of recent entries to keep in the log although the snapshot covers them. A
            slow follower can use these entries to catch up without a snapshot.

    Raises:
        WalDamaged: Data that was durable is missing or unreadable.
        WalForeign: A file belongs to another log, was renamed, or has the format of a later
            release.
    """
    names = disk.names()
    watermark = disk.read(WATERMARK) if WATERMARK in names else b""
    try:
        recovery = Recovery(watermark)
        for segment in segment_numbers(names):
            _feed(recovery, disk, segment)
        recovered = recovery.finish()
        if not recovered.last_number and (snapshots := snapshot_names(names)):
            # A snapshot is written only after a segment is durable.
            segment = max(recovered.segments, default=1)
            raise WalCorrupted(
                segment, 0, f"the snapshot {snapshots[-1]} exists, but the log has no records"
            )
        return _with_snapshot(disk, recovered, trailing)
    except WalDamaged as error:
        last = last_watermark(watermark)
        error.voters = 0 if last is None else last.voters
        raise


def salvage(disk: Files, *, snapshot_index: Callable[[bytes], int | None] | None = None) -> Stored:
    """Read as much as possible from a damaged log. UNSAFE.

    Return the newest intact snapshot, and the entries that provably follow that snapshot, up to the
    first lost entry. Records after the damage are also read, so the loss of an entry that the
    snapshot covers has no effect. Without an intact snapshot, the entries must be readable from
    index 1; otherwise the result has no entries.

    Acknowledged entries and votes may be missing from the result. Use this function only when no
    intact server or backup is left. Then start a new cluster from the result: restore a local
    backup of it, or call `Raft.unsafe_force_configuration`. The files are not changed.

    Args:
        disk: The directory with the files.
        snapshot_index: A function that verifies a snapshot file whose log record is lost. That
            record held the snapshot's index and checksum. The function receives the file's content.
            It returns the index of the last entry that the snapshot includes, or None if the
            content is incomplete or damaged. The snapshot's term and configuration are inferred
            from the readable records, and may be outdated. Without this function, such a file is
            ignored.

    Raises:
        WalForeign: A segment belongs to another log, was renamed, or has the format of a later
            release.
    """
    _check_not_foreign(disk)
    return newest_state(disk, snapshot_index)


def _check_not_foreign(disk: Files) -> None:
    """Parse every segment up to its first damaged record, so that `WalForeign` can be raised."""
    segments = segment_numbers(disk.names())
    while segments:
        recovery = Recovery()
        with suppress(WalCorrupted):
            for segment in segments:
                _feed(recovery, disk, segment)
        segments = [each for each in segments[1:] if each > recovery.last_segment]


def _feed(recovery: Recovery, disk: Files, segment: int) -> None:
    recovery.begin(segment)
    name, position = segment_name(segment), 0
    while data := disk.read(name, position, _READ_BYTES):
        recovery.feed(data)
        position += len(data)


def _with_snapshot(disk: Files, recovered: Recovered, trailing: int) -> LogContents:
    """Combine the state recovered from the log segments with the data in the snapshot file."""
    marker = recovered.snapshot
    if marker is None:
        return LogContents(recovered, recovered.stored(trailing=trailing), "")
    # Use the oldest file that matches. A newer file with the same data may belong to a record that
    # was lost in a crash, and that file's name will be reused.
    names = snapshot_names(disk.names())
    for name in names:
        with suppress(SnapshotMissing):
            return LogContents(
                recovered, recovered.stored(disk.read(name), trailing=trailing), name
            )
    if recovered.snapshot_record:
        raise SnapshotMissing(marker, snapshot_name(recovered.snapshot_record))
    raise SnapshotMissing(marker, *names[:1])
