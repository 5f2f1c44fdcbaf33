"""A client's connection to a server, with multiple requests in flight.

The connection matches responses to requests and detects an unresponsive server. It neither
interprets nor retries requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from socket import socket
from typing import Final, Protocol, TypeAlias

from memberlist import Address
from shoal.base.engine.deadlines import DeadlineClock, Timer
from shoal.base.net.tls import TlsStream
from shoal.runtime.node.client.request import Unsent
from shoal.runtime.node.cluster.server_tag import ServerInfo
from shoal.runtime.node.wire.capabilities import (
    STATEMENT,
    Capabilities,
    decode_capabilities,
    encode_greeting,
)
from shoal.runtime.node.wire.connection import CONNECT_TIMEOUT, FramedConnection
from shoal.runtime.node.wire.framing import WireError
from shoal.runtime.node.wire.messages import (
    Hello,
    RequestKind,
    decode_part,
    decode_reply,
    encode_request,
)
from shoal.runtime.node.wire.responses import Answer, Done, Retry

#: Seconds between two checks of a connection that has pending requests. After an interval without
#: data, the client sends a `PING`. After a second such interval, it closes the connection.
SILENCE: Final = 0.75

#: Extra seconds for a handshake or a ping in a long outage. The servers may be overloaded, and
#: clients that keep replacing their connections would keep them so.
GRACE: Final = 3.0

#: Maximum size of a response in bytes, including all its parts.
ANSWER_MAX: Final = 1 << 30

#: A callback that receives the response to a request, or a `ConnectionError` if the connection was
#: lost before the response.
OnResponse: TypeAlias = Callable[[Answer | ConnectionError], None]

#: A function that returns a socket that is connected to a server, or raises `OSError`.
Dial: TypeAlias = Callable[[ServerInfo], Awaitable[socket]]


class Channel(Protocol):
    """A way to send requests to one server."""

    def submit(self, kind: RequestKind, data: bytes, on_response: OnResponse, /) -> int:
        """Start a request, and return its number. `on_response` is called later, at most once."""

    def cancel(self, number: int) -> bool:
        """Abandon a request that has no response yet; return whether it may have been sent."""

    def is_sent(self, number: int) -> bool:
        """Return whether a request that has no response yet may have been sent."""


class ClientConnection(FramedConnection):
    """A connection to a server, with multiple requests in flight.

    Args:
        greeting: The frames that begin the connection; see `encode_greeting`.
        address: The server's address.
        on_closed: Called when the connection has ended, or could not be established.
        session: The TLS stream that encrypts the connection; None for plaintext.
        clock: Measures timeouts, excluding time during which the event loop was blocked.
        cluster: The cluster that `greeting` names.
        is_long_outage: Returns whether `GRACE` applies.
        on_statement: Called with each statement of the server.

    Attributes:
        address: The server's address.
        is_open: Whether the connection is established and has not been closed.
        server: What the server has stated about itself; None until its reply arrives.
    """

    def __init__(
        self,
        greeting: bytes,
        address: Address,
        on_closed: Callable[[], None],
        session: TlsStream | None = None,
        clock: DeadlineClock | None = None,
        cluster: str = "",
        is_long_outage: Callable[[], bool] = bool,
        on_statement: Callable[[Capabilities], None] = lambda _: None,
    ) -> None:
        super().__init__()
        self._on_statement = on_statement
        self._cluster = cluster
        self._is_long_outage = is_long_outage
        self.session = session
        self.address = address
        self.is_open = False
        self.server: Capabilities | None = None
        self._greeting = greeting
        self._on_closed = on_closed
        self._clock = clock or DeadlineClock()
        self._loop = asyncio.get_running_loop()
        self._opening: asyncio.Task[None] | None = None
        self._connect_timer: Timer | None = None
        self._pending: dict[int, OnResponse] = {}
        # The frames that wait for the connection to open, or for its write buffer to drain.
        self._unsent: dict[int, bytes] = {}
        self._is_writable = False
        self._parts: dict[int, bytearray] = {}
        self._count = 0
        self._watchdog: Timer | None = None
        self._has_heard = self._has_pinged = False
        self._is_over = False
        self._refusal = ""

    def open(self, dial: Callable[[], Awaitable[socket]] | None = None) -> None:
        """Start connecting. If that fails, the requests submitted meanwhile fail with `Unsent`."""
        self._opening = self._loop.create_task(self._connect(dial))
        self._opening.add_done_callback(self._connected)
        self._connect_timer = self._clock.call_later(CONNECT_TIMEOUT, self._expire)

    def _expire(self) -> None:
        if self.is_open:
            return
        end = partial(self._end, TimeoutError())
        if self.transport is not None and self._is_long_outage():
            self._connect_timer = self._clock.call_later(GRACE, end)
        else:
            end()

    async def _connect(self, dial: Callable[[], Awaitable[socket]] | None) -> None:
        if dial is None:
            await self._loop.create_connection(lambda: self, *self.address)
        else:
            await self._loop.create_connection(lambda: self, sock=await dial())

    def _connected(self, opening: asyncio.Task[None]) -> None:
        self._opening = None
        if opening.cancelled():
            self.close()
        elif (error := opening.exception()) is not None:
            self._end(error)

    async def request(self, kind: RequestKind, data: bytes) -> Answer:
        """Send a request and return its response.

        Raises:
            Unsent: The connection could not be established, or was already closed.
            ConnectionError: The connection was lost.
        """
        if self._is_over:
            raise Unsent("the connection is closed")
        future: asyncio.Future[Answer] = self._loop.create_future()
        number = self.submit(kind, data, partial(resolve, future))
        try:
            return await future
        except asyncio.CancelledError:
            self.cancel(number)
            raise

    def submit(self, kind: RequestKind, data: bytes, on_response: OnResponse) -> int:
        """Send a request as soon as possible; return a number that `cancel` accepts."""
        number = self._count = self._count + 1
        frame = encode_request(kind, number, data)
        self._pending[number] = on_response
        if self._is_writable:
            self.write_soon(frame)
        else:
            self._unsent[number] = frame
        if self._watchdog is None and self.is_open:
            self._start_watchdog()
        return number

    def _withdraw(self, number: int) -> bool:
        """Drop a request's frame; return False if it has been sent."""
        return self._unsent.pop(number, None) is not None

    def cancel(self, number: int) -> bool:
        """Stop waiting for the request `number`; return whether it may have been sent."""
        self._parts.pop(number, None)
        is_pending = self._pending.pop(number, None) is not None
        if self._withdraw(number):
            return False
        if is_pending:
            self.write_soon(encode_request(RequestKind.CANCEL, number))
        return True

    def is_sent(self, number: int) -> bool:
        return number not in self._unsent

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake (called by asyncio)."""
        super().connection_made(transport)
        if self._is_over:
            super().close()
        else:
            self.begin()

    def ready(self) -> None:
        """Send the handshake frame, and the requests that have waited for the connection."""
        if self._connect_timer is not None:
            self._clock.forget(self._connect_timer)
        unsent, self._unsent = self._unsent, {}
        self.is_open = self._is_writable = True
        self.write(b"".join((self._greeting, *unsent.values())))
        self._start_watchdog()

    def pause_writing(self) -> None:
        """Hold back new requests, but keep reading: a server stops while responses are unread."""
        self._is_writable = False

    def resume_writing(self) -> None:
        unsent, self._unsent, self._is_writable = self._unsent, {}, True
        for frame in unsent.values():
            self.write_soon(frame)

    def malformed(self, error: WireError) -> None:
        """Record a protocol error, to report later as the reason why the connection closed."""
        self._refusal = str(error)

    def close(self) -> None:
        """Close the connection immediately, and fail the pending requests."""
        self._end(ConnectionError(self._refusal or "the connection was closed"))

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the pending requests (called by asyncio)."""
        self.transport = None
        self._end(exc or ConnectionError("the server closed the connection"))

    def _end(self, cause: BaseException) -> None:
        if self._is_over:
            return
        self._is_over, self.is_open, self._is_writable = True, False, False
        super().close()
        if self._opening is not None:
            self._opening.cancel()
        for timer in (self._connect_timer, self._watchdog):
            if timer is not None:
                self._clock.forget(timer)
        self._on_closed()
        self._parts.clear()
        for number in tuple(self._pending):
            # A callback may cancel other requests.
            if (on_response := self._pending.pop(number, None)) is not None:
                is_unsent = self._withdraw(number)
                error = Unsent() if is_unsent else ConnectionError(f"the connection broke: {cause}")
                error.__cause__ = cause
                on_response(error)

    def data_received(self, data: bytes) -> None:
        """Receive bytes (called by asyncio)."""
        self._has_heard = True
        super().data_received(data)

    def received(self, body: bytes) -> None:
        """Deliver a response to the request that is waiting for it."""
        if (part := decode_part(body)) is not None:
            self._take_part(*part)
            return
        number, answer = decode_reply(body)
        if (parts := self._parts.pop(number, None)) is not None and isinstance(answer, Done):
            answer = Done(b"".join((parts, answer.result)))
        if (on_response := self._pending.pop(number, None)) is not None:
            if type(answer) is Retry and self._is_foreign:
                on_response(Unsent(answer.reason))  # such a server executes nothing
            else:
                on_response(answer)
        elif number == STATEMENT and type(answer) is Done:
            self.server = decode_capabilities(answer.result)
            self._on_statement(self.server)

    @property
    def _is_foreign(self) -> bool:
        stated = "" if self.server is None else self.server.cluster
        return bool(self._cluster) and stated not in ("", self._cluster)

    def _take_part(self, number: int, data: bytes) -> None:
        """Buffer one part of a large response, if its request is still pending."""
        if number in self._pending:
            parts = self._parts.setdefault(number, bytearray())
            parts += data
            if len(parts) > ANSWER_MAX:
                raise WireError(f"a response is too long: the limit is {ANSWER_MAX} bytes")

    def _start_watchdog(self, grace: float = 0.0) -> None:
        self._has_heard = self._has_pinged = False
        self._watchdog = self._clock.call_later(SILENCE + grace, self._watch)

    def _watch(self) -> None:
        self._watchdog = None
        if not self._pending or not self.is_open:
            return
        if self._has_heard:
            self._start_watchdog()
        elif self._has_pinged:
            self._end(ConnectionError("the server did not respond to a ping"))
        else:
            self._count += 1
            self.write(encode_request(RequestKind.PING, self._count))
            self._start_watchdog(GRACE if self._is_long_outage() else 0.0)
            self._has_pinged = True


