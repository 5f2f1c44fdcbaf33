"""Makes unary gRPC calls with less overhead than the public wrappers of `grpcio`.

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
STREAM_ENDED: Final = "the server has closed the stream"
_TIMED_OUT: Final = "Deadline Exceeded"
_NO_MESSAGE: Final = "the response has no message"

#: The prefixes of gRPC's error messages for a call that never had a connection.
_UNSENT: Final = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")

_CODES: Final = {code.value[0]: code.name for code in grpc.StatusCode}


def convert_error(error: Any) -> RpcError:
    return _make_error(error.code().name, error.details())


def _make_error(code: str, details: str | None) -> RpcError:
    text = details or code
    if code == "UNAVAILABLE" and text.startswith(_UNSENT):
        return RpcError(code, text.rpartition("last error: ")[2], is_sent=False)
    return RpcError(code, text)


def make_operations(request: bytes, metadata: Metadata) -> tuple[Any, ...]:
    """Return the low-level gRPC operations for one unary call.

    The operations send `metadata` and `request`, and then receive the response and the status.
    """
    core = grpc._cython.cygrpc  # noqa: SLF001
    return (
        core.SendInitialMetadataOperation(metadata, 0),
        core.SendMessageOperation(request, 0),
        core.SendCloseFromClientOperation(0),
        core.ReceiveInitialMetadataOperation(0),
        core.ReceiveMessageOperation(0),
        core.ReceiveStatusOnClientOperation(0),
    )


def status_error(status: Any) -> RpcError | None:
    """Convert the final status of a gRPC call to an `RpcError`; return None on success.

    `status` is a completed `ReceiveStatusOnClientOperation`.
    """
    code = status.code()
    return _make_error(_CODES.get(code, "UNKNOWN"), status.details()) if code else None


def read_response(operations: tuple[Any, ...]) -> bytes:
    """Return the response message of a completed gRPC call, or raise `RpcError`.

    `operations` is the call's batch of gRPC core operations. The last two operations receive the
    message and the status.
    """
    message, status = operations[-2:]
    if error := status_error(status):
        raise error
    response: bytes | None = message.message()
    if response is None:
        raise RpcError("INTERNAL", _NO_MESSAGE)
    return response


def _call_options(channel: Any) -> tuple[int | None, ...] | None:
    """Return the trailing positional arguments to pass to grpcio's private `_channel.call`.

    In that function's signature, these arguments come after the `deadline` parameter. The number of
    arguments depends on the installed version of `grpcio`, so this function tries each known
    signature. Return None if no signature works, or if grpcio's private function `execute_batch`
    does not have the expected interface.
    """
    for options in ((None, None), (None, None, 0)):  # credentials, wait_for_ready, method handle
        with suppress(AttributeError, TypeError):
            call = channel._channel.call(b"/", None, *options)  # noqa: SLF001 - is never sent
            call.cancel(CHANNEL_CLOSED)
            operations = make_operations(b"", ())
            grpc._cython.cygrpc.execute_batch(call, operations, None).close()  # noqa: SLF001
            with suppress(RpcError):
                read_response(operations)
            return options
    return None


def _run_batch(
    channel: Any, path: str, request: bytes, metadata: Metadata, timeout: float
) -> bytes:
    """Make a blocking unary call through grpcio's private Cython API; return the response."""
    flags = grpc._cython.cygrpc.PropagationConstants.GRPC_PROPAGATE_DEFAULTS  # noqa: SLF001
    operations, deadline = make_operations(request, metadata), time.time() + timeout
    channel._channel.segregated_call(  # noqa: SLF001
        flags, path.encode(), None, deadline, metadata, None, ((operations, None),), None
    ).next_event()
    return read_response(operations)


