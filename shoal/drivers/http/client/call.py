"""One request of a client to one server."""

from __future__ import annotations

import asyncio
from math import inf
from typing import Protocol

from shoal.drivers.http.wire.frames import Response


class Carrier(Protocol):
    """A stream, or a task that posts.

    Attributes:
        part_at: When a part of a long response last arrived, by `time.monotonic`.
    """

    part_at: float

    def cancel(self, call: HttpCall) -> None: ...


class PostTask:
    """The carrier of a call that is posted, or waits for a stream."""

    task: asyncio.Task[None]
    part_at = -inf

    def cancel(self, _: HttpCall) -> None:
        self.task.cancel()


class HttpCall:
    """A request. It needs no task of its own, and several calls can share a `waiter`.

    Attributes:
        outcome: The response or the error, once the call has ended. A `ConnectionRefusedError`
            means that the server has not received the request.
        wait: The seconds for which a server may hold a poll.
        waiter: A future that the end of the call completes.
        number: Its number on a stream.
    """

    __slots__ = ("carrier", "data", "kind", "name", "number", "outcome", "wait", "waiter")
    carrier: Carrier
    number: int

    def __init__(self, name: str, kind: str, data: bytes, wait: float) -> None:
        self.name, self.kind, self.data, self.wait = name, kind, data, wait
        self.outcome: Response | Exception | None = None
        self.waiter: asyncio.Future[None] | None = None

    def end(self, outcome: Response | Exception) -> None:
        self.outcome = outcome
        if self.waiter is not None:
            wake(self.waiter)

    def cancel(self) -> None:
        if self.outcome is None:
            self.carrier.cancel(self)


def wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
