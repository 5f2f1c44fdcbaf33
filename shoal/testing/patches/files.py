"""Files inside a simulation: each process's working directory, `open` and `fsync`.

The files are real. The replacement functions notify the host's simulated `Disk` of the files that
the program uses and syncs. An `fsync` takes virtual time, and can trigger a fault. When a simulated
process ends, this module releases the process's file locks. If the process was killed, its
unflushed writes are discarded. The files' timestamps follow the host's virtual clock.
"""

from __future__ import annotations

import builtins
import io
import os
import re
import sqlite3
import sys
from collections.abc import Callable
from contextlib import closing, suppress
from functools import cache, partial
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl, unquote_to_bytes
from weakref import ref

from attrs import define

from shoal.base import platforms
from shoal.disk import directory_lock
from shoal.testing.patches import sqlite
from shoal.testing.patches.clocks import sleep
from shoal.testing.patches.state import Change, Running, replacing
from shoal.testing.sim.calls import source_line
from shoal.testing.sim.disk import Disk
from shoal.testing.sim.file_times import is_open
from shoal.testing.sim.host import SYNCING, Host
from shoal.testing.sim.process import HERE, Process, outside, program
from shoal.testing.sim.thread import Killed, halt

_OPEN: Final[Any] = io.open
_OS_OPEN: Final = os.open
_CLOSE: Final = os.close
_STAT: Final = os.stat
_FSTAT: Final = os.fstat
_UTIME: Final[Any] = os.utime
_CHDIR: Final = os.chdir
_CONNECT: Final[Any] = sqlite3.connect
_FCNTL: Final[Any] = sys.modules.get("fcntl")  # imported by `platforms`, except on Windows

_WRITING: Final = os.O_WRONLY | os.O_RDWR | os.O_CREAT
_SYNCHRONOUS: Final = getattr(os, "O_DSYNC", 0)

#: An SQLite URI. The groups are the path and the query.
_URI: Final = re.compile(r"file:(?://[^/]*)?([^?#]*)\??([^#]*)")


@define
class _Descriptor:
    """A file descriptor that a simulated process has opened for a file on its host's disk.

    Attributes:
        process: The process that opened the file.
        status: The `stat` result that identifies the file. The descriptor's number is not enough,
            because the program may close the descriptor without the simulator noticing. Another
            file may then get the same number.
        file: A weak reference to the file object that owns the descriptor, or None.
        path: The absolute path by which the file was opened, if known.
    """

    process: Process
    status: os.stat_result
    file: Callable[[], Any] | None = None
    path: Path | None = None

    def is_open(self, number: int) -> bool:
        is_same = is_open(number, self.status)
        return is_same and (self.file is None or not getattr(self.file(), "closed", True))


_descriptors: dict[int, _Descriptor] = {}


def _host() -> Host:
    process = program()
    assert process is not None
    if process.is_dead and not Running.world.loop.is_ending:
        raise Killed  # from a `finally` block that a killed process would never have reached
    host: Host = Running.world.hosts[process.host]
    return host


def _is_killed() -> bool:
    """Return whether the calling code belongs to a simulated process that was killed.

    A killed process gets `Killed` when it opens a file for writing, but may still read files. Reads
    must succeed, because tools such as coverage.py may read source files at any point, even while
    the killed process's stack unwinds.
    """
    process = program()
    return process is not None and process.is_dead


def _locate(path: Any, *, listing: bool = False) -> Path | None:
    """Return `path` as an absolute path, or None if it is not on the caller's simulated disk."""
    if not isinstance(path, str | bytes | os.PathLike):
        return None
    return _host().disk.locate(os.fsdecode(path), listing=listing)


def _disks() -> list[Disk]:
    return [host.disk for host in Running.world.hosts.values()]


def _find(path: Any, dir_fd: int | None = None) -> tuple[Disk, Path] | None:
    """Return the simulated disk, of any host, that contains `path`, and the absolute path.

    Unlike `_locate`, this function copies no files, and the test's own code can call the function.
    `path` may be a file descriptor.
    """
    if isinstance(path, int):
        path, dir_fd = "", path
    try:
        name = os.fsdecode(path)
        if dir_fd is not None:
            known = _descriptors.get(dir_fd)
            if known is None or known.path is None or not known.is_open(dir_fd):
                return None
            name = str(known.path / name)
        absolute = os.path.abspath(name)  # noqa: PTH100 - `resolve` would call the patched `lstat`
    except (TypeError, OSError):  # the program's own call reports the error
        return None
    return next(((disk, Path(absolute)) for disk in _disks() if disk.contains(absolute)), None)


def _check_times(path: Any, dir_fd: int | None = None) -> None:
    """Record that the file at `path`, or the file's directory entry, may have been modified."""
    if (found := _find(path, dir_fd)) is not None:
        disk, absolute = found
        disk.times.check(absolute, *([] if absolute == disk.root else [absolute.parent]))


