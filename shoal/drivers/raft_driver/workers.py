"""Threads that run blocking jobs in order, and return the results to an event loop.

An executor would cost two futures and one wake-up of the loop for each job.
"""

from __future__ import annotations

import queue
import time
from asyncio import AbstractEventLoop
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from threading import Thread
from typing import Any, TypeAlias

Callback: TypeAlias = Callable[[Any], object]


class Mailbox:
    """Carries callbacks from any thread to the loop. Those that arrive together share a wake-up.

    Attributes:
        letters: The callbacks with their arguments, which `collect` must remove.
        may_wait: Returns whether a callback needs no wake-up, because another letter will follow.
    """

    def __init__(self, loop: AbstractEventLoop, collect: Callable[[], None]) -> None:
        self._loop = loop
        self._collect = collect
        self._is_signalled = False
        self.letters: deque[tuple[Callback, Any]] = deque()
        self.may_wait: Callable[[Callback], bool] = lambda _: False

    def post(self, callback: Callback, argument: object) -> None:
        self.letters.append((callback, argument))
        if not (self._is_signalled or self.may_wait(callback)):
            self._is_signalled = True
            with suppress(RuntimeError):  # the loop has closed
                self._loop.call_soon_threadsafe(self._signalled)

    def _signalled(self) -> None:
        self._is_signalled = False  # first, so that a later letter signals again
        self._collect()


class Worker:
    """One thread. After a job has raised, it runs no other.

    Attributes:
        busy_since: When the running job began, or None.
    """

    def __init__(self, name: str, mailbox: Mailbox, on_error: Callback) -> None:
        self._post = mailbox.post
        self._on_error = on_error
        self._jobs: queue.SimpleQueue[tuple[Callable[[], Any], Callback | None]] = (
            queue.SimpleQueue()
        )
        self._is_stopped = False
        self.busy_since: float | None = None
        # A daemon, so that a hung disk cannot keep the process alive.
        self.thread = Thread(target=self._work, name=name, daemon=True)
        self.thread.start()

    def run(self, job: Callable[[], Any], then: Callback) -> None:
        """Queue `job`, and pass its result to `then` on the loop."""
        self._jobs.put((job, then))

    def stop(self, last: Callable[[], object]) -> None:
        """Drop the queued jobs. After the running one, call `last` and end the thread."""
        self._is_stopped = True
        self._jobs.put((last, None))

    def _work(self) -> None:
        while True:
            job, then = self._jobs.get()
            if then is None:
                job()
                return
            if not self._is_stopped:
                self.busy_since = time.monotonic()
                try:
                    self._post(then, job())
                except BaseException as error:  # noqa: BLE001  # The loop raises it.
                    self._is_stopped = True
                    self._post(self._on_error, error)
                self.busy_since = None
            del job, then  # They may hold a snapshot.
