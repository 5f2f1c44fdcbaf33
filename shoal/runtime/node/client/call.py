"""`Call` performs the attempts of one `Request`, with callbacks instead of an asyncio task."""

from __future__ import annotations

import asyncio
from math import inf
from typing import Any, Protocol, TypeVar

from shoal.base.engine.deadlines import DeadlineClock, Timer
from shoal.errors import ShoalError
from shoal.runtime.node.client.backoff import Backoff
from shoal.runtime.node.client.connection import Channel
from shoal.runtime.node.client.leader import LeaderTracker
from shoal.runtime.node.client.pending import Decode, PendingRequest
from shoal.runtime.node.client.request import Outcome, Request
from shoal.runtime.node.wire.responses import Answer

T = TypeVar("T")


class Client(Protocol):
    """What a `Call` needs of its `StoreClient`, which documents these names."""

    backoff: Backoff
    clock: DeadlineClock
    tracker: LeaderTracker

    def route(self, request: Request, last: str) -> tuple[str, Channel | None]: ...
    def await_session(self, call: Call[T]) -> None: ...
    def retry_delay(self, call: Call[T], response: Answer | ConnectionError | None) -> float: ...
    def explain(self, call: Call[T]) -> str: ...
    def forget(self, call: Call[T]) -> None: ...


class Carrier(Protocol):
    """What a `Call` needs of its `Batch`."""

    problem: str
    server: str

    def withdraw(self, write: Call[Any]) -> bool: ...


class Call(PendingRequest[T]):
    """A request in progress. It ends with a final response, its deadline or `cancel`.

    Attributes:
        request: Decides what each response means.
        server: The server of the latest attempt, or "".
        began: The time of the latest attempt.
        failing_since: The time of the first attempt that failed; infinity if none has.
        problem: Why the latest attempt failed, or "".
        batch: The call that makes this write's attempts, or None.
    """

    __slots__ = (
        "_channel",
        "_client",
        "_number",
        "_pause",
        "_timer",
        "batch",
        "began",
        "failing_since",
        "problem",
        "request",
        "server",
    )

    def __init__(self, client: Client, request: Request, decode: Decode[T], now: float) -> None:
        super().__init__(decode)
        self.request = request
        self.server = self.problem = ""
        self.began, self.failing_since = now, inf
        self.batch: Carrier | None = None
        self._client = client
        self._channel: Channel | None = None  # set while an attempt is in progress
        self._number = 0
        self._pause: asyncio.Handle | None = None
        self._timer = Timer(request.deadline, self._expire)
        client.clock.begin(self._timer)

    def attempt(self) -> None:
        """Send the request once, or wait for a session."""
        request, client = self.request, self._client
        try:
            if not request.prepare():
                client.await_session(self)
                return
            self.server, channel = client.route(request, self.server)
            if channel is None:
                self._retry(None)
            else:
                self._number = channel.submit(request.kind, request.data, self._on_response)
                self._channel = channel
        except Exception as error:  # noqa: BLE001 - the caller of the request receives it
            self.abort(error)

    def recall(self) -> bool:
        """Replace an attempt that is still unsent; return whether any attempt may be executed."""
        if self._channel is not None and not self._channel.is_sent(self._number):
            self._channel.cancel(self._number)
            self._channel, self._pause = None, asyncio.get_running_loop().call_soon(self._resume)
        return self._channel is not None or self.request.may_have_run

    def finish(self, outcome: Outcome) -> None:
        """End the call with its final response."""
        self._stop()
        self.settle(outcome)

    def fail(self, why: str) -> None:
        """End the call without a final response; `why` is part of the error message."""
        if not self._is_done:
            self.settle(self.request.give_up(why, is_in_flight=self._stop()))

    def abort(self, error: BaseException) -> None:
        """End the call with the error that prevented its next attempt."""
        if self._is_done:
            return
        self._stop()
        if isinstance(error, ShoalError):
            self.settle(error)
        else:
            self.end(None, error)

    def cancel(self) -> bool:
        """Cancel the call; return whether it was still pending. A write may still be applied."""
        if self._is_done:
            return False
        self._stop()
        return super().cancel()

    def _on_response(self, response: Answer | ConnectionError) -> None:
        if self._is_done:
            return
        self._channel = None
        outcome = self.request.handle(response)
        tracker = self._client.tracker
        if outcome is None or self.server != tracker.leader:
            tracker.observe(self.request.kind, self.server, response, self.began)
        if outcome is None:
            self._retry(response)
        else:
            if self.problem:
                self._client.backoff.reset()
            self.finish(outcome)

    def _retry(self, response: Answer | ConnectionError | None) -> None:
        self.failing_since = min(self.failing_since, self.began)
        delay = self._client.retry_delay(self, response)
        self._pause = asyncio.get_running_loop().call_later(delay, self._resume)

    def _resume(self) -> None:
        self._pause, self.began = None, self._client.clock.time()
        self.attempt()

    def _expire(self) -> None:
        if not self._is_done:
            self.fail(self._client.explain(self))

    def _stop(self) -> bool:
        """Free everything that the call holds; return whether an attempt was in flight."""
        channel, self._channel = self._channel, None
        was_sent = channel is not None and channel.cancel(self._number)
        if self.batch is not None:
            was_sent, self.batch = self.batch.withdraw(self), None
        if self._pause is not None:
            self._pause.cancel()
        self._client.clock.forget(self._timer)
        del self._timer  # a reference cycle
        self.request.release()
        self._client.forget(self)
        return was_sent
