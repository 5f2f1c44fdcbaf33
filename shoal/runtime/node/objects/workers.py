"""A thread pool that runs each object's work in order. An idle object has no thread."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Hashable
from queue import Empty, SimpleQueue
from threading import Lock, Thread, current_thread
from typing import Final

from shoal.base.platforms import empty_context

#: Up to this many threads start at once. Each further one starts when work has waited `DELAY`
#: seconds, so that a slow method delays only its own object.
EAGER_THREADS: Final = 4
DELAY: Final = 0.01

#: Seconds after which an idle thread ends.
IDLE_TIMEOUT: Final = 5.0


class Workers:
    """Call the methods on the event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._lock = Lock()
        # A queue exists while its key is in `_ready` or its first item is running.
        self._queues: dict[Hashable, deque[Callable[[], object]]] = {}
        self._ready: SimpleQueue[tuple[Hashable, str] | None] = SimpleQueue()
        self._threads = self._started = 0
        self._spare = 0  # idle threads, minus the keys in `_ready`
        self._timer: asyncio.TimerHandle | None = None

    def submit(self, key: Hashable, name: str, work: Callable[[], object]) -> None:
        """Run `work`, which must not raise, after the earlier work with the same key."""
        with self._lock:
            if (queue := self._queues.get(key)) is not None:
                queue.append(work)
                return
            self._queues[key] = deque([work])
            self._spare -= 1
            self._ready.put((key, name))
            if self._spare < 0:
                self._grow(is_due=self._threads < EAGER_THREADS)

    def close(self) -> None:
        """Let the threads end, without waiting for them."""
        if self._timer is not None:
            self._timer.cancel()
        for _ in range(self._threads):
            self._ready.put(None)

    def _grow(self, *, is_due: bool) -> None:
        if is_due:
            Thread(target=self._run, name="shoal-objects", daemon=True, **empty_context()).start()
            self._threads += 1
            self._spare += 1
        if self._spare < 0 and self._timer is None:
            self._timer = self._loop.call_later(DELAY, self._check, self._started - self._spare)

    def _check(self, expected: int) -> None:
        self._timer = None
        with self._lock:
            self._grow(is_due=self._spare < 0 and self._started < expected)

    def _run(self) -> None:
        while True:
            try:
                if (item := self._ready.get(timeout=IDLE_TIMEOUT)) is None:
                    return
            except Empty:
                with self._lock:
                    if self._spare > 0:
                        self._spare -= 1
                        self._threads -= 1
                        return
            else:
                self._run_first(*item)
                del item  # the key may be a deleted object

    def _run_first(self, key: Hashable, name: str) -> None:
        with self._lock:
            self._started += 1
            queue = self._queues[key]
        if (thread := current_thread()).name != name:
            thread.name = name
        queue[0]()
        with self._lock:
            queue.popleft()
            if queue:
                self._ready.put((key, name))
            else:
                del self._queues[key]
                self._spare += 1
