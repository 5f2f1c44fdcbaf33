"""One thread that calls functions in order, for a server's disk, which may be slow."""

from __future__ import annotations

from collections.abc import Callable
from queue import SimpleQueue
from threading import Thread
from typing import Any, TypeVar

_T = TypeVar("_T")


class Worker:
    """A thread with a queue. An executor would cost a future and a second wake-up per write."""

    def __init__(self, name: str) -> None:
        self._work: SimpleQueue[tuple[Callable[[Any], None], Any] | None] = SimpleQueue()
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, function: Callable[[_T], None], argument: _T) -> None:
        """Have `function(argument)` called on the thread; it must not raise."""
        self._work.put((function, argument))

    def end(self) -> None:
        """Have the thread end after all calls so far."""
        self._work.put(None)

    def join(self) -> None:
        """Wait until the thread has ended."""
        self._thread.join()

    def _run(self) -> None:
        while (item := self._work.get()) is not None:
            function, argument = item
            function(argument)
