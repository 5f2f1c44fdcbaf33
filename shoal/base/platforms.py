"""The differences between Linux, macOS, the BSDs and Windows, and between builds of Python.

Other modules call these functions instead of `fcntl`, `resource`, `os.fsync` and
`loop.add_signal_handler`.
"""

from __future__ import annotations

import errno
import os
import selectors
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from contextvars import Context, ContextVar
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

try:
    import fcntl
    import resource
except ImportError:  # pragma: no cover - Windows
    fcntl = resource = None  # type: ignore[assignment]

if sys.platform == "win32":
    import ctypes
    import msvcrt
    from ctypes import wintypes

    _kernel32 = ctypes.WinDLL("kernel32", use_last_error=True)
    _kernel32.CreateFileW.restype = wintypes.HANDLE
    _winsock = ctypes.WinDLL("ws2_32")

    def _handle(descriptor: int) -> wintypes.HANDLE:
        return wintypes.HANDLE(msvcrt.get_osfhandle(descriptor))


_T = TypeVar("_T")

#: Whether a file can be renamed or deleted, or its directory renamed, while the file is open.
RENAMES_OPEN_FILES: Final = sys.platform != "win32"

# --- files

#: Windows locks are mandatory, so the locked byte lies beyond the content, which stays readable.
_LOCKED_BYTE: Final = 1 << 20
_LOCK_VIOLATION: Final = 33

#: The errors with which a file system, such as SMB, rejects `F_FULLFSYNC`.
_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})

#: ERROR_INVALID_FUNCTION, ERROR_ACCESS_DENIED, ERROR_INVALID_HANDLE, ERROR_SHARING_VIOLATION,
#: ERROR_NOT_SUPPORTED and ERROR_INVALID_PARAMETER.
_CANNOT_FLUSH: Final = frozenset({1, 5, 6, 32, 50, 87})

#: Whether a new thread inherits its creator's context variables, as on free-threaded Python.
_THREADS_INHERIT = bool(getattr(sys.flags, "thread_inherit_context", False))
_PROBE: Final = ContextVar[object]("probe")


def empty_context() -> dict[str, Any]:
    """Return the options with which a `Thread` for the application's code inherits no context.

    An inherited `decimal` precision, for example, would make one replica's results differ.
    """
    return {"context": Context()} if _THREADS_INHERIT else {}


def is_context_inherited() -> bool:
    """Return whether the caller runs in the context with which its thread started, not a copy."""
    if not _THREADS_INHERIT:
        return False
    _PROBE.set(mark := object())  # Python has no public way to get either context.
    return (getattr(threading.current_thread(), "_context", None) or {}).get(_PROBE) is mark


class _ThisThread(threading.local):
    wait: Callable[[OSError | None], object] | None = None


_this_thread: Final = _ThisThread()


def wait_for_descriptors(wait: Callable[[OSError | None], object]) -> None:
    """Let `with_descriptor` block on this thread, which must not run an event loop.

    `wait` gets the error of each failed attempt, and pauses or raises. It gets None at the end.
    """
    _this_thread.wait = wait


def with_descriptor(open_: Callable[[], _T]) -> _T:
    """Call `open_`, and repeat it while no descriptor is free, if this thread may wait.

    `open_` must not write or sync, because a second attempt could hide the loss of data.
    """
    if (wait := _this_thread.wait) is None:
        return open_()
    try:
        while True:
            try:
                return open_()
            except OSError as error:
                if error.errno not in (errno.EMFILE, errno.ENFILE):
                    raise
                wait(error)
    finally:
        wait(None)


def open_binary(path: Path, flags: int, mode: int = 0o644) -> int:
    """Call `os.open`, without the newline translation that Windows applies by default."""
    return with_descriptor(lambda: os.open(path, flags | getattr(os, "O_BINARY", 0), mode))


