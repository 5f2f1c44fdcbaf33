"""A file lock that gives one server exclusive use of a directory."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from shoal.engine.fork import let_go_in_children
from shoal.platforms import open_binary, try_lock, unlock, write_at

_TWICE: Final = (
    "give each process a separate directory. The reloaders of Flask and Django run a program in "
    "two processes: start the node only if the environment variable WERKZEUG_RUN_MAIN or RUN_MAIN "
    "is set"
)

#: The ID of the locking process for each locked file, by the file's device and inode. After a fork,
#: the process ID distinguishes the parent's locks from the child's locks.
_held: dict[tuple[int, int], int] = {}


class DirectoryInUse(Exception):
    """Another server is using this directory; sharing it would corrupt the log."""


class DirectoryLock:
    """An exclusive lock on the file named `lock` in a directory.

    Raises:
        DirectoryInUse: The lock is already held.
        OSError: The file can't be opened or locked.
    """

    NAME: Final = "lock"

    def __init__(self, path: Path) -> None:
        self._file = open_binary(path / self.NAME, os.O_RDWR | os.O_CREAT)
        status = os.fstat(self._file)
        self._key = status.st_dev, status.st_ino
        try:
            locked = try_lock(self._file)
        except OSError:
            os.close(self._file)
            raise
        if not locked:
            holder = os.read(self._file, 20)
            os.close(self._file)
            if _held.get(self._key) == os.getpid():
                text = f"{path} is in use by this process: close the node that uses it, then retry"
                text = (
                    f"{text}; if no reference to that node remains, as can happen in a notebook, "
                    "restart the process"
                )
            elif holder == b"%d" % os.getppid():
                text = f"{path} is in use by the parent process: {_TWICE}"
            else:
                text = f"{path} is in use by another process"
            raise DirectoryInUse(text)
        _held[self._key] = os.getpid()
        with suppress(OSError):  # the PID only improves error messages
            os.ftruncate(self._file, 0)
            write_at(self._file, b"%d" % os.getpid(), 0)
        let_go_in_children(self._descriptors)

    def release(self) -> None:
        """Release the lock. A second call does nothing."""
        if self._file >= 0:
            # Unlock explicitly, because children may have inherited the descriptor.
            unlock(self._file)
            os.close(self._file)
            self._file = -1
            _held.pop(self._key, None)

    def _descriptors(self) -> tuple[int, ...]:
        return () if self._file < 0 else (self._file,)
