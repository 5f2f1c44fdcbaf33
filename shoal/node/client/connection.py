"""A client's connection to a server, with multiple requests in flight.

The connection matches responses to requests and detects an unresponsive server. It neither
interprets nor retries requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from memberlist import Address
from shoal.engine.deadlines import DeadlineClock, Timer
from shoal.node.cluster.server_tag import ServerInfo
from shoal.node.wire.connection import CONNECT_TIMEOUT, FramedConnection
from shoal.node.wire.framing import WireError
from shoal.node.wire.messages import RequestKind, decode_part, decode_reply, encode_request
from shoal.node.wire.responses import Answer, Done
from shoal.node.wire.tls import TlsStream

#: Seconds without any data from a server, while requests are pending, after which the client sends
#: a `PING`. If the server sends nothing for twice this time, the client closes the connection.
SILENCE: Final = 0.75

#: Maximum size of a response in bytes, including all its parts.
ANSWER_MAX: Final = 1 << 30

#: A callback that receives the response to a request, or a `ConnectionError` if the connection was
#: lost before the response.
OnResponse: TypeAlias = Callable[[Answer | ConnectionError], None]


class Unsent(ConnectionError):
    """The request was not sent; the message or `__cause__` gives the reason."""


class ClientConnection(FramedConnection):
    """A connection to a server, with multiple requests in flight.

    Args:
        greeting: The encoded handshake frame.
        address: The server's address.
        on_closed: Called when the connection has ended.
        session: The TLS stream that encrypts the connection; None for plaintext.
        clock: Measures timeouts, excluding time during which the event loop was blocked.

    Attributes:
        address: The server's address.
    """

    def __init__(
        self,
        greeting: bytes,
        address: Address,
        on_closed: Callable[[], None],
        session: TlsStream | None = None,
        clock: DeadlineClock | None = None,
    ) -> None:
        super().__init__()
        self.session = session
        self.address = address
        self._greeting = greeting
        self._on_closed = on_closed
        self._clock = clock or DeadlineClock()
        self._loop = asyncio.get_running_loop()
        self._is_open: asyncio.Future[None] = self._loop.create_future()
        self._pending: dict[int, OnResponse] = {}
        self._parts: dict[int, list[bytes]] = {}
        self._count = 0
        self._heard_at = 0.0
        self._watchdog: Timer | None = None
        self._is_over = False
        self._refusal = ""

    def malformed(self, error: WireError) -> None:
        """Record a protocol error, to report later as the reason why the connection closed."""
        self._refusal = str(error)

    async def open(self) -> None:
        """Connect to the server. Concurrent calls of `request` wait until the connection is open.

        Raises:
            Unsent: The server can't be reached.
        """
        try:
            with self._clock.limit(self._clock.time() + CONNECT_TIMEOUT):
                await self._loop.create_connection(lambda: self, *self.address)
                await asyncio.shield(self._is_open)
        except OSError as error:
            self._fail(error)
            self.close()
            raise Unsent from error
        except BaseException as error:
            self._fail(error)
            self.close()
            raise

    def _fail(self, error: BaseException) -> None:
        if not self._is_open.done():
            self._is_open.set_exception(ConnectionError(str(error)))
            # Retrieve the exception, so that asyncio does not log it if no request awaits it.
            self._is_open.exception()

    async def request(self, kind: RequestKind, data: bytes) -> Answer:
        """Send a request and return its response.

        Raises:
            Unsent: The connection could not be established or was already closed, so the request
                was not sent.
            ConnectionError: The connection was lost.
        """
        if not self._is_open.done() or self._is_open.exception() is not None:
            try:
                await asyncio.shield(self._is_open)
            except ConnectionError as error:
                raise Unsent from error
        if self.transport is None:
            raise Unsent("the server closed the connection")
        future: asyncio.Future[Answer] = self._loop.create_future()
        number = self.submit(kind, data, partial(resolve, future))
        try:
            return await future
        except asyncio.CancelledError:
            self.cancel(number)
            raise

    @property
    def is_open(self) -> bool:
        """Whether the connection is established and has not been closed."""
        return self.transport is not None and self._is_open.done() and not self._is_over

    def submit(self, kind: RequestKind, data: bytes, on_response: OnResponse) -> int:
        """Send a request on an open connection; return a request ID that `cancel` accepts."""
        self._count += 1
        self._pending[self._count] = on_response
        self.write_soon(encode_request(kind, self._count, data))
        if self._watchdog is None:
            self._heard_at = self._clock.time()
            self._watchdog = self._clock.call_later(SILENCE, self._watch)
        return self._count

    def cancel(self, number: int) -> None:
        """Stop waiting for the request `number`; send `CANCEL` if no response has arrived yet."""
        self._parts.pop(number, None)
        if self._pending.pop(number, None) is not None:
            self.write_soon(encode_request(RequestKind.CANCEL, number))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the handshake (called by asyncio)."""
        super().connection_made(transport)
        assert self.transport is not None
        if self._is_over:
            self.transport.abort()
            return
        self.begin()

    def ready(self) -> None:
        """Send the handshake frame, and wake the requests waiting for this connection to open."""
        self.write(self._greeting)
        if not self._is_open.done():
            self._is_open.set_result(None)

    def close(self) -> None:
        """Close the connection immediately, or as soon as it is established."""
        self._is_over = True
        self._fail(ConnectionError("the connection was closed"))
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail all pending requests (called by asyncio)."""
        self.transport = None
        self._fail(exc or ConnectionError(self._refusal or "the server closed the connection"))
        if self._watchdog is not None:
            self._clock.forget(self._watchdog)
        self._on_closed()
        pending, self._pending = self._pending, {}
        self._parts.clear()
        for on_response in pending.values():
            on_response(ConnectionError(f"the connection broke: {exc or 'end of stream'}"))

    def data_received(self, data: bytes) -> None:
        """Receive bytes (asyncio calls this)."""
        self._heard_at = self._clock.time()
        super().data_received(data)

    def received(self, body: bytes) -> None:
        """Deliver a response to the request that is waiting for it."""
        if (part := decode_part(body)) is not None:
            self._take_part(*part)
            return
        number, answer = decode_reply(body)
        if (parts := self._parts.pop(number, None)) is not None and isinstance(answer, Done):
            answer = Done(b"".join([*parts, answer.result]))
        if (on_response := self._pending.pop(number, None)) is not None:
            on_response(answer)

    def _take_part(self, number: int, data: bytes) -> None:
        """Buffer one part of a large response, if its request is still pending."""
        if number in self._pending:
            parts = self._parts.setdefault(number, [])
            parts.append(data)
            if sum(map(len, parts)) > ANSWER_MAX:
                raise WireError(f"a response is too long: the limit is {ANSWER_MAX} bytes")

    def _watch(self) -> None:
        """Check that the server still responds while requests are pending.

        Send a `PING` after `SILENCE` seconds without data from the server, and close the connection
        after `2 * SILENCE` seconds without data.
        """
        self._watchdog = None
        if not self._pending or self.transport is None:
            return
        silent = self._clock.time() - self._heard_at
        if silent >= 2 * SILENCE:
            self.close()
            return
        if silent >= SILENCE:
            self._count += 1  # older servers reject duplicate request numbers
            self.write(encode_request(RequestKind.PING, self._count))
        self._watchdog = self._clock.call_later(SILENCE, self._watch)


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
        greeting: The encoded handshake frame for each connection.
        encrypt: Returns the TLS stream for a connection to a server, or None for plaintext.
        clock: The clock for timeouts. This clock pauses while the event loop is blocked.
    """

    def __init__(
        self,
        greeting: bytes,
        encrypt: Callable[[], TlsStream | None],
        clock: DeadlineClock,
    ) -> None:
        self._greeting = greeting
        self._encrypt = encrypt
        self._clock = clock
        self._channels: dict[str, ClientConnection] = {}

    async def send(
        self, server: str, known: ServerInfo | None, kind: RequestKind, data: bytes
    ) -> Answer:
        """Send a request to a server, connecting first if necessary, and return the response.

        Raise `Unsent` if the request was not sent, and `ConnectionError` if the connection was lost
        after the request was sent.

        Args:
            server: The server's ID.
            known: The current gossip information about the server, if any.
            kind: The kind of the request.
            data: The request.
        """
        channel = self._channels.get(server)
        if channel is not None and known is not None and channel.address != known.address:
            channel.close()  # the server has moved
            channel = None
        if channel is None:
            if known is None:
                raise Unsent("the server is no longer known")
            channel = self._channels[server] = ClientConnection(
                self._greeting,
                known.address,
                lambda: self._closed(server, channel),
                self._encrypt(),
                self._clock,
            )
            try:
                await channel.open()
            except BaseException:
                self._closed(server, channel)
                raise
        return await channel.request(kind, data)

    def find_open(self, server: str, known: ServerInfo | None) -> ClientConnection | None:
        """Return the open connection to a server's current address, or None."""
        channel = self._channels.get(server)
        if channel is None or known is None or channel.address != known.address:
            return None
        return channel if channel.is_open else None

    def close(self) -> None:
        """Close all connections."""
        for channel in list(self._channels.values()):
            channel.close()

    def _closed(self, server: str, channel: ClientConnection | None) -> None:
        if self._channels.get(server) is channel:
            del self._channels[server]
