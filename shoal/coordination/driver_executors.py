"""Detects work in the executors of this process, which continues if its task is cancelled.

Tasks do not show it all: a call may be unawaited, or its caller already cancelled. But each call
has a `concurrent.futures.Future`, which the garbage collector can list. So does a coroutine that
another thread has started, and which may hold a lock for that thread. AnyIO's pool, and therefore
Starlette's, uses no such futures, so its threads are listed too.
"""

from __future__ import annotations

import gc
import threading
from concurrent.futures import Future
from typing import Any


class ExecutorMonitor:
    """Polls the executors. Let the event loop run between two polls."""

    def __init__(self) -> None:
        self.was_busy = False  # at the last poll
        self._busy: list[object] = []
        self._idle: set[object] = set()

    def is_busy(self) -> bool:
        """Return whether work may be running, or may have run since the last poll.

        A task that has not yet received the result of one call may be about to start the next.
        """
        if any(map(_is_working, self._busy)):  # saves a scan of the heap
            return True
        found = find_futures() + [it for it in find_threads() if it.name == "AnyIO worker thread"]
        is_unchanged = self._idle.issuperset(found)
        self._busy = [each for each in found if _is_working(each)]
        self._idle = set[object](found).difference(self._busy)
        self.was_busy = bool(self._busy) or not is_unchanged
        return self.was_busy


def find_futures() -> list[Future[Any]]:
    """Scan the heap. `shoal.testing` replaces this, because its processes share one."""
    classes: list[type] = [Future]
    for each in classes:
        classes += each.__subclasses__()
    return [each for each in gc.get_referrers(*classes) if type(each) in classes]


def find_threads() -> list[threading.Thread]:
    """`shoal.testing` replaces this too."""
    return threading.enumerate()


def _is_working(work: Any) -> bool:
    """Inspect a future or a thread of AnyIO. If a private field is missing, return True."""
    try:
        if isinstance(work, threading.Thread):
            return work.is_alive() and bool(work.queue.unfinished_tasks)  # type: ignore[attr-defined]
        # The future of `run_coroutine_threadsafe` is never `running`. Its thread does no work
        # while it is blocked in `result`, for example for the stop itself.
        return bool(work.running() or not (work.done() or work._condition._waiters))  # noqa: SLF001
    except AttributeError:
        return True
