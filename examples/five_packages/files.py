"""The files of Raft's log, on Linux and macOS.

`raft.wal.WalStorage` decides what to write and when to sync. It also recovers from a crash: it
ignores a torn last record, and refuses a log that has lost durable data. It only needs the six
methods of `raft.wal.Files`.
"""

import fcntl
import os
import sys
from pathlib import Path
from typing import BinaryIO


class Directory:
    """A directory that one process uses at a time. After any `OSError`, end the process."""

    def __init__(self, path: Path) -> None:
        path.mkdir(mode=0o700, exist_ok=True)
        self._path = path = path.resolve()
        self._descriptor = os.open(path, os.O_RDONLY)
        try:  # A second process would damage the log. The lock ends with the process.
            fcntl.flock(self._descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(self._descriptor)
            raise OSError(f"{path} is in use by another process") from None
        # A file stays open until its sync, which then reports any failure of its writes.
        self._unsynced: dict[str, BinaryIO] = {}
        parent = os.open(path.parent, os.O_RDONLY)
        flush(parent)  # Otherwise, a power cut could undo `mkdir`.
        os.close(parent)
        if sys.platform == "linux":  # After a failed sync, the cache has data that the disk lacks.
            for name in self.names():
                with (path / name).open("rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def names(self) -> list[str]:
        return sorted(path.name for path in self._path.iterdir() if path.is_file())

    def read(self, name: str, begin: int = 0, size: int | None = None) -> bytes:
        with (self._path / name).open("rb") as file:
            file.seek(begin)
            return file.read(size)

    def append(self, name: str, data: bytes | memoryview) -> None:
        file = self._unsynced[name] = self._take(name)
        file.write(data)
        file.flush()

    def sync(self, name: str) -> None:
        with self._take(name) as file:
            flush(file.fileno())

    def sync_directory(self) -> None:
        flush(self._descriptor)

    def delete(self, name: str) -> None:
        if name in self._unsynced:
            self._unsynced.pop(name).close()
        (self._path / name).unlink()

    def close(self) -> None:
        for file in self._unsynced.values():
            file.close()
        os.close(self._descriptor)

    def _take(self, name: str) -> BinaryIO:
        return self._unsynced.pop(name, None) or (self._path / name).open("ab")


def flush(descriptor: int) -> None:
    """Return once a file's content, or a directory's entries, would survive a power cut."""
    if sys.platform == "darwin":  # There, `fsync` leaves the data in the drive's cache.
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    else:
        os.fsync(descriptor)