@cache
def _can_run_batch() -> bool:
    """Return whether `_run_batch` works with the installed `grpcio`.

    The check calls `_run_batch` on a closed channel. With a compatible `grpcio`, that call raises
    `ValueError`.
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


class _Call:
    """A gRPC call that `AsyncCaller` has queued or sent, and that has not returned yet.

    Attributes:
        deadline: The event loop time at which the call times out. The deadline is infinite while
            the call is queued, and after the call has timed out.
        handle: The call object of `grpcio`, or None while the call is queued.
        batch: The `grpcio` coroutine that executes the call's low-level gRPC operations, such as
            sending the request and receiving the response.
        done: The future that the caller waits for. A call that was never queued has no such future.
        waiter: The future that `batch` is waiting for. None if the call was never queued.
    """

    deadline = inf
    has_timed_out = False
    handle: Any = None
    batch: Any
    done: asyncio.Future[None]
    waiter: asyncio.Future[None] | None = None

    def __init__(self, path: str, operations: tuple[Any, ...], timeout: float) -> None:
        self.path = path
        self.operations = operations
        self.timeout = timeout

    def step(self, _: object = None) -> None:
        """Run `self.batch`, a `grpcio` coroutine, until the coroutine suspends or finishes.

        This method does the work of an `asyncio.Task`, but uses less CPU time.
        """
        if self.done.done():  # the caller was cancelled, or the call has failed to start
            return
        try:
            self.waiter = waiter = self.batch.send(None)
        except StopIteration:
            self.done.set_result(None)
        except Exception as error:  # noqa: BLE001 - is raised in the caller
            self.done.set_exception(error)
        else:
            waiter.add_done_callback(self.step)


class AsyncCaller:
    """Makes calls on a channel of `grpc.aio`, on the running event loop.

    A call starts immediately if no other call is in flight. Otherwise the call is queued, and one
    callback sends the queued requests consecutively in the next event loop iteration. Each request
    is still a separate gRPC call. Sending a request wakes other threads, which often preempt this
    thread. Sending the requests in quick succession reduces these thread switches, and saves CPU
    time on both the client and the server.

    This class uses a private API of `grpcio`. If the installed version does not have the expected
    private API, the class uses the public API instead. With the private API, one local timer
    enforces the timeouts of all calls. This timer is cheaper than gRPC deadlines: with a deadline,
    each call needs an extra header, a timer on the client and a timer on the server. When a call
    times out, this class cancels the call, and gRPC notifies the server of the cancellation.
    """

    def __init__(self, channel: Any) -> None:
        self.loop = asyncio.get_running_loop()
        self._channel = channel
        self._options = _call_options(channel)
        self._calls: set[_Call] = set()
        self._queue: list[_Call] = []  # the calls that have not started
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = inf
        self._closing: asyncio.Task[None] | None = None

    async def call(self, path: str, request: bytes, metadata: Metadata, timeout: float) -> bytes:
        """Call the unary gRPC method at `path`, and return the response; see `Channel.call`."""
        if self._options is None:
            return await self._call_public(path, request, metadata, timeout)
        call = _Call(path, make_operations(request, metadata), timeout)
        self._calls.add(call)
        try:
            await (self._prepare(call) if len(self._calls) == 1 else self._enqueue(call))
        except asyncio.CancelledError:
            if call.handle is not None:
                call.handle.cancel("the caller was cancelled")
            if call.waiter is not None:
                call.waiter.cancel()  # frees the call even if the loop stops before gRPC responds
            raise
        finally:
            self._calls.remove(call)
            call.handle = None  # holds the connection open, and a traceback may outlive the call
        try:
            return read_response(call.operations)
        except RpcError:
            if call.has_timed_out:
                raise RpcError("DEADLINE_EXCEEDED", _TIMED_OUT) from None
            raise

    def _prepare(self, call: _Call) -> Any:
        """Create the `grpcio` call object, and start the call's timeout.

        Return the `grpcio` coroutine that sends the request and receives the response.
        """
        core, channel = grpc._cython.cygrpc, self._channel._channel  # noqa: SLF001
        call.handle = channel.call(call.path.encode(), None, *self._options or ())
        call.deadline = self.loop.time() + call.timeout
        if call.deadline < self._timer_at:
            self._set_timer(call.deadline)
        return core.execute_batch(call.handle, call.operations, self.loop)

    def _enqueue(self, call: _Call) -> asyncio.Future[None]:
        if not self._queue:
            self.loop.call_soon(self._start_queued)
        self._queue.append(call)
        call.done = self.loop.create_future()
        return call.done

    def _start_queued(self) -> None:
        """Create the `grpcio` call objects of all queued calls, then send all the requests."""
        queue, self._queue = self._queue, []
        for call in queue:
            if not call.done.done():  # otherwise the caller was cancelled or the channel was closed
                try:
                    call.batch = self._prepare(call)
                except Exception as error:  # noqa: BLE001 - is raised in the caller
                    call.done.set_exception(error)
        for call in queue:
            call.step()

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
        for call in self._calls:
            if call.deadline <= now:
                call.deadline, call.has_timed_out = inf, True
                call.handle.cancel(_TIMED_OUT)
        self._set_timer(min((call.deadline for call in self._calls), default=inf))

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
            if call.handle is not None:
                call.handle.cancel(CHANNEL_CLOSED)
            elif not call.done.done():
                call.done.set_exception(RpcError("CANCELLED", CHANNEL_CLOSED, is_sent=False))
        self._closing = self.loop.create_task(self._channel.close())