def resolve(future: asyncio.Future[Answer], outcome: Answer | ConnectionError) -> None:
    """Set `outcome` as the future's result or exception, unless the future is already done."""
    if future.done():
        return
    if isinstance(outcome, ConnectionError):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


class ConnectionPool:
    """A client's connections, at most one per server.

    Args:
        name: The client's name.
        encrypt: Returns the TLS stream for a connection to a server, or None for plaintext.
        clock: The clock for timeouts. This clock pauses while the event loop is blocked.
        dial: Connects to a server; None to use the address that the server advertises.
        is_long_outage: See `ClientConnection`.

    Attributes:
        cluster: The only cluster that serves new connections; "" until a server states one.
    """

    def __init__(
        self,
        name: str,
        encrypt: Callable[[], TlsStream | None],
        clock: DeadlineClock,
        dial: Dial | None = None,
        is_long_outage: Callable[[], bool] = bool,
    ) -> None:
        self.cluster = ""
        self._dial = dial
        self._is_long_outage = is_long_outage
        self._name = name
        self._encrypt = encrypt
        self._clock = clock
        self._channels: dict[str, ClientConnection] = {}

    def channel(self, server: str, known: ServerInfo | None) -> ClientConnection | None:
        """Return the connection to a server, which may still be opening; None if there is none.

        `known` is the current gossip information about the server, if any.
        """
        channel = self._channels.get(server)
        if known is None or (channel is not None and channel.address == known.address):
            return channel
        moved = channel
        channel = self._channels[server] = ClientConnection(
            encode_greeting(Hello("client", self._name, self.cluster)),
            known.address,
            lambda: self._closed(server, channel),
            self._encrypt(),
            self._clock,
            self.cluster,
            self._is_long_outage,
            self._adopt_cluster,
        )
        channel.open(None if self._dial is None else partial(self._dial, known))
        if moved is not None:
            moved.close()
        return channel

    @property
    def statements(self) -> list[Capabilities]:
        """What the connected servers have stated. Any thread may read this."""
        return [each.server for each in list(self._channels.values()) if each.server is not None]

    def close(self) -> None:
        """Close all connections."""
        for channel in list(self._channels.values()):
            channel.close()

    def _adopt_cluster(self, stated: Capabilities) -> None:
        """After a bootstrap, a server serves requests before gossip has announced its cluster."""
        self.cluster = self.cluster or stated.cluster

    def _closed(self, server: str, channel: ClientConnection | None) -> None:
        if self._channels.get(server) is channel:
            del self._channels[server]
