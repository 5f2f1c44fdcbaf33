"""`threading` on simulated hosts: each thread is a strand, and waits for others in virtual time.

Events, conditions, queues, futures and pools are the standard library's own: all wait by locks.
"""

from __future__ import annotations

import _thread
import asyncio
import functools
import queue
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import thread as pools
from contextlib import suppress
from typing import Any, Final

from shoal.testing.errors import refuse
from shoal.testing.patches.imports import is_own
from shoal.testing.sim.loop import HERE, Loop, Process
from shoal.testing.sim.thread import SimulatedThread, current, outside

_START: Final = threading.Thread.start
_JOIN: Final = threading.Thread.join
_IS_ALIVE: Final = threading.Thread.is_alive
_INIT: Final = threading.Thread.__init__


def is_simulated() -> bool:
    """Return whether the running code is a host's; what libraries do on import is not."""
    if HERE.get() is None:
        return False
    frame, imported = sys._getframe(), ""  # noqa: SLF001 - `inspect.stack` reads all sources
    while frame.f_back is not None:
        frame = frame.f_back
        code = frame.f_code
        if code.co_name == "<module>":
            imported = code.co_filename
        elif code.co_name == "_find_and_load" and "importlib" in code.co_filename:
            return is_own(imported)
    return True


class Lock:
    """A `threading.Lock` that a host's threads wait for in virtual time."""

    def __new__(cls) -> Any:
        """Return a real one outside of a simulation."""
        return super().__new__(cls) if is_simulated() else _thread.allocate_lock()

    def __init__(self) -> None:
        self._lock = _thread.allocate_lock()  # it may outlive the simulation
        self._waiters: list[asyncio.Future[None]] = []

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:
        """Take it, if need be when others have released it."""
        if self._lock.acquire(blocking=False):
            return True
        if not blocking:
            return False
        if HERE.get() is None:
            return self._lock.acquire(timeout=timeout)
        strand = current()
        if strand is None:
            refuse("a blocking call in an async function")
        return bool(strand.wait(self._wait(None if timeout < 0 else timeout)))

    async def _wait(self, seconds: float | None) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not self._lock.acquire(blocking=False):
                    turn = asyncio.get_running_loop().create_future()
                    self._waiters.append(turn)
                    try:
                        await turn
                    finally:
                        self._waiters.remove(turn)
                return True
        return False

    def release(self) -> None:
        """Give it back."""
        self._lock.release()
        for turn in self._waiters:
            if not turn.done():
                turn.set_result(None)

    def locked(self) -> bool:
        """Return whether somebody has it."""
        return self._lock.locked()

    def __enter__(self) -> bool:
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()


class RLock(threading._PyRLock):  # type: ignore[name-defined,misc]  # noqa: SLF001
    """A `threading.RLock`, in the same way."""

    def __new__(cls) -> Any:
        """Return a real one outside of a simulation."""
        return super().__new__(cls) if is_simulated() else _RLOCK()


class SimpleQueue(queue._PySimpleQueue):  # type: ignore[name-defined,misc]  # noqa: SLF001
    """A `queue.SimpleQueue`, in the same way."""

    def __new__(cls) -> Any:
        """Return a real one outside of a simulation."""
        return super().__new__(cls) if is_simulated() else _SIMPLE_QUEUE()


_RLOCK: Final = threading.RLock
_SIMPLE_QUEUE: Final = queue.SimpleQueue


def _init(thread: threading.Thread, *args: Any, **options: Any) -> None:
    with outside():  # what it has for itself is real
        _INIT(thread, *args, **options)


def _strand(thread: threading.Thread) -> SimulatedThread[None] | None:
    strand: SimulatedThread[None] | None = vars(thread).get("_simulated")
    return strand


