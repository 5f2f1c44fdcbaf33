"""Lets the driver's threads take the GIL from an event loop that never waits.

Such a loop releases the GIL in every turn, and retakes it before a waiting thread wakes. Each
release also restarts that thread's switch interval, so the thread never forces a switch.
"""

from __future__ import annotations

import time
from asyncio import AbstractEventLoop
from collections.abc import Callable
from contextlib import suppress
from typing import Final

#: Seconds between two checks of a busy loop (Python's switch interval), and of an idle one.
_BUSY_INTERVAL, _IDLE_INTERVAL = 0.005, 0.1
#: Seconds of CPU time in one turn from which a waking thread rarely finds the GIL free.
_BUSY_TURN: Final = 0.0001
#: Seconds for which a busy loop sleeps: enough for a thread to wake on an idle core.
_PAUSE: Final = 0.0002


class GilSharing:
    """Pauses a busy loop briefly while a thread has work, once a job has outlasted an interval.

    The pauses end when the loop is no longer busy. A loop whose threads keep up never pauses.
    Every method but `watch` runs on the loop.

    Attributes:
        threads: For each thread, a function that returns its current job's number, or None.
    """

    def __init__(self, loop: AbstractEventLoop) -> None:
        self._loop = loop
        self.threads: list[Callable[[], int | None]] = []
        self._jobs: set[tuple[int, int | None]] = set()  # at the last check, by thread
        self._interval = _IDLE_INTERVAL
        self._is_watching = False  # whether a check is scheduled; any thread sets it

    def watch(self) -> None:
        """On any thread, report that a thread was given work."""
        if not self._is_watching:
            self._is_watching = True
            with suppress(RuntimeError):  # the loop has closed
                self._loop.call_soon_threadsafe(self._loop.call_later, self._interval, self._check)

    def _check(self) -> None:
        self._is_watching = False  # first, so that work that arrives now is not missed
        numbers = enumerate(current_job() for current_job in self.threads)
        before, self._jobs = self._jobs, {each for each in numbers if each[1] is not None}
        if not self._jobs:
            return
        self._is_watching = True
        if self._interval == _BUSY_INTERVAL or self._jobs & before:
            self._loop.call_soon(self._after_turn, time.thread_time())
        else:
            self._loop.call_later(self._interval, self._check)

    def _after_turn(self, start: float) -> None:
        is_busy = time.thread_time() - start > _BUSY_TURN
        if is_busy:
            time.sleep(_PAUSE)
        self._interval = _BUSY_INTERVAL if is_busy else _IDLE_INTERVAL
        self._loop.call_later(self._interval, self._check)