def _update_times() -> None:
    for disk in _disks():
        disk.times.update()


def _with_virtual_times(status: os.stat_result) -> os.stat_result:
    return next(filter(None, (disk.times.virtual(status) for disk in _disks())), status)


def _fstat(fd: int) -> os.stat_result:
    _update_times()
    return _with_virtual_times(_FSTAT(fd))


def _utime(path: Any, times: Any = None, **options: Any) -> None:
    if program() is not None and options.get("dir_fd") is None and not _is_killed():
        _locate(path)
    found = _find(path, options.get("dir_fd"))
    _UTIME(path, times, **options)
    if found is not None:
        file_times = found[0].times
        now = file_times.now()
        if times is None and "ns" not in options:
            _UTIME(path, ns=(now, now), **options)
        options.pop("ns", None)
        file_times.record(_STAT(path, **options), now)


def _modifying(name: str) -> Change:
    """Return a patch for `os.<name>`, a function such as `os.mkdir` that modifies a directory."""
    original = getattr(os, name)

    def modify(*args: Any, **options: Any) -> None:
        if name == "link":
            _update_times()
        original(*args, **options)
        position, keyword = (1, "dst") if name in ("link", "symlink") else (0, "path")
        path = args[position] if len(args) > position else options[keyword]
        dir_fd = options.get("dir_fd", options.get("dst_dir_fd"))
        if name == "link" and (found := _find(path, dir_fd)) is not None:
            # The file itself is unmodified, and may be a real file outside the host's directory.
            times = found[0].times
            times.record(_STAT(path, dir_fd=dir_fd, follow_symlinks=False), times.now())
        _check_times(path, dir_fd)

    return replacing(os, name, modify)


def _opening(path: Any, flags: int, open_file: Callable[[], Any]) -> Any:
    """Open a file; notify the host's `Disk` if a file on that disk is opened for writing."""
    if not flags & _WRITING and _is_killed():
        return open_file()
    _check_times(path)
    if program() is None:
        return open_file()
    found, host = _locate(path), _host()
    if found is not None and flags & _WRITING:
        host.disk.track(found, is_durable=True, truncates=bool(flags & os.O_TRUNC))
    opened = open_file()
    number = opened if isinstance(opened, int) else opened.fileno()
    known = _descriptors.pop(number, None)
    if found is not None and flags & _SYNCHRONOUS:
        host.disk.exempt(found)
    elif found is not None and flags & _WRITING:
        host.disk.track(found, is_durable=False)
    elif flags & _WRITING and not isinstance(path, int) and Path(os.fsdecode(path)).is_file():
        host.world.shared_files.setdefault(os.fsdecode(path))
    if found is not None and flags & _WRITING:
        host.disk.watch(number, found)
    if found is not None or (known is not None and isinstance(path, int)):
        file = None if isinstance(opened, int) else ref(opened)
        process = program()
        assert process is not None
        _descriptors[number] = _Descriptor(
            process, _FSTAT(number), file, found or (known and known.path) or None
        )
        if _release_files not in (getattr(each, "func", None) for each in process.held):
            process.held.append(partial(_release_files, process))
    return opened


def _open(file: Any, mode: str = "r", *args: Any, **options: Any) -> Any:
    flags = (_WRITING if set(mode) & set("wax+") else 0) | (os.O_TRUNC if "w" in mode else 0)
    return _opening(file, flags, lambda: _OPEN(file, mode, *args, **options))


def _os_open(path: Any, flags: int, mode: int = 0o777, *, dir_fd: int | None = None) -> Any:
    open_file = partial(_OS_OPEN, path, flags, mode, dir_fd=dir_fd)
    if dir_fd is not None and (not flags & _WRITING or (path := _under(dir_fd, path)) is None):
        return open_file()
    return _opening(path, flags, open_file)


def _under(dir_fd: int, path: Any) -> Path | None:
    """Resolve `path` relative to `dir_fd`; return None if `dir_fd` is not on the simulated disk."""
    folder = None if program() is None else _host().disk.folder_of(dir_fd)
    return None if folder is None else folder / os.fsdecode(path)


def _renaming(name: str) -> Change:
    """Return a monkeypatch for `os.rename` or `os.replace` that records the overwritten file.

    A simulated power failure can then restore the destination's previous contents.
    """
    original = getattr(os, name)

    def rename(src: Any, dst: Any, *, dst_dir_fd: int | None = None, **options: Any) -> None:
        if program() is not None:
            found = _locate(dst if dst_dir_fd is None else _under(dst_dir_fd, dst))
            if found is not None:
                _host().disk.track(found, is_durable=True)
        _update_times()  # while the paths of the modified files are still valid
        original(src, dst, dst_dir_fd=dst_dir_fd, **options)
        _check_times(src, options.get("src_dir_fd"))
        _check_times(dst, dst_dir_fd)

    return replacing(os, name, rename)


