"""Snapshots as files that are written, stored, sent and restored in chunks.

This module manages the snapshot files of a directory. The Raft log is stored separately, by any
`LogStorage`, and contains only a reference to the current snapshot's file. A file is durable before
the log refers to it, and is never deleted while the log refers to it. A crash can therefore leave
unreferenced files, but never a reference to a missing file.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import cached_property
from itertools import count
from typing import Final, Protocol, cast
from zlib import crc32

from attrs import evolve

from raft.callbacks import check_finished, check_plain_methods
from raft.outputs import Persist, SnapshotChunkRequested
from raft.stored import Snapshot, SnapshotData, SnapshotFile, Stored
from raft.wal.errors import WalDamaged, WalFailed
from raft.wal.files import Files, check_files, creating, discard
from raft.wal.guard import WriteGuard
from raft.wal.names import CHUNKS_SUFFIX
from raft.wal.storage import WalStorage

#: Maximum size in bytes of the chunks that `SnapshotFiles.read` yields.
READ_BYTES: Final = 1 << 20
#: `SnapshotFiles.write` syncs after this many bytes, so that no single sync takes long.
SYNC_BYTES: Final = 16 << 20

_LOCAL: Final = "local"


class SnapshotFiles:
    """The snapshot files in one directory.

    If `disk` is thread-safe, this class's `write` and `read` may run on one thread, such as the
    application's thread, while `StreamingStorage.write` runs on another thread.
    `shoal.disk.Directory` supports this use.

    Args:
        disk: The directory for the snapshot files. No other storage may keep snapshots there.
    """

    def __init__(self, disk: Files) -> None:
        check_files(disk)
        if not hasattr(disk, "sync_directory"):
            raise TypeError(
                f"disk must implement `raft.wal.Files`, but {type(disk).__name__} does not"
            )
        self._disk = disk
        self._prefix = ""
        # The new files to which no write of the log has referred. All views share this dict.
        self._unreferenced: dict[str, None] = {}
        numbers = (name.removesuffix(CHUNKS_SUFFIX).rpartition(_LOCAL)[2] for name in disk.names())
        self._numbers = count(1 + max((int(n) for n in numbers if n.isdecimal()), default=0))

    def scoped(self, prefix: str) -> SnapshotFiles:
        """Return a view of this directory for one Raft group.

        The names of the group's snapshot files begin with `prefix`.
        """
        # The constructor would list the directory again for every group.
        view = object.__new__(SnapshotFiles)
        vars(view).update(vars(self), _prefix=prefix)
        return view

    def _name(self, name: str) -> str:
        return f"{self._prefix}{name}{CHUNKS_SUFFIX}"

    # --- for the application and the driver

    def write(self, chunks: Iterable[SnapshotData]) -> SnapshotFile:
        """Write `chunks` durably to a new file, and return a reference to the file.

        Pass the reference to `Raft.compact` as the `data` argument.

        If the disk or `chunks` raises an exception, the partial file is deleted.
        """
        disk, name = self._disk, f"{_LOCAL}{next(self._numbers):012}"
        path, size, synced, checksum = self._name(name), 0, 0, 0
        with creating(disk, path):
            disk.append(path, b"")
            for chunk in chunks:
                if not isinstance(chunk, (bytes, bytearray, memoryview)):
                    _reject_chunk(chunk)
                data = bytes(chunk)
                disk.append(path, data)
                size, checksum = size + len(data), crc32(data, checksum)
                if size - synced >= SYNC_BYTES:
                    disk.sync(path)
                    synced = size
        self._unreferenced[path] = None
        return SnapshotFile(name, size, checksum)

    def read(self, snapshot: Snapshot) -> Iterator[bytes]:
        """Yield a snapshot's application data in chunks, from the snapshot's file or from memory.

        A file's checksum is verified before the last chunk is yielded. Do not use the restored
        state until all chunks have been read.

        Raises:
            WalDamaged: The file is missing, truncated or damaged.
        """
        file = snapshot.file
        if file is None:
            for offset in range(0, len(snapshot.data), READ_BYTES):
                yield bytes(snapshot.data[offset : offset + READ_BYTES])
            return
        checksum = 0
        for offset in range(0, file.size, READ_BYTES):
            size = min(READ_BYTES, file.size - offset)
            chunk = self._read(file, offset, size)
            checksum = crc32(chunk, checksum)
            if len(chunk) < size or (offset + size == file.size and checksum != file.checksum):
                raise self._damaged(file)
            yield chunk

    def read_chunk(self, request: SnapshotChunkRequested) -> bytes:
        """Return the chunk for `Raft.snapshot_chunk_read`, or `b""` if the file was deleted."""
        return self._read(request.file, request.offset, request.size)

    def _read(self, file: SnapshotFile, offset: int, size: int) -> bytes:
        path = self._name(file.name)
        try:
            return self._disk.read(path, offset, size)
        except Exception:
            # `Files` does not specify the exception for a missing file.
            if path in self._disk.names():
                raise
            return b""

    def _damaged(self, file: SnapshotFile) -> WalDamaged:
        path = self._name(file.name)
        return WalDamaged(
            path, f"{path} is damaged or missing (expected a snapshot of {file.size} bytes)"
        )

    # --- for a storage

    def verify(self, stored: Stored) -> str:
        """Check that the snapshot file that `stored` refers to is complete; return the file name.

        The result is "" if `stored` refers to no snapshot file.

        Raises:
            WalDamaged: The file is missing or truncated.
        """
        file = None if stored.snapshot is None else stored.snapshot.file
        if file is not None and file.size and not self._read(file, file.size - 1, 1):
            raise self._damaged(file)
        return "" if file is None else self._name(file.name)

    def delete_all_but(self, kept: Collection[str]) -> None:
        """Delete all snapshot files except `kept`, a collection of names that `verify` returned."""
        for name in self._disk.names():
            if name.startswith(self._prefix) and name.endswith(CHUNKS_SUFFIX) and name not in kept:
                self._delete(name)

    def store_chunks(self, persists: Iterable[Persist]) -> None:
        """Append the snapshot chunks in `persists` to their files, and sync the files.

        Call this method before writing `persists` to the log.
        """
        disk, is_created = self._disk, False
        written: dict[str, None] = {}
        for persist in persists:
            for chunk in persist.chunks:
                path = self._name(chunk.name)
                if chunk.offset == 0:
                    is_created, self._unreferenced[path] = True, None
                disk.append(path, chunk.data)
                written[path] = None
        for path in written:
            disk.sync(path)
        if is_created:
            disk.sync_directory()

    def delete_obsolete(self, persists: Iterable[Persist]) -> None:
        """Delete the snapshot files that are named in the `obsolete_files` of each `Persist`.

        Call this method after writing `persists` to the log.
        """
        for persist in persists:
            for name in persist.obsolete_files:
                self._delete(self._name(name))

    def _delete(self, path: str) -> None:
        self._unreferenced.pop(path, None)
        self._disk.delete(path)


def mark_referenced(files: SnapshotFiles, persists: Iterable[Persist]) -> None:
    """Keep the snapshot files of `persists`, which even a failed write may make durable."""
    for persist in persists:
        if persist.snapshot is not None and (file := persist.snapshot.file) is not None:
            files._unreferenced.pop(files._name(file.name), None)  # noqa: SLF001


def discard_unreferenced(files: SnapshotFiles) -> None:
    """Free space after a failed write: at a restart, the log needs it before it can be read."""
    discard(files._disk, list(files._unreferenced))  # noqa: SLF001


def _reject_chunk(chunk: object) -> None:
    raise TypeError(f"a snapshot must be an iterable of bytes, not of {type(chunk).__name__}")


class LogStorage(Protocol):
    """Durable storage for one Raft log, such as `WalStorage`."""

    def load(self) -> Stored:
        """Return the stored state, including every completed write."""

    def write(self, persists: Sequence[Persist], /) -> object:
        """Make `Persist`s durable, in order."""


class StreamingStorage:
    """Wraps a log storage, and keeps snapshots in files that are written and read in chunks.

    Pass this object's `stored` attribute to the `Raft` constructor, so that the server uses these
    snapshot files.

    Once a log refers to a snapshot file, always open it through this class. The disk needs room for
    two snapshots. A larger `raft.statemachine.Settings.snapshot_bytes` gives fewer snapshots, and a
    larger log in memory.

    Args:
        log: An object with the methods `load` and `write`, such as a `WalStorage`. `log` stores
            everything except the snapshot files.
        disk: A directory for this server's snapshots only.

    Raises:
        WalDamaged: The file of the stored snapshot is missing or truncated.

    Attributes:
        snapshots: The snapshot files.
    """

    def __init__(self, log: LogStorage, disk: Files) -> None:
        check_plain_methods(log, "load", "write", "load_discovery", "save_discovery")
        self._log, self._disk = log, disk
        self._has_failed = False
        self._guard = WriteGuard(self.stored)
        self.snapshots = SnapshotFiles(disk)
        self.snapshots.delete_all_but([self.snapshots.verify(self.stored)])

    @cached_property
    def stored(self) -> Stored:
        """The result of `load`, to pass to `Raft` as `stored`."""
        return self.load()

    def load(self) -> Stored:
        """Return the stored state, including every completed write."""
        return evolve(self._log.load(), streaming=True)

    @property
    def load_discovery(self) -> Callable[[], bytes | None]:
        """The log's `WalStorage.load_discovery`; absent if the log has none."""
        return cast("WalStorage", self._log).load_discovery

    @property
    def save_discovery(self) -> Callable[[bytes], None]:
        """The log's `WalStorage.save_discovery`; absent if the log has none."""
        return cast("WalStorage", self._log).save_discovery

    def write(self, persists: Iterable[Persist]) -> int:
        """Make `Persist`s durable; return the `seq` to pass to `Raft.persisted`.

        Raises:
            ValueError: `persists` is empty, or would leave a gap in the log.
            WalFailed: An earlier write failed.
            WriteRefused: See `WriteGuard.admit`. Nothing is written.
        """
        persists = tuple(persists)
        if not persists:
            raise ValueError("persists is empty: there is nothing to write")
        if self._has_failed:
            raise WalFailed("an earlier write failed: open the storage again")
        self._guard.admit(persists)
        self._has_failed = True
        vars(self).pop("stored", None)
        try:
            self.snapshots.store_chunks(persists)
            mark_referenced(self.snapshots, persists)
            check_finished(self._log.write(persists), "log.write")
        except Exception:
            discard_unreferenced(self.snapshots)
            raise
        self.snapshots.delete_obsolete(persists)
        self._has_failed = False
        return persists[-1].seq

    def close(self) -> None:
        """Close the log and the snapshots' directory, if they have a method `close`."""
        with ExitStack() as stack:
            for part in self._disk, self._log:
                if (close := getattr(part, "close", None)) is not None:
                    stack.callback(close)