def starter(loop: Callable[[], Loop]) -> Callable[[threading.Thread], None]:
    """Return what starts a thread; `loop` returns the simulation's event loop."""

    def start(thread: threading.Thread) -> None:
        here = HERE.get()
        if here is None or not is_simulated():
            _START(thread)
            return
        if _strand(thread) is not None:
            raise RuntimeError("threads can only be started once")
        strand = SimulatedThread(thread.run, thread)
        vars(thread)["_simulated"] = strand
        here.process.threads.append(thread)
        loop().create_task(_live(strand, thread.name))

    return start


async def _live(strand: SimulatedThread[None], name: str) -> None:
    """Run a thread; its error ends nothing else."""
    try:
        await strand.run()
    except SystemExit:
        pass
    except Exception as error:  # noqa: BLE001 - any may come
        # As `threading.excepthook` does.
        print(f"Exception in thread {name}: {type(error).__name__}: {error}", file=sys.stderr)  # noqa: T201


def _join(thread: threading.Thread, timeout: float | None = None) -> None:
    strand, own = _strand(thread), current()
    if strand is None or HERE.get() is None:
        _JOIN(thread, timeout)
    elif strand is own:
        raise RuntimeError("cannot join current thread")
    elif not strand.has_ended.is_set():
        if own is None:
            refuse("a blocking call in an async function")
        own.wait(_wait(strand, timeout))


async def _wait(strand: SimulatedThread[None], seconds: float | None) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await strand.has_ended.wait()


def _is_alive(thread: threading.Thread) -> bool:
    strand = _strand(thread)
    return _IS_ALIVE(thread) if strand is None else not strand.has_ended.is_set()


async def last(process: Process) -> None:
    """Wait for a program's threads, as Python does before it ends; daemons then stand still."""
    for thread in process.threads:
        if (work := pools._threads_queues.get(thread)) is not None:  # noqa: SLF001
            work.put(None)
        strand = _strand(thread)
        if strand is not None and not thread.daemon:
            await strand.has_ended.wait()
    for thread in process.threads:
        if (strand := _strand(thread)) is not None:
            strand.is_stopped = True


def forget() -> None:
    """Forget the threads of pools that a simulation had: Python would wait for them at its end."""
    known: Any = pools._threads_queues  # noqa: SLF001 - there is no other way
    for thread in list(known):
        if _strand(thread) is not None:
            del known[thread]


#: The types of the locks that modules and classes already have when a simulation begins.
LOCKS: Final = (type(_thread.allocate_lock()), type(threading.RLock()))


def locks(owner: Any, name: str, value: object) -> Iterator[tuple[Any, str, object]]:
    """Return the changes of a module's lock, or of those that its class has."""
    if type(value) in LOCKS:
        yield owner, name, _substitute(value)
    elif issubclass(type(value), type) and value.__module__ == getattr(owner, "__name__", None):
        for own, attribute in list(vars(value).items()):
            if type(attribute) in LOCKS:
                yield value, own, _substitute(attribute)


def _substitute(lock: object) -> object:
    plain: Any = object.__new__(Lock)
    plain.__init__()
    if type(lock) is LOCKS[0]:
        return plain
    reentrant: Any = object.__new__(RLock)
    reentrant.__init__()
    reentrant._block = plain  # noqa: SLF001 - what it waits for
    return reentrant


def _get(cached: Any, instance: object, owner: type | None = None) -> Any:
    """Return a cached property; until Python 3.12 they have locks."""
    if type(getattr(cached, "lock", None)) is LOCKS[1] and HERE.get() is not None:
        cached.lock = _substitute(cached.lock)
    return _GET(cached, instance, owner)


_GET: Final = functools.cached_property.__get__

#: What is replaced: a module or class, a name of it, and the simulated thing.
CHANGES: Final = (
    (threading, "Lock", Lock),
    (threading, "_allocate_lock", Lock),
    (threading, "RLock", RLock),
    (queue, "SimpleQueue", SimpleQueue),
    (functools.cached_property, "__get__", _get),
    (threading.Thread, "__init__", _init),
    (threading.Thread, "join", _join),
    (threading.Thread, "is_alive", _is_alive),
)
