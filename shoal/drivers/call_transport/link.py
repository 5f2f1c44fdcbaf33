"""Schedules the calls to one peer.

A call starts when the previous one has ended or is overdue. A heartbeat waits for the running call,
so bodies grow only while their size adds little to a call's duration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from inspect import isawaitable
from logging import DEBUG, INFO, WARNING
from math import inf
from typing import Final

from attrs import frozen

from shoal.drivers.call_transport.framing import Part, SendQueue, encode_body
from shoal.drivers.raft_driver.log_messages import ServerLog

#: Twice the default of `Config.inflight_size_max`.
_QUEUE_BYTES_MAX: Final = 32 << 20
#: The first and smallest limit of a body's size.
_BUDGET_MIN: Final = 4096

# These durations are in election timeouts.
_TARGET: Final = 0.25  # what a body's size may add to the round trip; it must exceed the jitter
_OVERDUE: Final = 0.3  # the wait for a call, beyond the round trip
_ROUND_TRIP_MAX: Final = 0.4
_BACKOFF_MIN: Final = 0.005
_BACKOFF_MAX: Final = 0.1
_TIMEOUT: Final = 5
_RECOVERY: Final = 10  # the time without failures after which a new one is logged

_NOT_ASYNC: Final = "`call` must be an async function: run a blocking client in `asyncio.to_thread`"


@frozen
class LinkSettings:
    call: Callable[[str, bytes], Awaitable[object]]
    size_max: int
    election_timeout: float
    log: ServerLog


class Link:
    """The queue and the calls of one peer.

    Attributes:
        calls: The running calls.
        called_at: When the last call started.
    """

    def __init__(self, name: str, settings: LinkSettings) -> None:
        self.calls: set[asyncio.Task[None]] = set()
        self.called_at = -inf
        self._name = name
        self._settings = settings
        self._unit = settings.election_timeout
        self._loop = asyncio.get_running_loop()
        self._queue = SendQueue(_QUEUE_BYTES_MAX)
        self._next: asyncio.Handle | None = None  # starts the next call
        self._budget = _BUDGET_MIN
        self._budget_used_at = -inf
        self._round_trip = 0.0
        self._overdue = 0  # calls since the last success
        self._failing_since = inf
        self._failed_at = inf  # finite from the warning until the recovery
        self._is_closed = False

    @property
    def is_delivering(self) -> bool:
        """Whether messages are on their way to a peer that is not known to be down."""
        return self._next is not None and not self._is_down()

    def send(self, message: bytes, *, is_urgent: bool) -> None:
        self._queue.add(message, is_urgent=is_urgent)
        if self._next is None:
            self._next = self._loop.call_soon(self._start)

    def close(self) -> None:
        self._is_closed = True
        if self._next is not None:
            self._next.cancel()
        for call in self.calls:
            call.cancel()

    def _is_down(self) -> bool:
        return self._loop.time() - self._failing_since > self._unit

    def _start(self) -> None:
        self._next = None
        if self._queue:
            parts = self._queue.take(min(self._budget, self._settings.size_max))
            wait = self._round_trip + min(_OVERDUE * (1 + self._overdue), 1) * self._unit
            self._next = self._loop.call_later(wait, self._on_overdue)
            self.called_at = self._loop.time()
            self.calls.add(call := self._loop.create_task(self._call(parts, self._next)))
            call.add_done_callback(self.calls.discard)

    def _on_overdue(self) -> None:
        self._overdue += 1
        self._budget = max(self._budget // 4, _BUDGET_MIN)
        self._start()

    async def _call(self, parts: list[Part], timer: asyncio.Handle) -> None:
        body = encode_body(parts)
        start = self._loop.time()
        failure = None
        try:
            async with asyncio.timeout(_TIMEOUT * self._unit):
                result: object = self._settings.call(self._name, body)
                if isawaitable(result):
                    await result
                else:  # It has sent the body, so a retry would only repeat it.
                    self._settings.log.recurring(_NOT_ASYNC, _NOT_ASYNC, start)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001
            failure = error  # gRPC raises `CancelledError` when its channel closes.
        if self._is_closed:
            return
        if failure is None:
            self._on_success(len(body), self._loop.time() - start)
        else:
            self._on_failure(parts, len(body), failure)
        if self._next in (timer, None):
            timer.cancel()
            if failure is None:
                self._next = self._loop.call_soon(self._start)
            else:
                pause = _BACKOFF_MIN * self._unit + self._loop.time() - self._failing_since
                pause = min(pause, _BACKOFF_MAX * self._unit)
                self._next = self._loop.call_later(pause, self._start)

    def _on_success(self, size: int, duration: float) -> None:
        self._overdue = 0
        self._failing_since = inf
        if self._loop.time() - self._failed_at > _RECOVERY * self._unit:
            self._failed_at = inf
            self._settings.log.write(INFO, f"calls to {self._name!r} succeed again")
        self._adjust_budget(size, duration)

    def _adjust_budget(self, size: int, duration: float) -> None:
        if 4 * size > self._budget:
            self._budget_used_at = self._loop.time()
        elif self._loop.time() - self._budget_used_at > self._unit:
            self._budget //= 2  # The link may have become slower.
        if size <= _BUDGET_MIN or duration < self._round_trip:
            self._round_trip = min(duration, _ROUND_TRIP_MAX * self._unit)
        load = (duration - self._round_trip) / (_TARGET * self._unit)
        kept = self._budget if load <= 1 else self._budget // 2
        self._budget = max(int(size / max(load, 0.5)), kept, _BUDGET_MIN)

    def _on_failure(self, parts: list[Part], size: int, error: BaseException) -> None:
        if self._failed_at == inf:
            # The `repr` of an HTTP error can include the credentials in its request.
            cause = f"{type(error).__name__}: {error}".removesuffix(": ")
            warning = f"a call to {self._name!r} with {size} bytes failed: {cause}"
            self._settings.log.write(WARNING, warning)
            self._settings.log.write(DEBUG, "the traceback of that call", error)
        self._failed_at = self._loop.time()
        self._failing_since = min(self._failing_since, self._failed_at)
        if size > _BUDGET_MIN:  # The size may be the cause.
            self._budget = max(min(self._budget, size // 2), _BUDGET_MIN)
        if self._is_down():
            self._queue = SendQueue(_QUEUE_BYTES_MAX)
        else:
            self._queue.put_back(parts)