def write_at(descriptor: int, data: bytes | memoryview, position: int) -> int:
    """Write like `os.pwrite`, except that the file offset may change."""
    if hasattr(os, "pwrite"):
        return os.pwrite(descriptor, data, position)
    os.lseek(descriptor, position, os.SEEK_SET)
    return os.write(descriptor, data)


def sync_file(descriptor: int) -> None:
    """Make a file durable. It must be open for writing."""
    if not _full_sync(descriptor):
        os.fsync(descriptor)


def sync_data(descriptor: int) -> None:
    """Like `sync_file`, but may omit metadata that is not needed to read the content."""
    if not _full_sync(descriptor):
        getattr(os, "fdatasync", os.fsync)(descriptor)


def _full_sync(descriptor: int) -> bool:
    """Flush the drive's cache, which `fsync` on macOS does not; return False if unsupported."""
    # A failing `getattr` on a module formats an error message, which is slow.
    command = None if fcntl is None else vars(fcntl).get("F_FULLFSYNC")
    if command is None:
        return False
    try:
        fcntl.fcntl(descriptor, command)
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            return False
        raise  # a second attempt could succeed although the data is lost
    return True


def sync_path(path: Path) -> None:
    """Make a file's content or a directory's entries durable."""
    if sys.platform == "win32" and path.is_dir():
        flush_directory(path)
        return
    descriptor = open_binary(path, os.O_RDWR if sys.platform == "win32" else os.O_RDONLY)
    try:
        sync_file(descriptor)
    except OSError as error:
        error.filename = str(path)
        raise
    finally:
        os.close(descriptor)


def sync_parents(path: Path) -> None:
    """Make a path durable, if any of the directories that lead to it may be new."""
    for parent in parents_on_device(path.resolve()):
        with suppress(PermissionError):  # another user has created it
            sync_path(parent)


def parents_on_device(path: Path) -> Iterable[Path]:
    device = path.stat().st_dev
    return takewhile(lambda parent: parent.stat().st_dev == device, path.parents)


def drop_cache(path: Path) -> None:
    """Drop a file's clean pages from the page cache.

    After a failed sync, Linux marks the unwritten pages as clean. They stay readable, and later
    syncs succeed without writing them.
    """
    if sys.platform == "linux":  # pragma: no branch
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            os.close(descriptor)


if sys.platform == "win32":

    def flush_directory(path: Path) -> None:
        """Flush a directory, which `os.open` cannot open.

        Some file systems and permissions do not allow this. NTFS journals directory changes, and
        writes the journal with the next flush of a file.
        """
        write, share_all, existing, backup_semantics = 0x40000000, 7, 3, 0x02000000
        handle = wintypes.HANDLE(
            _kernel32.CreateFileW(
                str(path), write, share_all, None, existing, backup_semantics, None
            )
        )
        if handle.value == wintypes.HANDLE(-1).value:
            code = ctypes.get_last_error()
        else:
            code = 0 if _kernel32.FlushFileBuffers(handle) else ctypes.get_last_error()
            _kernel32.CloseHandle(handle)
        if code and code not in _CANNOT_FLUSH:
            raise OSError(0, ctypes.FormatError(code), str(path), code)


def try_lock(descriptor: int) -> bool:
    """Lock a file until `unlock` or the end of the process; return False if it is locked."""
    if sys.platform == "win32":
        if _kernel32.LockFile(_handle(descriptor), _LOCKED_BYTE, 0, 1, 0):
            return True
        if (code := ctypes.get_last_error()) != _LOCK_VIOLATION:
            raise ctypes.WinError(code)
        return False
    if fcntl is None:
        raise OSError(errno.ENOLCK, "this platform has no file locks")
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def unlock(descriptor: int) -> None:
    if sys.platform == "win32":
        _kernel32.UnlockFile(_handle(descriptor), _LOCKED_BYTE, 0, 1, 0)
    else:
        fcntl.flock(descriptor, fcntl.LOCK_UN)


# --- sockets

#: Whether a listener can bind a port that another socket has bound with `reuse_address`.
SHARES_RESERVED_PORTS: Final = sys.platform == "linux"

