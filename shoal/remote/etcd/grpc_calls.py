"""Unary calls of `grpcio` with less overhead than its public wrappers.

The wrappers create several objects for each call, and `grpc.aio` also creates a task. This overhead
is 15 to 25 % of the CPU time of a small request, so `BlockingCaller` and `AsyncCaller` directly use
the Cython channel object inside `grpcio`. The Cython channel's interface is private. Both classes
therefore check the interface once, and fall back to the public API if the interface has changed.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import cache
from math import inf
from typing import Any, Final

import grpc

from shoal.remote.etcd.transport import Metadata, RpcError

CHANNEL_CLOSED: Final = "the channel is closed"
_TIMED_OUT: Final = "Deadline Exceeded"
_NO_MESSAGE: Final = "the response has no message"

#: The prefixes of gRPC's error messages for a call that never had a connection.
_UNSENT: Final = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")

_CODES: Final = {code.value[0]: code.name for code in grpc.StatusCode}


def convert_error(error: Any) -> RpcError:
    """Return the `RpcError` for a `grpc.RpcError`."""
    return _make_error(error.code().name, error.details())


def _make_error(code: str, details: str | None) -> RpcError:
    text = details or code
    if code == "UNAVAILABLE" and text.startswith(_UNSENT):
        return RpcError(code, text.rpartition("last error: ")[2], is_sent=False)
    return RpcError(code, text)


def _call_options(channel: Any) -> tuple[int | None, ...] | None:
    """Return the arguments to pass after the deadline to grpcio's private `_channel.call`.

    The number of arguments depends on the installed version of `grpcio`.

    Return None if the channel's interface is not recognised.
    """
    for options in ((None, None), (None, None, 0)):  # credentials, wait_for_ready, method handle
        with suppress(AttributeError, TypeError):
            call = channel._channel.call(b"/", None, *options)  # noqa: SLF001 - is never sent
            call.cancel(CHANNEL_CLOSED)
            if all(hasattr(call, name) for name in ("unary_unary", "status", "is_ok")):
                return options
    return None


def _run_batch(
    channel: Any, path: str, request: bytes, metadata: Metadata, timeout: float
) -> bytes:
    """Make a blocking unary call through grpcio's private Cython API; return the response."""
    core = grpc._cython.cygrpc  # noqa: SLF001
    message, status = core.ReceiveMessageOperation(0), core.ReceiveStatusOnClientOperation(0)
    operations = (
        core.SendInitialMetadataOperation(metadata, 0),
        core.SendMessageOperation(request, 0),
        core.SendCloseFromClientOperation(0),
        core.ReceiveInitialMetadataOperation(0),
        message,
        status,
    )
    flags, deadline = core.PropagationConstants.GRPC_PROPAGATE_DEFAULTS, time.time() + timeout
    channel._channel.segregated_call(  # noqa: SLF001
        flags, path.encode(), None, deadline, metadata, None, ((operations, None),), None
    ).next_event()
    if code := status.code():
        raise _make_error(_CODES.get(code, "UNKNOWN"), status.details())
    response: bytes | None = message.message()
    if response is None:
        raise RpcError("INTERNAL", _NO_MESSAGE)
    return response


@cache
def _can_run_batch() -> bool:
    """Return whether `_run_batch` works with the installed `grpcio`.

    The check makes a call on a closed channel, which must raise `ValueError`.
    """
    channel = grpc.insecure_channel("localhost")
    channel.close()
    with suppress(AttributeError, TypeError):
        try:
            _run_batch(channel, "/", b"", (), 1.0)
        except ValueError:
            return True
    return False


class BlockingCaller:
    """Makes unary gRPC calls that block the calling thread."""

    def __init__(self, channel: Any) -> None:
        self._channel = channel
        self._is_direct = _can_run_batch()

    async def call(self, path: str, request: bytes, metadata: Metadata, timeout: float) -> bytes:
        """Call a method, blocking the thread until the response arrives; see `Channel.call`."""
        try:
            if self._is_direct:
                return _run_batch(self._channel, path, request, metadata, timeout)
            response: bytes = self._channel.unary_unary(path)(request, timeout, metadata)
        except grpc.RpcError as error:
            raise convert_error(error) from None
        except ValueError as error:
            raise RpcError("CANCELLED", CHANNEL_CLOSED) from error
        return response


class AsyncCaller:
    """Makes calls on a channel of `grpc.aio`, on the running event loop.

    One local timer enforces the timeouts of all calls, unless the class has fallen back to the
    public API. The timer is cheaper than a gRPC deadline, which would add a header to each call,
    and a timer on both the client and the server. When a call times out, this class cancels the
    call, and gRPC notifies the server of the cancellation.
    """

    def __init__(self, channel: Any) -> None:
        self.loop = asyncio.get_running_loop()
        self._channel = channel
        self._options = _call_options(channel)
        self._calls: dict[Any, float] = {}  # the deadlines of the calls that have not timed out
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._closing: asyncio.Task[None] | None = None

    async def call(self, path: str, request: bytes, metadata: Metadata, timeout: float) -> bytes:
        """Call a method; see `Channel.call`."""
        if self._options is None:
            return await self._call_public(path, request, metadata, timeout)
        if self._calls:  # concurrent calls that start together need a tenth less CPU time
            await asyncio.sleep(0)
            if self._closing is not None:
                raise RpcError("CANCELLED", CHANNEL_CLOSED, is_sent=False)
        core = self._channel._channel  # noqa: SLF001
        call = core.call(path.encode(), None, *self._options)
        self._calls[call] = deadline = self.loop.time() + timeout
        if deadline < self._timer_at:
            self._set_timer(deadline)
        try:
            response: bytes | None = await call.unary_unary(request, metadata)
        except asyncio.CancelledError:
            call.cancel("the caller was cancelled")
            raise
        finally:
            has_timed_out = self._calls.pop(call, None) is None
        if response is not None:
            return response
        if has_timed_out:
            raise RpcError("DEADLINE_EXCEEDED", _TIMED_OUT)
        if call.is_ok():
            raise RpcError("INTERNAL", _NO_MESSAGE)
        status = await call.status()
        raise _make_error(_CODES.get(status.code(), "UNKNOWN"), status.details())

    def _set_timer(self, when: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None if when == inf else self.loop.call_at(when, self._expire)
        self._timer_at = when

    def _expire(self) -> None:
        """Cancel the calls that have timed out.

        If a call's response has already arrived, the call still returns that response.
        """
        now = max(self._timer_at, self.loop.time())
        for call, deadline in tuple(self._calls.items()):
            if deadline <= now:
                del self._calls[call]
                call.cancel(_TIMED_OUT)
        self._set_timer(min(self._calls.values(), default=inf))

    async def _call_public(
        self, path: str, request: bytes, metadata: Metadata, timeout: float
    ) -> bytes:
        method = self._channel.unary_unary(path)
        try:
            response: bytes = await method(request, timeout=timeout, metadata=metadata)
        except grpc.RpcError as error:
            raise convert_error(error) from None
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if self._closing is None or task is None or task.cancelling():
                raise
            raise RpcError("CANCELLED", CHANNEL_CLOSED) from None
        return response

    def close(self) -> None:
        """Close the channel; calls in flight fail."""
        self._set_timer(inf)
        for call in self._calls:
            call.cancel(CHANNEL_CLOSED)
        self._closing = self.loop.create_task(self._channel.close())
