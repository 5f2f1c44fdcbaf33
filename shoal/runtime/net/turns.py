"""Shares an event loop's time between clients, so that their reads do not delay heartbeats."""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from collections.abc import Callable, Hashable
from typing import Final, TypeVar
from weakref import WeakKeyDictionary

#: The seconds of each iteration of the event loop that jobs may use. The last job may exceed them.
TURN: Final = 0.02

T = TypeVar("T")


class Turns:
    """Runs jobs at once until they have used `TURN` seconds, and then in later iterations.

    The sources of waiting jobs, such as connections, take turns.

    Attributes:
        is_open: Whether a job may run now.
    """

    def __init__(self) -> None:
        self.is_open = True
        self._spent = 0.0
        self._is_scheduled = False
        self._queues: OrderedDict[Hashable, deque[Callable[[], object]]] = OrderedDict()

    def run(self, source: Hashable, job: Callable[[], object]) -> None:
        """Run `job` now or later."""
        if self.is_open:
            self._timed(job)
        else:
            self.run_later(source, job)

    def run_later(
        self, source: Hashable, job: Callable[[], object], *, first: bool = False
    ) -> None:
        """Run `job` after the waiting jobs of `source`, or `first`."""
        queue = self._queues.setdefault(source, deque())
        (queue.appendleft if first else queue.append)(job)
        self._schedule()

    async def call(self, source: Hashable, job: Callable[[], T]) -> T:
        """Run `job` now or later, and return its result."""
        if self.is_open:
            return self._timed(job)
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()

        def run() -> None:
            try:
                if not future.done():
                    future.set_result(job())
            except Exception as error:  # noqa: BLE001 - raised in the caller
                future.set_exception(error)

        self.run(source, run)
        return await future

    def charge(self, seconds: float) -> None:
        """Account for work that the caller has done while `is_open`."""
        self._spent += seconds
        if self._spent > TURN:
            self.is_open = False
            self._schedule()

    def _timed(self, job: Callable[[], T]) -> T:
        clock = asyncio.get_running_loop().time
        began, spent = clock(), self._spent
        try:
            return job()
        finally:
            self._spent = spent  # The job may have charged a part of its time.
            self.charge(clock() - began)

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._open)

    def _open(self) -> None:
        self._spent, self._is_scheduled, self.is_open = 0.0, False, True
        try:
            while self._queues and self.is_open:
                source, queue = self._queues.popitem(last=False)
                job = queue.popleft()
                if queue:
                    self._queues[source] = queue
                self._timed(job)
        finally:
            if self._queues:
                self._schedule()


_OF_LOOP: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, Turns]] = WeakKeyDictionary()


def loop_turns() -> Turns:
    """Return the `Turns` of the running event loop."""
    loop = asyncio.get_running_loop()
    return _OF_LOOP.get(loop) or _OF_LOOP.setdefault(loop, Turns())
