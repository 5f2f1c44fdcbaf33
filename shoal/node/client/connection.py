"""A client's connection to a server, with many requests under way.

Owns the match of answers to requests, and when a silent server counts as lost. Knows nothing of
what the requests mean, and repeats none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from memberlist import Address
from shoal.engine.deadlines import DeadlineClock, Timer
from shoal.node.cluster.server_tag import ServerInfo
from shoal.node.wire.connection import CONNECT_TIMEOUT, FramedConnection
from shoal.node.wire.framing import WireError
from shoal.node.wire.messages import RequestKind, decode_part, decode_reply, encode_request
from shoal.node.wire.responses import Answer, Done
from shoal.node.wire.tls import TlsStream

#: Seconds without a byte after which a server that owes an answer gets a `PING`. After as many more
#: the connection is closed.
SILENCE: Final = 0.75

#: The most bytes of one answer, all its parts together.
ANSWER_MAX: Final = 1 << 30


class Unsent(ConnectionError):
    """The request was not sent; `__cause__` says why."""


class ClientConnection(FramedConnection):
    """A connection to a server, with many requests under way.

    Args:
        greeting: The first frame, as bytes.
        address: The server's.
        on_closed: Called when the connection has ended.
        session: Encrypts the connection; None for a plain one.
        clock: Says for how long the event loop could have heard the server.

    Attributes:
        address: The same.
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
        self._pending: dict[int, asyncio.Future[Answer]] = {}
        self._parts: dict[int, list[bytes]] = {}
        self._count = 0
        self._heard_at = 0.0
        self._watchdog: Timer | None = None
        self._is_over = False
        self._refusal = ""

    def malformed(self, error: WireError) -> None:
        """Keep the reason for the caller."""
        self._refusal = str(error)

    async def open(self) -> None:
        """Connect; requests made meanwhile wait for that.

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
            self._is_open.exception()  # else asyncio logs it if no request waits

    async def request(self, kind: RequestKind, data: bytes) -> Answer:
        """Send a request and return its answer.

        Raises:
            Unsent: The connection was never made.
            ConnectionError: It broke.
        """
        if not self._is_open.done() or self._is_open.exception() is not None:
            try:
                await asyncio.shield(self._is_open)
            except ConnectionError as error:
                raise Unsent from error
        if self.transport is None:
            raise Unsent("the server closed the connection")
        self._count += 1
        number = self._count
        future: asyncio.Future[Answer] = self._loop.create_future()
        self._pending[number] = future
        self.write_soon(encode_request(kind, number, data))
        if self._watchdog is None:
            self._heard_at = self._clock.time()
            self._watchdog = self._clock.call_later(SILENCE, self._watch)
        try:
            return await future
        except asyncio.CancelledError:
            self._parts.pop(number, None)
            if self._pending.pop(number, None) is not None:
                self.write_soon(encode_request(RequestKind.CANCEL, number))
            raise

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin (asyncio calls this)."""
        super().connection_made(transport)
        assert self.transport is not None
        if self._is_over:
            self.transport.abort()
            return
        self.begin()

    def ready(self) -> None:
        """Greet, and let requests go."""
        self.write(self._greeting)
        if not self._is_open.done():
            self._is_open.set_result(None)

    def close(self) -> None:
        """End the connection at once, or as soon as it is made."""
        self._is_over = True
        self._fail(ConnectionError("the connection was closed"))
        super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        """End all requests with an error (asyncio calls this)."""
        self.transport = None
        self._fail(exc or ConnectionError(self._refusal or "the server closed the connection"))
        if self._watchdog is not None:
            self._clock.forget(self._watchdog)
        self._on_closed()
        for future in self._pending.values():
            if not future.done():
                future.set_exception(
                    ConnectionError(f"the connection broke: {exc or 'end of stream'}")
                )
        self._pending.clear()
        self._parts.clear()

    def data_received(self, data: bytes) -> None:
        """Receive bytes (asyncio calls this)."""
        self._heard_at = self._clock.time()
        super().data_received(data)

    def received(self, body: bytes) -> None:
        """Pass an answer to the request that waits for it."""
        if (part := decode_part(body)) is not None:
            self._take_part(*part)
            return
        number, answer = decode_reply(body)
        if (parts := self._parts.pop(number, None)) is not None and isinstance(answer, Done):
            answer = Done(b"".join([*parts, answer.result]))
        future = self._pending.pop(number, None)
        if future is not None:
            resolve(future, answer)

    def _take_part(self, number: int, data: bytes) -> None:
        """Keep a part of a long answer, if a request still waits for it."""
        if number in self._pending:
            parts = self._parts.setdefault(number, [])
            parts.append(data)
            if sum(map(len, parts)) > ANSWER_MAX:
                raise WireError("a response is too long")

    def _watch(self) -> None:
        """Close the connection if the server is silent although it owes an answer."""
        self._watchdog = None
        if not self._pending or self.transport is None:
            return
        silent = self._clock.time() - self._heard_at
        if silent >= 2 * SILENCE:
            self.close()
            return
        if silent >= SILENCE:
            self._count += 1  # a server of an earlier release refuses two with one number
            self.write(encode_request(RequestKind.PING, self._count))
        self._watchdog = self._clock.call_later(SILENCE, self._watch)


def resolve(future: asyncio.Future[Answer], answer: Answer) -> None:
    """Set the answer, unless the request was cancelled."""
    if not future.done():
        future.set_result(answer)


class ConnectionPool:
    """The connections.

    Args:
        greeting: The first frame of each, as bytes.
        encrypt: Returns what encrypts a connection to a server; None for a plain one.
        clock: See `ClientConnection`.
    """

    def __init__(
        self,
        greeting: bytes,
        encrypt: Callable[[ServerInfo], TlsStream | None],
        clock: DeadlineClock,
    ) -> None:
        self._greeting = greeting
        self._encrypt = encrypt
        self._clock = clock
        self._channels: dict[str, ClientConnection] = {}

    async def send(
        self, server: str, known: ServerInfo | None, kind: RequestKind, data: bytes
    ) -> Answer:
        """Send a server a request, and return its answer; errors are those of `ClientConnection`.

        Args:
            server: The server's id.
            known: What is known of it now.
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
                self._encrypt(known),
                self._clock,
            )
            try:
                await channel.open()
            except BaseException:
                self._closed(server, channel)
                raise
        return await channel.request(kind, data)

    def close(self) -> None:
        """Close all."""
        for channel in list(self._channels.values()):
            channel.close()

    def _closed(self, server: str, channel: ClientConnection | None) -> None:
        if self._channels.get(server) is channel:
            del self._channels[server]
