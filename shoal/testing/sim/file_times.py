"""Virtual timestamps for the files in a simulated host's directory.

The kernel sets a file's modification time from the real clock. `FileTimes` overwrites that time on
the real file before virtual time advances, and before simulated code reads a file's status. A file
whose modification time differs from the last assigned time has therefore been modified at the
current virtual time. This also detects buffered writes and writes by C code.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from shoal.testing.sim.process import outside

#: The minimum difference, in nanoseconds, between two modification times of a directory. The import
#: system lists a directory again only if the directory's modification time has changed.
_TICK: Final = 1000

#: Windows cannot set the times of a symbolic link itself.
_FOLLOWS_SYMLINKS: Final = os.utime not in os.supports_follow_symlinks


class _Times(NamedTuple):
    atime: int
    mtime: int
    ctime: int


class FileTimes:
    """The virtual timestamps of one host's files. All times are in nanoseconds since the epoch.

    Args:
        parent: The directory that contains the hosts' directories. Files outside this directory are
            never changed, even if a symbolic link leads to such a file.
        now: Returns the current time of the host's wall clock.
        idle_callbacks: The functions that the event loop calls before virtual time advances.

    Attributes:
        now: Returns the current time of the host's wall clock.
    """

    def __init__(
        self, parent: Path, now: Callable[[], int], idle_callbacks: dict[Callable[[], None], None]
    ) -> None:
        self.now = now
        self._prefix = f"{parent}{os.sep}"
        self._idle_callbacks = idle_callbacks
        self._assigned: dict[tuple[int, int], _Times] = {}
        self._directories: dict[Path, int] = {}
        self._pending: dict[Path, None] = {}
        self._open: dict[int, tuple[Path, os.stat_result]] = {}

    def check(self, *paths: Path) -> None:
        """Make the next `update` check whether the files at `paths` have been modified."""
        self._pending.update(dict.fromkeys(paths))
        self._idle_callbacks[self.update] = None

    def watch(self, descriptor: int, path: Path, status: os.stat_result) -> None:
        """Make every `update` check the file at `path`, until `descriptor` has been closed."""
        if (previous := self._open.get(descriptor)) is not None:
            self.check(previous[0])
        self._open[descriptor] = path, status
        self.check()

    def update(self) -> None:
        """Assign the current virtual time to the checked and watched files that were modified."""
        if not self._pending and not self._open:
            return
        with outside():
            paths, self._pending = self._pending, {}
            for descriptor, (path, status) in list(self._open.items()):
                paths[path] = None
                if not is_open(descriptor, status):
                    del self._open[descriptor]
            for path in paths:
                with suppress(OSError, ValueError):  # the file was deleted, or the path is invalid
                    self._update(path)
        if not self._open:
            self._idle_callbacks.pop(self.update, None)

    def _update(self, path: Path) -> None:
        status = path.lstat()
        if self._times(status) is None and self._contains(path):
            now = self.now()
            if stat.S_ISDIR(status.st_mode):
                if 0 <= (last := self._directories.get(path, 0)) - now < 10**6:
                    now = last + _TICK
                self._directories[path] = now
            self.assign(path, now)
        if stat.S_ISLNK(status.st_mode):
            self._update(Path(os.path.realpath(path, strict=True)))

    def _contains(self, path: Path) -> bool:
        return f"{os.path.realpath(path.parent)}{os.sep}".startswith(self._prefix)

    def assign(self, path: Path, time: int) -> None:
        """Set all timestamps of the file at `path` to `time`."""
        with outside():
            os.utime(path, ns=(time, time), follow_symlinks=_FOLLOWS_SYMLINKS)
            self.record(path.lstat(), time)

    def record(self, status: os.stat_result, ctime: int) -> None:
        """Accept the access and modification times in `status` as the file's virtual times."""
        times = _Times(status.st_atime_ns, status.st_mtime_ns, ctime)
        self._assigned[status.st_dev, status.st_ino] = times

    def _times(self, status: os.stat_result) -> _Times | None:
        times = self._assigned.get((status.st_dev, status.st_ino))
        return times if times is not None and times.mtime == status.st_mtime_ns else None

    def virtual(self, status: os.stat_result) -> os.stat_result | None:
        """Return `status` with virtual timestamps, or None if the file has no such timestamps."""
        if (times := self._times(status)) is None:
            return None
        reduced: Any = status.__reduce__()
        fields, named = reduced[1]
        for name, time in times._asdict().items():
            named[f"st_{name}"] = time // 10**9 + time % 10**9 * 1e-9  # rounds as `os.stat` does
            named[f"st_{name}_ns"] = time
        return os.stat_result((*fields[:7], *(time // 10**9 for time in times)), named)


def is_open(descriptor: int, status: os.stat_result) -> bool:
    """Return whether `descriptor` still refers to the file that `status` identifies."""
    try:
        with outside():
            return os.path.samestat(os.fstat(descriptor), status)
    except OSError:
        return False
