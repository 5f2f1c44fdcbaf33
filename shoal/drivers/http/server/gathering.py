"""Lets the calls of many streams share one piece of work, so that none needs a task of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from math import inf
from typing import Any, TypeAlias

from shoal.drivers.http.server.served_call import StreamCall

#: Answers the calls of a group.
Work: TypeAlias = Callable[["Group"], Coroutine[Any, Any, None]]


class Group:
    """Calls, and the task that answers them. The task is cancelled if all have left."""

    def __init__(self) -> None:
        self.calls: dict[StreamCall, None] = {}  # in the order of their arrival
        self.task: asyncio.Task[None] | None = None

    def add(self, call: StreamCall) -> None:
        # A long wait must not keep the padding of a request.
        call.runner, call.data, self.calls[call] = self, b"", None

    def remove(self, call: StreamCall) -> None:
        """Forget a call that its client has cancelled."""
        del self.calls[call]
        if not self.calls and self.task is not None:
            self.task.cancel()

    def take(self, call: StreamCall) -> bool:
        """Return whether the call still waits. If so, the caller must answer it or pass it on."""
        return self.calls.pop(call, True) is None

    def respond(self, calls: Iterable[StreamCall], status: int, body: bytes) -> None:
        """Answer those of `calls` that still wait."""
        for call in calls:
            if self.take(call):
                call.stream.respond(call, status, body)


class Gatherer:
    """Collects calls into groups. A group's work begins after all of its calls have arrived.

    Args:
        read_request: Returns a call's request, and the most seconds by which its group may begin
            after the last one. A lone call thus never waits. It raises `ValueError` or `TypeError`.
    """

    def __init__(self, read_request: Callable[[bytes], tuple[object, float]], work: Work) -> None:
        self._read_request, self._work = read_request, work
        self._loop, self._next = asyncio.get_running_loop(), Group()
        self._began, self._due = -inf, inf  # the last group, and the next
        self._timer: asyncio.Handle | None = None

    def add(self, call: StreamCall) -> None:
        call.request, interval = self._read_request(call.data)
        self._next.add(call)
        if (due := self._began + interval) < self._due:
            if self._timer is not None:
                self._timer.cancel()
            pause = max(0.0, due - self._loop.time())
            self._timer, self._due = self._loop.call_later(pause, self._begin), due

    def _begin(self) -> None:
        group, self._next = self._next, Group()
        self._began, self._due, self._timer = self._loop.time(), inf, None
        if group.calls:
            group.task = self._loop.create_task(self._work(group))


async def run_all(parts: Iterable[Awaitable[None]]) -> None:
    """Run the parts of a group's work together. Raise the first error once all have ended."""
    for outcome in await asyncio.gather(*parts, return_exceptions=True):
        if outcome is not None:
            raise outcome
