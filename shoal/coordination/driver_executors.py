"""Detects work in the executors of this process, which continues if its task is cancelled.

Tasks do not show it all: a call may be unawaited, or its caller already cancelled. But each call
has a `concurrent.futures.Future`, which the garbage collector can list. So does a coroutine that
another thread has started, and which may hold a lock for that thread. AnyIO's pool, and therefore
Starlette's, uses no such futures, so its threads are listed too.
"""

from __future__ import annotations

import asyncio
import gc
import threading
from collections.abc import Collection
from concurrent.futures import Future
from typing import Any


class ExecutorMonitor:
    """Polls the executors. Let the event loop run between two polls.

    Args:
        marker: An instance that is older than all relevant work; see `find_futures`.
        holders: The tasks that are in the `async with` block of a hold.
    """

    def __init__(self, marker: object, holders: Collection[object] = ()) -> None:
        self._marker = marker
        self._holders = holders
        self.was_busy = False  # at the last poll
        self._busy: list[object] = []
        self._idle: set[object] = set()

    def is_busy(self) -> bool:
        """Return whether work may be running, or may have run since the last poll.

        A task that has not yet received the result of one call may be about to start the next.
        """
        if any(_is_working(each, self._holders) for each in self._busy):  # saves a scan of the heap
            return True
        threads = [each for each in find_threads() if each.name == "AnyIO worker thread"]
        found = find_futures(self._marker) + threads
        is_unchanged = self._idle.issuperset(found)
        self._busy = [each for each in found if _is_working(each, self._holders)]
        self._idle = set[object](found).difference(self._busy)
        self.was_busy = bool(self._busy) or not is_unchanged
        return self.was_busy


def find_futures(marker: object) -> list[Future[Any]]:
    """Scan the heap for futures, and find at least those that are younger than `marker`.

    `shoal.testing` replaces this, because its processes share one heap.
    """
    classes: list[type] = [Future]
    for each in classes:
        classes += each.__subclasses__()
    found = gc.get_referrers(type(marker), *classes)
    if not any(each is marker for each in found):  # `gc.freeze` has hidden it
        gc.unfreeze()
        found = gc.get_referrers(*classes)
        gc.freeze()
    return [each for each in found if type(each) in classes]


def find_threads() -> list[threading.Thread]:
    """`shoal.testing` replaces this too."""
    return threading.enumerate()


def _is_working(work: Any, holders: Collection[object]) -> bool:
    """Inspect a future or a thread of AnyIO. If a private field is missing, return True."""
    try:
        if isinstance(work, threading.Thread):
            return work.is_alive() and bool(work.queue.unfinished_tasks)  # type: ignore[attr-defined]
        if work.running():
            return True
        if work.done():
            return False
        # The future of `run_coroutine_threadsafe` is never `running`, and a callback refers to its
        # task. The calling thread can work under that task's hold, unless it blocks in `result`.
        tasks = [
            cell.cell_contents
            for callback in work._done_callbacks  # noqa: SLF001
            if getattr(callback, "__module__", None) == "asyncio.futures"
            for cell in callback.__closure__
            if isinstance(cell.cell_contents, asyncio.Task)
        ]
        return not work._condition._waiters and all(it in holders for it in tasks)  # noqa: SLF001
    except (AttributeError, TypeError):
        return True