#: SIO_UDP_CONNRESET and SIO_UDP_NETRESET, which `socket.ioctl` does not accept.
_ICMP_REPORTS: Final = (0x9800000C, 0x9800000F)

#: ERROR_NETNAME_DELETED, ERROR_CONNECTION_ABORTED, WSAECONNABORTED, WSAECONNRESET and WSAENOTCONN.
_CLIENT_GONE: Final = frozenset({64, 1236, 10053, 10054, 10057})

#: The most sockets that `select.select` accepts on Windows.
_SELECT_MAX: Final = 512

#: The seconds between polls of more than `_SELECT_MAX` sockets.
_POLL_INTERVAL: Final = 0.005


def reuse_address(listener: socket.socket) -> None:
    """Allow a TCP socket to bind a port on which old connections are in TIME_WAIT.

    Windows always allows that. There, `SO_REUSEADDR` would take the port from a running server.
    """
    if sys.platform != "win32":
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def has_left(connection: socket.socket) -> bool:
    """Return whether Linux knows that the peer has closed a TCP connection; False elsewhere."""
    closed = b"\x07", b"\x08"  # TCP_CLOSE and TCP_CLOSE_WAIT
    return (
        sys.platform == "linux"
        and connection.family != socket.AF_UNIX
        and connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1) in closed
    )


def accept_ipv4(sock: socket.socket) -> None:
    """Let an IPv6 socket also carry IPv4, which Windows and the BSDs disable by default."""
    if sock.family == socket.AF_INET6:
        with suppress(OSError):  # OpenBSD has no dual-stack sockets
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)


def udp_socket(family: socket.AddressFamily) -> socket.socket:
    """Return an unbound UDP socket on which ICMP errors do not fail a later `recvfrom`.

    On Windows they do by default, and `ProactorEventLoop` then stops reading the socket.
    """
    udp = socket.socket(family, socket.SOCK_DGRAM)
    if sys.platform == "win32":
        ignore_icmp_errors(udp)
    return udp


if sys.platform == "win32":

    def ignore_icmp_errors(udp: socket.socket) -> None:
        handle = ctypes.c_size_t(udp.fileno())
        off, size = ctypes.byref(wintypes.BOOL()), ctypes.byref(wintypes.DWORD())
        for code in _ICMP_REPORTS:
            _winsock.WSAIoctl(handle, wintypes.DWORD(code), off, 4, None, 0, size, None, None)


def enlarge_receive_buffer(udp: socket.socket, size: int) -> None:
    """Ask for `size` bytes, halved until accepted: the BSDs reject what Linux would cap."""
    while size > udp.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF):
        with suppress(OSError):
            udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, size)
            return
        size //= 2


