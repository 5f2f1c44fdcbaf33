"""`fcntl.flock` inside a simulation: a thread waits for a file lock in virtual time."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from shoal.testing.errors import refuse
from shoal.testing.patches.state import Change, Running, replacing
from shoal.testing.sim.process import HERE
from shoal.testing.sim.thread import current

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

#: The maximum interval between two attempts, in virtual seconds. The interval matters only if the
#: lock is released while no simulated code runs, for example by a real process.
_RETRY_INTERVAL: Final = 1.0


def _flock(fd: Any, operation: int, /) -> None:
    if operation & fcntl.LOCK_NB:
        _FLOCK(fd, operation)
        return
    attempt = partial(_FLOCK, fd, operation | fcntl.LOCK_NB)
    while _would_block(attempt):
        if (thread := current()) is None:
            refuse("a blocking call in an async function")
        thread.wait(_wait(attempt))


def _would_block(attempt: Callable[[], object]) -> bool:
    try:
        attempt()
    except BlockingIOError:
        return True
    return False


async def _wait(attempt: Callable[[], object]) -> None:
    """Wait until `attempt` no longer blocks, for at most `_RETRY_INTERVAL` seconds.

    Closing a file releases the file's lock without a call that the simulator can intercept. The
    event loop therefore repeats the attempt whenever virtual time is about to advance.
    """
    loop, here = Running.world.loop, HERE.get()
    assert here is not None
    finished = loop.create_future()

    def retry() -> None:
        if finished.done() or here.process.is_dead or here.process.is_paused:
            return
        try:
            if _would_block(attempt):
                return
        except (OSError, ValueError):
            pass  # the waiting thread's next attempt raises the same exception
        finished.set_result(None)

    loop.idle_callbacks[retry] = None
    try:
        await asyncio.wait([finished], timeout=_RETRY_INTERVAL)
    finally:
        del loop.idle_callbacks[retry]


CHANGES: tuple[Change, ...] = ()

with suppress(ImportError):  # on Windows
    import fcntl

    _FLOCK: Final = fcntl.flock
    CHANGES = (replacing(fcntl, "flock", _flock),)