def _close(fd: int) -> None:
    _descriptors.pop(fd, None)
    _CLOSE(fd)


def _owned(process: Process) -> list[tuple[int, _Descriptor]]:
    return [
        (number, each)
        for number, each in _descriptors.items()
        if each.process is process and each.is_open(number)
    ]


def flush_files(process: Process) -> None:
    """Flush the buffers of a simulated process's open files, as Python does at a normal exit."""
    for _, each in _owned(process):
        if each.file is not None:
            with suppress(OSError, ValueError):
                each.file().flush()


def _release_files(process: Process) -> None:
    """Release the file locks and discard the unflushed writes of a process that has ended.

    Only files on the simulated host's disk are affected. Each file descriptor is redirected to the
    null device instead of being closed, because the process's objects may still close it later.
    """
    for number, each in _owned(process):
        null = _OS_OPEN(os.devnull, os.O_RDWR)
        os.dup2(null, number, inheritable=False)
        _CLOSE(null)
        each.status = _FSTAT(number)


def close_files() -> None:
    """Close the files that a finished simulation's processes left open on the hosts' disks."""
    while _descriptors:
        number, each = _descriptors.popitem()
        if each.is_open(number):
            with suppress(OSError, ValueError):
                _CLOSE(number) if each.file is None else each.file().close()


def _fsync(fd: Any) -> None:
    number, host = fd if isinstance(fd, int) else fd.fileno(), _host()
    _FSTAT(number)  # raises for a closed descriptor
    _trigger_sync_fault(host, "during fsync")
    sleep(host.sync_time())
    host.disk.sync(number)


def _fcntl(fd: Any, command: int, /, *args: Any) -> Any:
    """Treat the sync commands of macOS as `fsync`."""
    if command not in (getattr(_FCNTL, name, None) for name in ("F_FULLFSYNC", "F_BARRIERFSYNC")):
        with outside():
            return _FCNTL.fcntl(fd, command, *args)
    _fsync(fd)
    return 0


def _flush_directory(path: Path) -> None:
    host = _host()
    _trigger_sync_fault(host, "during fsync")
    sleep(host.sync_time())
    if (found := _locate(path)) is not None:
        host.disk.sync_directory(found)


def _trigger_sync_fault(host: Host, where: str) -> None:
    """If a fault is scheduled for the host's next disk sync, inject that fault now."""
    process = host.process
    if host.is_ambushed(SYNCING):
        host.strike(SYNCING, f"{where}{source_line()}")
        if process.is_dead:
            halt()


def _sync_all() -> None:
    _host().disk.sync_all()


def _chdir(path: Any) -> None:
    here = HERE.get()
    assert here is not None
    if not here.process.is_test:
        _locate(path)
    _CHDIR(path)
    here.process.cwd = os.getcwd()  # noqa: PTH109


def enter_directory(process: Process) -> None:
    """Make the simulated process's working directory the real current directory."""
    with suppress(FileNotFoundError):  # the program has deleted it, or the disk was lost
        _CHDIR(process.cwd)


def _reading(name: str, *, listing: bool = False) -> Change:
    """Return a patch for `os.<name>`, a function such as `os.stat` that inspects a path.

    When a simulated host first uses a path on its disk, the patch looks for the same relative path
    in the test's working directory, unless the program or the test created the parent directory on
    the host's disk. If a file exists there, the patch copies the file to the host's disk. With
    `listing`, the patch also copies a directory's non-hidden entries. The patch then calls the
    original function, and reports virtual timestamps for the files on the hosts' disks.
    """
    original = getattr(os, name)

    def read(path: Any = ".", *args: Any, **options: Any) -> Any:
        if program() is not None and options.get("dir_fd") is None and not _is_killed():
            _locate(path, listing=listing)
        if name in ("access", "listdir"):
            return original(path, *args, **options)
        if (found := _find("." if path is None else path, options.get("dir_fd"))) is not None:
            disk, absolute = found
            disk.times.check(absolute)
            if listing:  # `DirEntry.stat` reads the timestamps of the real files
                with outside(), suppress(OSError, ValueError):
                    disk.times.check(*absolute.iterdir())
        _update_times()
        result = original(path, *args, **options)
        return result if listing else _with_virtual_times(result)

    return replacing(os, name, read)


def _committed() -> None:
    """Let the simulator inject a fault after an SQLite commit, before the commit returns."""
    if program() is not None and not _is_killed():
        _trigger_sync_fault(_host(), "at the end of an SQLite commit")


