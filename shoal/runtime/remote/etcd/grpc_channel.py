"""The `grpcio` implementation of `Channel`, the connection to one etcd endpoint.

It uses the thread-based API, because `grpc.aio` supports neither several event loops nor a fork.
"""

from __future__ import annotations

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cache
from queue import SimpleQueue
from typing import Any, Final

import grpc

from memberlist.node import Address
from shoal.base.engine.mailbox import resolve
from shoal.base.net.addresses import format_address
from shoal.errors import Refused
from shoal.runtime.remote.etcd.transport import Metadata, RpcError, Stream
from shoal.runtime.remote.inline import is_inline

#: The maximum response size in bytes. The limit is high because one watch response may contain up
#: to 1,000 revisions. Range reads are paginated, so their responses stay small.
RESPONSE_MAX: Final = 2**31 - 1

#: The maximum number of messages that a `_Stream` queues for the event loop.
BACKLOG: Final = 64

_OPTIONS: Final = (
    ("grpc.max_receive_message_length", RESPONSE_MAX),
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.enable_channelz", 0),
    ("grpc.minimal_stack", 1),  # omits optional filters, such as compression and tracing
    ("grpc.enable_deadline_checking", 1),  # older releases count it among those filters
    ("grpc.keepalive_time_ms", 10_000),  # etcd tolerates a ping every 5 seconds
    ("grpc.keepalive_timeout_ms", 10_000),
)

CHANNEL_CLOSED: Final = "the channel is closed"
STREAM_ENDED: Final = "the server has closed the stream"

#: The prefixes of gRPC's error messages for a call that never had a connection.
_UNSENT: Final = ("failed to connect to all addresses", "DNS resolution failed", "errors resolving")

#: In earlier versions, a child that uses gRPC hangs or crashes if it has inherited a busy channel.
#: It can crash its parent too.
_FORK_SAFE_VERSION: Final = (1, 81)

#: The ID of the process that opened each open channel.
_owners: Final[dict[GrpcChannel, int]] = {}

#: The IDs of the processes that have ever opened a channel: this one and its ancestors.
_users: Final[set[int]] = set()


def _check_fork() -> None:
    """Raise `Refused` if this process has inherited state from which gRPC cannot recover."""
    own = {os.getpid()}
    is_disabled = os.environ.get("GRPC_ENABLE_FORK_SUPPORT", "").lower() in {"0", "false", "no"}
    is_old = tuple(map(int, grpc.__version__.split(".")[:2])) < _FORK_SAFE_VERSION
    if is_disabled and _users - own:
        remedy = "unset GRPC_ENABLE_FORK_SUPPORT"
    elif is_old and {pid for channel, pid in _owners.copy().items() if channel.calls} - own:
        remedy = "close the client before the fork, or install grpcio {}.{} or later".format(
            *_FORK_SAFE_VERSION
        )
    else:
        return
    raise Refused(
        f"grpcio {grpc.__version__} cannot connect after a fork from a process with an etcd "
        f"client: use the start method 'spawn', or {remedy}"
    )


def _convert(error: Any) -> RpcError:
    error.__traceback__ = None  # its frames refer to the call, which keeps the connection open
    code = error.code().name
    text = error.details() or code
    if code == "UNAVAILABLE" and text.startswith(_UNSENT):
        return RpcError(code, text.rpartition("last error: ")[2], is_sent=False)
    return RpcError(code, text)


