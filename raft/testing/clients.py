"""Clients of a simulated cluster: `async` functions that make several calls in virtual time.

There is no event loop: the simulator steps each coroutine.

The packages `memberlist` and `raft` each have an identical copy of this file.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Generator
from contextlib import suppress
from math import inf
from typing import Any, NamedTuple

#: The least and the greatest time, in seconds, between two checks for a response.
_POLL = (0.001, 0.25)


class CallFailed(Exception):
    """A call ended without a result.

    Attributes:
        reason: A description of the failure.
        indeterminate: Whether the call may have taken effect, or may still take effect.
        cause: The event, such as a `RequestFailed`, or the exception that reported the failure.
            None if the node was not running.
    """

    def __init__(self, reason: str, *, indeterminate: bool, cause: Any = None) -> None:
        super().__init__(reason)
        self.reason, self.indeterminate, self.cause = reason, indeterminate, cause

    def __reduce__(self) -> tuple[object, ...]:
        # `__init__` does not accept `args`, so a copy must skip it.
        return Exception.__new__, (type(self), *self.args), self.__dict__


def _same(value: Any) -> Any:
    return value


class Codec(NamedTuple):
    """Converts a client's arguments for the node, and the node's response for the client."""

    encode: Callable[[Any], Any] = _same
    decode: Callable[[Any], Any] = _same


class _Request:
    """What a client awaits: a call, or without a method, the end of a sleep."""

    def __init__(self, method: str | None, args: tuple[Any, ...], codec: Codec) -> None:
        self.method, self.args, self.codec = method, args, codec
        self.is_awaited = False

    def __await__(self) -> Generator[_Request, Any, Any]:
        self.is_awaited = True
        return (yield self)


class Client:
    """The first argument of a client function.

    The client runs in the process of one node: it pauses and crashes with that node.

    Attributes:
        name: The node's name.
    """

    def __init__(self, name: str, cluster: Any) -> None:
        self.name = name
        self._cluster = cluster
        self._last: _Request | None = None

    @property
    def now(self) -> float:
        """The time on the node's clock, in seconds."""
        return float(self._cluster.clock(self.name))

    def call(
        self,
        method: str,
        *args: Any,
        encode: Callable[[Any], Any] = _same,
        decode: Callable[[Any], Any] = _same,
    ) -> Awaitable[Any]:
        """Call an input method of the node with `args` and `now`, and await the response.

        `encode` is applied to each argument, and `decode` to the response. The timeline shows the
        values that the client passed and received.

        Raises:
            CallFailed: The request failed, or the node refused it.
        """
        return self._request(method, args, Codec(encode, decode))

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Wait for `seconds` of virtual time."""
        if not 0 <= seconds < inf:
            raise ValueError(f"seconds must be finite and not negative, not {seconds}")
        return self._request(None, (seconds,), Codec())

    def _request(self, method: str | None, args: tuple[Any, ...], codec: Codec) -> _Request:
        self._check_awaited()
        self._last = _Request(method, args, codec)
        return self._last

    def _check_awaited(self) -> None:
        if self._last is not None and not self._last.is_awaited:
            raise TypeError(
                "`client.call` or `client.sleep` was not awaited: a client awaits one at a time,"
                " without asyncio"
            )


class Task:
    """Runs the client of a `StartClient` step.

    Args:
        cluster: The cluster.
        outcome: The step's `Asked`, which receives the client's result.
        call: Given a node, a method, arguments and a codec, makes a call and returns its `Asked`.
        log: Adds a line to the timeline.
        hear: Records the responses that have arrived.
    """

    def __init__(
        self,
        cluster: Any,
        outcome: Any,
        call: Callable[[str, str, tuple[Any, ...], Codec], Any],
        log: Callable[[str], None],
        hear: Callable[[], None],
    ) -> None:
        step = self._step = outcome.client
        self._cluster, self._outcome, self._call, self._hear = cluster, outcome, call, hear
        self._log = log
        self._process = cluster.machines[step.name]
        self._calls: list[Any] = []
        self._paused: _Request | None = None
        self.is_over = False
        self._client = Client(step.name, cluster)
        coroutine = step.function(self._client, *step.args)
        if not isinstance(coroutine, Coroutine):
            raise TypeError(f"the client {step.method} must be an `async def` function")
        self._coroutine: Coroutine[Any, Any, Any] = coroutine

    @property
    def has_crashed(self) -> bool:
        return self._cluster.machines.get(self._step.name) is not self._process

    def advance(self, value: Any = None, failure: CallFailed | None = None) -> None:
        """Run the client until it awaits or returns."""
        try:
            request = self._coroutine.throw(failure) if failure else self._coroutine.send(value)
        except StopIteration as stop:
            self._client._check_awaited()  # noqa: SLF001
            self.is_over = True
            self._outcome.returned, self._outcome.answer = self._cluster.now, stop.value
        except CallFailed as error:
            is_unknown = error.indeterminate or any(
                each.returned is not None or each.indeterminate for each in self._calls
            )
            self.stop(CallFailed(error.reason, indeterminate=is_unknown, cause=error.cause))
        else:
            self._perform(request)

    def _perform(self, request: object) -> None:
        step = self._step
        if not isinstance(request, _Request):
            raise TypeError(f"{step.method} may await only `client.call` and `client.sleep`")
        if request.method is None:
            self._later(max(request.args[0], _POLL[0]), self.advance)
        elif step.pause and len(self._calls) == step.pause_after:
            self._paused = request
            self._log(f"{step.name}: client {step.method} pauses for {step.pause} s")
            self._later(step.pause, self._resume)
        else:
            self._send(request)

    def end_pause(self) -> None:
        self._later(0.0, self._resume)

    def _resume(self) -> None:
        request, self._paused = self._paused, None
        if request is not None:
            self._send(request)

    def _send(self, request: _Request) -> None:
        assert request.method is not None
        self._calls.append(self._call(self._step.name, request.method, request.args, request.codec))
        self._later(_POLL[0], self._poll)

    def _poll(self) -> None:
        self._hear()
        asked = self._calls[-1]
        if asked.returned is None and asked.failure is None:
            waited = self._cluster.now - asked.called
            self._later(min(max(waited / 4, _POLL[0]), _POLL[1]), self._poll)
        else:
            self.advance(asked.answer, asked.failure)

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        self._cluster.at(self._cluster.now + seconds, self._wake, self._step.name, action)

    def _wake(self, name: str, action: Callable[[], None], _: None) -> None:
        if self.is_over or self.has_crashed:
            return
        if not self._cluster.held(name, self._wake, name, action, None, lossy=False):
            action()

    def stop(self, failure: CallFailed | None = None) -> None:
        """End the client. Its `finally` clauses run, but their calls are not made."""
        self.is_over, self._outcome.failure = True, failure
        for _ in range(10):  # Each `await` in a `finally` clause interrupts `close`.
            with suppress(RuntimeError):
                self._coroutine.close()
