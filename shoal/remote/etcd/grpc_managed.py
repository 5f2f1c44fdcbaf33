"""gRPC calls and streams that bypass `grpcio`'s public thread-based API, to reduce overhead.

`grpcio` uses one thread per channel to receive completion events, such as responses. With the
public API, a stream needs two more threads, and each response passes through one of them. The
classes here instead pass each event directly from the channel's thread to the event loop. They use
a private interface of `grpcio`; use them only if `ManagedCalls.is_supported` is true.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from inspect import signature
from threading import Lock
from typing import Any, Final

import grpc

from shoal.engine.mailbox import resolve
from shoal.remote.etcd.grpc_calls import (
    CHANNEL_CLOSED,
    STREAM_ENDED,
    make_operations,
    read_response,
    status_error,
)
from shoal.remote.etcd.transport import Metadata, RpcError

#: The parameters of the private function that starts a call. Older releases lack the last one.
_PARAMETERS: Final = (
    "flags",
    "method",
    "host",
    "deadline",
    "metadata",
    "credentials",
    "operations",
    "event_handler",
    "context",
    "_registered_call_handle",
)

_Batch = tuple[Any, ...]


class ManagedCalls:
    """Starts calls and streams on a synchronous `grpcio` channel, from any event loop.

    Attributes:
        is_supported: Whether the installed `grpcio` has the expected private interface.
    """

    def __init__(self, channel: Any) -> None:
        self._create: Any = getattr(channel.unary_unary("/"), "_managed_call", None)
        names = tuple(signature(self._create).parameters) if callable(self._create) else ()
        self.is_supported = names in (_PARAMETERS, _PARAMETERS[:-1])
        self._rest = (None, None) if names == _PARAMETERS else (None,)

    def start(
        self,
        path: str,
        metadata: Metadata,
        deadline: float | None,
        batches: tuple[_Batch, ...],
        on_event: Callable[[Any], bool],
    ) -> Any:
        """Start a gRPC call, and return `grpcio`'s call object.

        Each item of `batches` is a group of low-level `grpcio` operations, such as sending a
        message.

        `grpcio`'s thread calls `on_event` for each completed batch. The callback must return
        whether that batch was the call's last one.

        Raises:
            RpcError: The channel is closed.
        """
        flags = grpc._cython.cygrpc.PropagationConstants.GRPC_PROPAGATE_DEFAULTS  # noqa: SLF001
        try:
            return self._create(
                flags, path.encode(), None, deadline, metadata, None, batches, on_event, *self._rest
            )
        except ValueError as error:
            raise RpcError("CANCELLED", CHANNEL_CLOSED, is_sent=False) from error

    async def call(self, path: str, request: bytes, metadata: Metadata, timeout: float) -> bytes:
        """Call a unary method; see `Channel.call`."""
        loop, operations = asyncio.get_running_loop(), make_operations(request, metadata)
        done: asyncio.Future[None] = loop.create_future()

        def on_event(_: object) -> bool:
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(resolve, done)
            return True

        call = self.start(path, metadata, time.time() + timeout, (operations,), on_event)
        try:
            await done
        except asyncio.CancelledError:
            _cancel(call)
            raise
        return read_response(operations)


def _cancel(call: Any) -> None:
    call.cancel(grpc._cython.cygrpc.StatusCode.cancelled, "the call was cancelled")  # noqa: SLF001


class ManagedStream:
    """A bidirectional stream; see `Channel.stream`. Use the stream only on its event loop.

    The stream reads the next response only after the callback `receive` has returned. If the event
    loop is busy, gRPC's flow control therefore slows the etcd server down, and responses do not
    accumulate in this process.
    """

    def __init__(
        self,
        calls: ManagedCalls,
        path: str,
        metadata: Metadata,
        receive: Callable[[bytes | RpcError], None],
    ) -> None:
        self._core = core = grpc._cython.cygrpc  # noqa: SLF001
        self._loop = asyncio.get_running_loop()
        self._receive = receive
        self._unsent: deque[bytes] = deque()
        self._is_sending = True  # gRPC allows one send at a time, and the metadata is sent first
        self._has_ended = False
        batches = (
            (core.SendInitialMetadataOperation(metadata, 0),),
            (core.ReceiveInitialMetadataOperation(0),),
            (core.ReceiveMessageOperation(0),),
            (core.ReceiveStatusOnClientOperation(0),),
        )
        self._lock = Lock()  # protects `_running`, the number of batches that have not completed
        self._running = len(batches)
        self._call = calls.start(path, metadata, None, batches, self._on_event)

    def send(self, message: bytes) -> None:
        """Send a message after all earlier messages."""
        self._unsent.append(message)
        self._send_next()

    def close(self) -> None:
        _cancel(self._call)

    def _send_next(self) -> None:
        if self._unsent and not self._is_sending:
            self._is_sending = True
            self._operate(self._core.SendMessageOperation(self._unsent.popleft(), 0))

    def _operate(self, operation: Any) -> None:
        with self._lock:
            self._running += self._call.operate((operation,), self._on_event)  # False once ended

    def _on_event(self, event: Any) -> bool:
        """Pass a completed `grpcio` operation to the event loop; return True if none is pending.

        This method runs on `grpcio`'s thread.
        """
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._complete, event.batch_operations[0])
        with self._lock:
            self._running -= 1
            return not self._running

    def _complete(self, operation: Any) -> None:
        core, kind = self._core, type(operation)
        if self._has_ended:
            return
        if kind is core.ReceiveMessageOperation:
            if (message := operation.message()) is not None:
                try:
                    self._receive(message)
                finally:
                    self._operate(core.ReceiveMessageOperation(0))
        elif kind is core.ReceiveStatusOnClientOperation:
            self._has_ended = True
            self._receive(status_error(operation) or RpcError("UNAVAILABLE", STREAM_ENDED))
        elif kind is not core.ReceiveInitialMetadataOperation:
            self._is_sending = False
            self._send_next()
