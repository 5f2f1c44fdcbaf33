"""Stores a server's persistent state in files, following the rules of `raft.wal`.

This module decides when each file is written, synced and deleted. All file access goes through the
interface in `raft.wal.files`. The code that runs on a real disk can therefore also be crash-tested
on a simulated disk.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Final

from attrs import evolve

from raft.callbacks import check_finished
from raft.entries import NO_ENTRIES
from raft.outputs import Persist
from raft.stored import SnapshotData, Stored
from raft.wal.errors import WalFailed
from raft.wal.files import Files, check_files, creating
from raft.wal.guard import WriteGuard
from raft.wal.names import WATERMARK, segment_name, snapshot_name, snapshot_names
from raft.wal.reading import read_log
from raft.wal.record_file import RecordFile
from raft.wal.writer import SEGMENT_BYTES, WalWriter

#: Maximum number of watermarks (records of how far the log is durable) that are appended to the
#: watermark file before the file is replaced. The limit keeps the file within 640 KiB.
WATERMARKS_MAX: Final = 1 << 14


class WalStorage:
    """Stores a server's persistent state. The constructor recovers the state from the disk.

    The methods block, so a server should call them on a dedicated thread. While `write` is running,
    the caller should collect the new `Persist` outputs of `Raft`. Pass them all to the next `write`
    call, so that they share one sync.

    Args:
        disk: The directory with the files. Lock it, as `shoal.disk.Directory` does: opening a log
            that is in use damages it.
        log_id: 16 random bytes, for a new log; an existing log keeps its ID.
        segment_bytes: Size in bytes at which a segment file is full and a new segment is started.
        trailing: Number of recent entries to keep in the log although the snapshot covers them. A
            slow follower can use these entries to catch up without a snapshot.

    Raises:
        WalDamaged: Data that was durable is missing or unreadable (`WalCorrupted`,
            `SnapshotMissing`). The server must not start. No file has been changed.
        WalForeign: A file belongs to another log, was renamed, or has the format of a later
            release.

    Attributes:
        recovered: The details of what recovery found in the log files, such as an incomplete last
            write.
        syncs: Number of times that `write` has synced a batch of `Persist`s, for statistics.

    >>> from random import Random
    >>> from raft import Entries, HardState
    >>> from raft.testing import SimulatedDisk
    >>> disk = SimulatedDisk(Random(1))
    >>> storage = WalStorage(disk, log_id=bytes(16))
    >>> storage.write([Persist(1, HardState(1, "n1"), Entries(1, ((1, 1),), (b"set x 1",)))])
    1
    >>> disk.crash()
    >>> WalStorage(disk, log_id=bytes(16)).stored.entries
    <Entries 1/1>
    """

    def __init__(
        self,
        disk: Files,
        *,
        log_id: bytes,
        segment_bytes: int = SEGMENT_BYTES,
        trailing: int = 1024,
    ) -> None:
        if not hasattr(disk, "sync_directory"):
            raise TypeError(
                f"disk must implement `raft.wal.files.Files`, but {type(disk).__name__} does not"
            )
        check_files(disk)
        self._disk = disk
        self._trailing = trailing
        self.syncs = 0
        self._has_failed = self._is_closed = False
        contents = read_log(disk, trailing=trailing)
        self.recovered, self.stored = contents.recovered, contents.stored
        self._guard = WriteGuard(contents.stored)
        self._is_taken = False
        # Names of the current snapshot's file ("" without a snapshot), and of files to delete.
        self._snapshot = contents.snapshot_file
        self._obsolete = [name for name in snapshot_names(disk.names()) if name != self._snapshot]
        # Number of watermarks in their file.
        self._watermarks = 0
        # The file that records are appended to.
        self._segment_name = ""
        self._writer = WalWriter(self.recovered, log_id=log_id, segment_bytes=segment_bytes)
        self._sync_recovered()
        self._delete_obsolete()  # An unfinished snapshot may have left no room for a segment.
        self._begin_segment()
        self._first_names = disk.names()

    @cached_property
    def stored(self) -> Stored:
        """The result of `load`, to pass to `Raft` as `stored`."""
        return self._read()

    def load(self) -> Stored:
        """Return the stored state. After a `write`, the files are read again.

        Raises:
            WalFailed: A write failed.
        """
        # Another storage that opens the directory begins a new segment.
        return self.stored if self._disk.names() == self._first_names else self._read()

    def _read(self) -> Stored:
        if self._is_taken:
            raise AttributeError("`take_stored` has freed the stored state")
        if self._has_failed:
            raise WalFailed("an earlier write failed: reopen the log")
        return read_log(self._disk, trailing=self._trailing).stored

    def take_stored(self) -> Stored:
        """Return `stored`, and free this object's references to its snapshot and entries.

        Afterwards, `stored` and `load` raise `AttributeError`. Use this method in a server that
        runs for long, so that the state it started from does not stay in memory.
        """
        stored = self.stored
        del self.stored
        self._is_taken = True
        self.recovered = evolve(self.recovered, entries=NO_ENTRIES)
        return stored

    def write(self, persists: Iterable[Persist]) -> int:
        """Make `Persist`s durable in one batch; return the `seq` to pass to `Raft.persisted`.

        The records of the batch share one sync. A snapshot or a new segment needs additional syncs.

        Args:
            persists: The writes, in order. At least one is required.

        Raises:
            ValueError: `persists` is empty or would leave a gap, an entry is too large, or the log
                is closed.
            WalFailed: An earlier write failed.
            WriteRefused: See `WriteGuard.admit`. Nothing is written.
        """
        persists = tuple(persists)
        if not persists:
            raise ValueError("persists is empty: there is nothing to write")
        if self._is_closed:
            raise ValueError("the log is closed")
        if self._has_failed:
            raise WalFailed(
                "an earlier write failed: reopen the log and restart the server from the "
                "recovered state"
            )
        self._guard.admit(persists)
        self._has_failed = True
        vars(self).pop("stored", None)
        disk, writer = self._disk, self._writer
        if writer.is_full:
            self._begin_segment()
        name, records = self._segment_name, []
        for persist in persists:
            if persist.snapshot is not None:
                self._keep(persist.snapshot.data)
            records.append(writer.append(persist))
        disk.append(name, b"".join(records))
        disk.sync(name)
        self.syncs += 1
        writer.synced(writer.last_number)
        if self._watermarks < WATERMARKS_MAX:
            disk.append(WATERMARK, writer.watermark())
            self._watermarks += 1
        else:
            self._replace_watermarks()
        self._clean()
        self._has_failed = False
        return persists[-1].seq

    def load_discovery(self) -> bytes | None:
        """Return the state of `raft.discovery`, or None."""
        return RecordFile(self._disk, "discovery").load()

    def save_discovery(self, data: bytes) -> None:
        """Make the state of `raft.discovery` durable."""
        RecordFile(self._disk, "discovery").save(data)

    def close(self) -> None:
        """Close the log, so that further writes are rejected.

        Unless a write has failed, the call syncs the watermark file, which records how far the log
        is durable. A second call does nothing.

        Every completed `write` is durable even if `close` is never called.
        """
        was_open, self._is_closed = not self._is_closed, True
        if was_open and not self._has_failed:
            self._disk.sync(WATERMARK)

    # --- opening

    def _sync_recovered(self) -> None:
        """Sync the recovered files, which `Raft` treats as durable (rule 6 of `raft.wal`)."""
        disk = self._disk
        for name in filter(None, (*map(segment_name, self.recovered.segments), self._snapshot)):
            disk.sync(name)
        disk.sync_directory()

    # --- writing

    def _begin_segment(self) -> None:
        """Create a segment file, and sync the file and its directory (rule 1 of `raft.wal`)."""
        disk, writer = self._disk, self._writer
        data = writer.begin_segment()
        name = self._segment_name = segment_name(writer.segment)
        with creating(disk, name):
            disk.append(name, data)
        writer.synced(writer.last_number)
        self._replace_watermarks()

    def _replace_watermarks(self) -> None:
        """Recreate the watermark file with only the current watermark (rule 5 of `raft.wal`)."""
        disk = self._disk
        if WATERMARK in disk.names():
            disk.delete(WATERMARK)
        disk.append(WATERMARK, self._writer.watermark())
        check_finished(disk.sync(WATERMARK), "disk.sync")  # type: ignore[func-returns-value]
        check_finished(disk.sync_directory(), "disk.sync_directory")  # type: ignore[func-returns-value]
        self._watermarks = 1

    def _keep(self, data: SnapshotData) -> None:
        """Write a snapshot's data to a new file, and sync the file and its directory.

        The file must be durable before the log refers to the snapshot (rule 4 of `raft.wal`).
        """
        disk = self._disk
        name = snapshot_name(self._writer.last_number + 1)
        with creating(disk, name):
            disk.append(name, data)
        if self._snapshot:
            self._obsolete.append(self._snapshot)
        self._snapshot = name

    def _clean(self) -> None:
        """Delete the log segments and snapshot files that are no longer needed.

        Segments are deleted oldest first, with a directory sync after each deletion, so that a
        crash cannot leave a gap in the log. A snapshot file is kept until the record of a later
        snapshot is durable. These are rules 7 and 4 in the module docstring of `raft.wal`.
        """
        disk = self._disk
        for segment in self._writer.release(trailing=self._trailing):
            disk.delete(segment_name(segment))
            disk.sync_directory()
        if self._obsolete:
            self._delete_obsolete()

    def _delete_obsolete(self) -> None:
        while self._obsolete:
            self._disk.delete(self._obsolete.pop())