class GrpcChannel:
    """A connection to one endpoint.

    Args:
        address: The endpoint.
        pem: The CA certificate, client certificate and private key in PEM format, each of which may
            be None. If `pem` itself is None, TLS is disabled.

    Attributes:
        calls: A token for each call or stream in progress.

    Raises:
        Refused: gRPC is unusable after a fork.
    """

    def __init__(self, address: Address, pem: tuple[bytes | None, ...] | None) -> None:
        _check_fork()
        target = f"dns:///{format_address(address)}"
        if pem is None:
            self._channel = grpc.insecure_channel(target, _OPTIONS)
        else:
            credentials = grpc.ssl_channel_credentials(pem[0], pem[2], pem[1])
            self._channel = grpc.secure_channel(target, credentials, _OPTIONS)
        self._method = cache(self._channel.unary_unary)
        self.calls: set[object] = set()
        _owners[self] = os.getpid()
        _users.add(os.getpid())

    def call(
        self, path: str, request: bytes, metadata: Metadata, timeout: float
    ) -> Awaitable[bytes]:
        """Call a method; see `Channel.call`."""
        if is_inline():
            return self._call_blocking(path, request, metadata, timeout)
        return self._call_threaded(path, request, metadata, timeout)

    async def _call_blocking(
        self, path: str, request: bytes, metadata: Metadata, timeout: float
    ) -> bytes:
        self.calls.add(token := object())
        try:
            response: bytes = self._method(path)(request, timeout, metadata)
        except grpc.RpcError as error:
            raise _convert(error) from None
        except ValueError as error:
            raise RpcError("CANCELLED", CHANNEL_CLOSED) from error
        finally:
            self.calls.discard(token)
        return response

    async def _call_threaded(
        self, path: str, request: bytes, metadata: Metadata, timeout: float
    ) -> bytes:
        loop = asyncio.get_running_loop()
        done: asyncio.Future[None] = loop.create_future()

        def wake(_: object) -> None:
            self.calls.discard(done)
            with suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(resolve, done)

        self.calls.add(done)
        try:
            call = self._method(path).future(request, timeout, metadata)
        except ValueError as error:
            self.calls.discard(done)
            raise RpcError("CANCELLED", CHANNEL_CLOSED, is_sent=False) from error
        call.add_done_callback(wake)
        try:
            await done
        except asyncio.CancelledError:
            call.cancel()
            raise
        try:
            response: bytes = call.result()
        except grpc.RpcError as error:
            raise _convert(error) from None
        except grpc.FutureCancelledError:
            raise RpcError("CANCELLED", CHANNEL_CLOSED) from None
        return response

    def stream(
        self, path: str, metadata: Metadata, receive: Callable[[bytes | RpcError], None]
    ) -> Stream:
        return _Stream(self._channel, self.calls, path, metadata, receive)

    def close(self) -> None:
        self._channel.close()
        _owners.pop(self, None)


class _Stream:
    """A dedicated thread reads the responses."""

    def __init__(
        self,
        channel: Any,
        calls: set[object],
        path: str,
        metadata: Metadata,
        receive: Callable[[bytes | RpcError], None],
    ) -> None:
        self._requests: SimpleQueue[bytes | None] = SimpleQueue()
        self._loop = asyncio.get_running_loop()
        self._receive = receive
        self._room = threading.Semaphore(BACKLOG)
        self._call: Any = None
        self._calls = calls
        calls.add(self)
        try:
            requests = iter(self._requests.get, None)
            self._call = channel.stream_stream(path)(requests, metadata=metadata)
        except ValueError:
            calls.discard(self)
            self._loop.call_soon(receive, RpcError("CANCELLED", CHANNEL_CLOSED, is_sent=False))
            return
        threading.Thread(target=self._read, name="shoal-etcd-watch", daemon=True).start()

    def send(self, message: bytes) -> None:
        self._requests.put(message)

    def close(self) -> None:
        if self._call is not None:
            self._call.cancel()
        self._requests.put(None)
        self._room.release(BACKLOG)

    def _read(self) -> None:
        end = RpcError("UNAVAILABLE", STREAM_ENDED)
        with suppress(RuntimeError):  # the loop is closed
            try:
                for message in self._call:
                    self._room.acquire()
                    self._loop.call_soon_threadsafe(self._deliver, message)
            except grpc.RpcError as error:
                end = _convert(error)
            self._calls.discard(self)
            self._loop.call_soon_threadsafe(self._receive, end)

    def _deliver(self, message: bytes) -> None:
        self._room.release()
        self._receive(message)