def unix_socket(kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    """Return a Unix socket, or raise `OSError` if the platform has none."""
    if not hasattr(socket, "AF_UNIX"):
        raise OSError("Unix sockets are not available on Windows: use a TCP address")
    return socket.socket(socket.AF_UNIX, kind)


class BatchedSelector(selectors.SelectSelector):
    """Polls in batches when there are too many sockets for one call of `select.select`."""

    def _select(
        self, readers: Iterable[int], writers: Iterable[int], _: object, timeout: float | None
    ) -> tuple[list[int], list[int], list[int]]:
        select: Any = super()._select  # type: ignore[misc]
        readers, writers = list(readers), list(writers)
        count = max(len(readers), len(writers))
        if count <= _SELECT_MAX:
            return select(readers, writers, [], timeout)  # type: ignore[no-any-return]
        readable, writable = [], []
        for start in range(0, count, _SELECT_MAX):
            batch = slice(start, start + _SELECT_MAX)
            ready = select(readers[batch], writers[batch], [], 0)
            readable += ready[0]
            writable += ready[1]
        if not readable and not writable and timeout != 0:
            time.sleep(min(timeout or _POLL_INTERVAL, _POLL_INTERVAL))
        return readable, writable, []


def selector_class() -> type[selectors.BaseSelector]:
    """Return the best selector. Do not keep the result, because gevent may yet replace it."""
    return BatchedSelector if sys.platform == "win32" else selectors.DefaultSelector


def run_server(main: Coroutine[Any, Any, _T]) -> _T:
    """Call `asyncio.run`, with a loop whose listeners survive a reset connection.

    `ProactorEventLoop` closes a listener for good if a client disconnects before it is accepted.
    """
    import asyncio  # noqa: PLC0415 - slow to import

    if sys.platform == "win32":

        class Proactor(asyncio.IocpProactor):
            def accept(self, listener: socket.socket) -> asyncio.Future[Any]:
                return runner.get_loop().create_task(self._accept(listener))

            async def _accept(self, listener: socket.socket) -> Any:
                while True:
                    try:
                        return await super().accept(listener)
                    except OSError as error:
                        if error.winerror not in _CLIENT_GONE:
                            raise

        with asyncio.Runner(loop_factory=lambda: asyncio.ProactorEventLoop(Proactor())) as runner:
            return runner.run(main)
    return asyncio.run(main)


# --- signals and processes

#: The signal that reloads a configuration; None on Windows.
SIGHUP: Final[signal.Signals | None] = getattr(signal, "SIGHUP", None)


def signals(*names: str) -> list[signal.Signals]:
    """Return those of the named signals that this platform has."""
    return [getattr(signal, name) for name in names if hasattr(signal, name)]


def add_signal_handler(
    loop: AbstractEventLoop, number: int, callback: Callable[..., object], *args: object
) -> None:
    """Call `loop.add_signal_handler`, or imitate it on Windows.

    There, Ctrl-Break counts as SIGTERM, which no other process can send.
    """
    if sys.platform != "win32":
        loop.add_signal_handler(number, callback, *args)
        return

    def handle(*_: object) -> None:
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(callback, *args)

    for each in _with_break(number):
        signal.signal(each, handle)


def remove_signal_handler(loop: AbstractEventLoop, number: int) -> None:
    if sys.platform != "win32":
        loop.remove_signal_handler(number)
        return
    for each in _with_break(number):
        signal.signal(each, signal.default_int_handler if each == signal.SIGINT else signal.SIG_DFL)


def _with_break(number: int) -> list[int]:
    return [number, *signals("SIGBREAK")] if number == signal.SIGTERM else [number]


# --- resources


class Usage(NamedTuple):
    """What this process uses; memory is in bytes. A value that the platform lacks is None."""

    cpu_seconds: float
    resident_memory: int | None
    virtual_memory: int | None
    open_files: int | None


def usage() -> Usage:
    """Measure this process. On macOS and the BSDs, the resident memory is the peak."""
    seconds = time.process_time()
    if resource is None:
        return Usage(seconds, None, None, None)
    try:
        virtual, resident = map(int, Path("/proc/self/statm").read_bytes().split()[:2])
        files = sum(1 for _ in Path("/proc/self/fd").iterdir())
    except OSError:
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return Usage(seconds, peak * (1 if sys.platform == "darwin" else 1024), None, None)
    page = resource.getpagesize()
    return Usage(seconds, resident * page, virtual * page, files)


def physical_memory() -> int:
    """Return the host's memory in bytes, or 0 if unknown."""
    if sys.platform == "win32":
        kibibytes = ctypes.c_ulonglong()
        _kernel32.GetPhysicallyInstalledSystemMemory(ctypes.byref(kibibytes))
        return kibibytes.value * 1024
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def files_max() -> int:
    """Return how many file descriptors this process may have open."""
    return 1 << 24 if resource is None else resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def next_descriptor(sock: socket.socket) -> int:
    """Return the lowest free file descriptor, which the next file gets; 0 on Windows.

    Args:
        sock: Any open socket.

    Raises:
        OSError: No descriptor is free.
    """
    if resource is None:
        return 0
    os.close(lowest := os.dup(sock.fileno()))
    return lowest
