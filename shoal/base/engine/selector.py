"""The selector of the background I/O thread's event loop.

Under gevent, that thread is a greenlet. It then shares the main thread with the application's
greenlets, and survives a fork.
"""

from __future__ import annotations

import selectors
import threading
from asyncio import _get_running_loop, _set_running_loop
from collections.abc import Callable
from functools import cache
from os import getpid  # not the simulated one of `shoal.testing`

from shoal.base.platforms import selector_class


class Selector(selectors.BaseSelector):
    """A selector that releases a lock while the loop waits for I/O. See `new_selector`.

    Attributes:
        is_waiting: Whether the loop is waiting for I/O, or is about to wait. If so, a thread that
            queues a call must also wake the loop.
        is_back: Whether the loop has finished waiting and is reacquiring the lock.
    """

    def __init__(self, lock: threading.RLock, turn: Callable[[], bool]) -> None:
        super().__init__()
        self._lock = lock
        self._turn = turn
        self._process = getpid()
        self.is_waiting = self.is_back = False

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for I/O events; the `lock` passed to the constructor is released during the wait."""
        # Set the flag first, because other threads check the flag after posting.
        self.is_waiting = True
        if self._turn():
            timeout = 0
        # Other greenlets must not find a running loop. Django would refuse their queries.
        loop = _get_running_loop()
        _set_running_loop(None)
        self._lock.release()
        try:
            return super().select(timeout)
        finally:
            if getpid() != self._process:
                # A child must neither read its parent's answers nor renew its holds. An exception
                # would run the tasks' cleanups, which release those holds.
                self.close()
                threading.Event().wait()
            self.is_back = True
            self._lock.acquire()
            _set_running_loop(loop)
            self.is_waiting = self.is_back = False


def new_selector(lock: threading.RLock, turn: Callable[[], bool]) -> Selector:
    """Return a `Selector` that extends the platform's current one.

    Args:
        lock: The lock that the I/O thread holds whenever it is not waiting for I/O.
        turn: A callback that runs before each wait. If the callback returns True, work is pending,
            and the selector polls without blocking.
    """
    return _extend(selector_class())(lock, turn)


@cache
def _extend(base: type[selectors.BaseSelector]) -> type[Selector]:
    return type("Selector", (Selector, base), {})