@cache
def _uris_are_default() -> bool:
    """Return whether this build of SQLite interprets `file:` names as URIs without `uri=True`."""
    with closing(_CONNECT(":memory:")) as connection:
        return ("USE_URI",) in connection.execute("pragma compile_options").fetchall()


def _locate_database(database: Any, *, is_uri: bool) -> Path | None:
    """Locate an SQLite database, given as a path or a `file:` URI, on the caller's simulated disk.

    Return None if the connection cannot write to a file on that disk.
    """
    match = _URI.match(os.fsdecode(database))
    if match is None or not (is_uri or _uris_are_default()):
        return _locate(database)
    query = dict(parse_qsl(match[2]))
    if query.get("mode") == "memory" or query.get("vfs") == "memdb":
        return None
    found = _locate(unquote_to_bytes(os.fsencode(match[1])))  # a reader needs the file too
    is_immutable = query.get("immutable", "").lower() in ("1", "yes", "true", "on")
    return None if is_immutable or query.get("mode") == "ro" else found


def _connect(database: Any, *args: Any, **options: Any) -> Any:
    """Open an SQLite database, and close the connection when the simulated process ends.

    Closing the connection rolls back any open transaction. If a factory function returns a
    connection that does not support weak references, the connection is not garbage-collected before
    the process ends.
    """
    # Disable `check_same_thread`, because the event loop's thread closes the connection.
    if len(args) < 4:
        options["check_same_thread"] = False
    else:
        args = (*args[:3], False, *args[4:])
    if len(args) < 5:
        factory = options.get("factory", sqlite3.Connection)
        options["factory"] = sqlite.extended(factory, sqlite.Connection)
    else:
        args = (*args[:4], sqlite.extended(args[4], sqlite.Connection), *args[5:])
    is_uri = bool(args[6] if len(args) > 6 else options.get("uri"))
    host, found = _host(), _locate_database(database, is_uri=is_uri)
    connection = _CONNECT(database, *args, **options)
    if found is not None:
        host.disk.exempt(found)
        _check_times(found)
    if isinstance(connection, sqlite.Connection):
        connection.shoal_busy_timeout()
        connection.shoal_on_commit = _committed
        if found is not None:
            paths = (Path(f"{found}{suffix}") for suffix in ("", "-wal", "-journal"))
            connection.shoal_on_use = partial(host.disk.times.check, *paths, found.parent)
    try:
        known = ref(connection)
    except TypeError:
        host.process.held.append(connection.close)
        return connection

    def close() -> None:
        if (left := known()) is not None:
            left.close()

    host.process.held.append(close)
    return connection


_FUNCTIONS: Final[tuple[tuple[Any, str, Callable[..., Any]], ...]] = (
    (os, "close", _close),
    (os, "fsync", _fsync),
    (os, "fdatasync", _fsync),
    (os, "sync", _sync_all),
    (_FCNTL, "fcntl", _fcntl),
    (platforms, "flush_directory", _flush_directory),
    (sqlite3, "connect", _connect),
    (sqlite3.dbapi2, "connect", _connect),
)

_MODIFYING: Final = ("mkdir", "rmdir", "remove", "unlink", "link", "symlink", "truncate")

#: The patches that only maintain timestamps. A test's mock of the same function takes precedence.
TIMESTAMP_CHANGES: Final = (
    replacing(os, "fstat", _fstat),
    replacing(os, "utime", _utime),
    *map(_modifying, _MODIFYING),
)

_PATCHES: Final = (
    replacing(builtins, "open", _open),
    replacing(io, "open", _open),
    replacing(os, "open", _os_open),
    *(replacing(*each, when=program) for each in _FUNCTIONS if hasattr(*each[:2])),
    replacing(os, "chdir", _chdir),
    # `close_files` closes the lock file of a killed process. If the lock stayed registered, a later
    # fork would redirect an unrelated descriptor with the same number to the null device.
    replacing(directory_lock, "let_go_in_children", lambda _: None, when=program),
    # The number of syncs, and so the run, must not depend on the depth of the temporary directory.
    replacing(platforms, "parents_on_device", lambda _: (), when=program),
    *map(_renaming, ("rename", "replace")),
    *map(_reading, ("stat", "lstat", "access")),
    *(_reading(name, listing=True) for name in ("listdir", "scandir")),
)


def _supporting(name: str) -> Change:
    """Return a patch that adds the replacement functions to a set such as `os.supports_fd`.

    `shutil` looks functions up in these sets, and skips a function that is missing.
    """
    originals = getattr(os, name)
    patches = (*_PATCHES, *TIMESTAMP_CHANGES)
    fakes = {fake for owner, key, fake in patches if getattr(owner, key) in originals}
    return os, name, originals | fakes


CHANGES: Final = (
    *_PATCHES,
    *(_supporting(f"supports_{it}") for it in ("fd", "dir_fd", "follow_symlinks", "effective_ids")),
)
