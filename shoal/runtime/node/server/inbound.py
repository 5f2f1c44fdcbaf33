"""An inbound connection from a server or a client, with its resource limits.

A new connection must complete the handshake within `HANDSHAKE_TIMEOUT` seconds. A peer that
connects with TLS needs the cluster's encryption key or a trusted certificate. `ConnectionLimiter`
enforces the limits that apply across connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from typing import Final, Protocol

from shoal.runtime.node.admission import WINDOW_MAX
from shoal.runtime.node.server.limiter import ConnectionLimiter
from shoal.runtime.node.server.log_messages import RateLimitedLog
from shoal.runtime.node.server.tls_policy import TlsPolicy
from shoal.runtime.node.wire.capabilities import (
    STATEMENT,
    Capabilities,
    encode_capabilities,
)
from shoal.runtime.node.wire.connection import BACKLOG_MAX, HANDSHAKE_TIMEOUT, FramedConnection
from shoal.runtime.node.wire.framing import FRAME_BYTES_MAX, FrameParser, WireError
from shoal.runtime.node.wire.messages import (
    Hello,
    RequestKind,
    decode_hello,
    decode_request,
    encode_reply,
)
from shoal.runtime.node.wire.responses import Answer, Done, Retry
from shoal.runtime.node.wire.status import STATUS_REQUEST

#: Maximum number of requests in flight on one client connection. A Consul client agent sends one
#: request for each table of a blocking query, so this admits 4,096 queries of three tables.
REQUESTS_MAX: Final = 3 * 4096

#: Bytes of unanswered writes above which a connection is not read. A client that limits its writes
#: in flight stays below this, so its pings and renewals are always read.
WRITE_BYTES_MAX: Final = 3 * WINDOW_MAX

#: Maximum size of a handshake frame, in bytes.
GREETING_BYTES_MAX: Final = 1024

#: Seconds within which a frame must be complete after its first byte has arrived. If the frame
#: takes longer, the connection is closed.
FRAME_TIME: Final = 60.0

#: Seconds between two keepalives to a client whose frames arrive slowly.
KEEPALIVE_INTERVAL: Final = 0.5


class Host(Protocol):
    """The interface that a connection requires of its server; `StoreServer` implements it."""

    security: TlsPolicy
    limiter: ConnectionLimiter
    warnings: RateLimitedLog

    @property
    def capabilities(self) -> Capabilities:
        """The server's statement to its clients."""

    @property
    def cluster(self) -> str:
        """The server's cluster ID; "" if it has none yet."""

    def take_in(self, receive: Callable[[bytes], None], data: bytes) -> None:
        """Call `receive(data)`, then send any resulting responses and Raft messages."""

    def connected(self, connection: InboundConnection) -> None:
        """Register a new connection."""

    def disconnected(self, connection: InboundConnection) -> None:
        """Unregister a connection."""

    def answered(self, connection: InboundConnection) -> None:
        """Schedule the sending of the responses that are buffered in `connection`."""

    def admit(self, greeting: Hello) -> bool:
        """Return whether to accept Raft messages from the server that sent the handshake frame."""

    def receive(self, server: str, body: bytes) -> None:
        """Process the encoded Raft message `body` from the server with the ID `server`."""

    def refuse(self, kind: int, data: bytes) -> Answer | None:
        """Return an error response if a request is denied; None if the request is allowed."""

    def status(self) -> Answer:
        """Return the response to `STATUS_REQUEST`."""

    def cover(self, kind: int, answer: Answer) -> Answer:
        """Return the response to send to a remote client, which is normally `answer` itself.

        If `Replica.tells_waiting` is false, the response to a blocking query omits the result, and
        only signals that the result may have changed.
        """

    def submit(
        self, kind: int, data: bytes, reply: Callable[[Answer], None], source: Hashable
    ) -> int:
        """Start processing a request, and return a number that identifies the request.

        `reply` is called once with the response, unless the caller first abandons the request by
        passing its number to `forget`.
        """

    def forget(self, number: int) -> None:
        """Abandon a request. `number` is the value that `submit` returned."""


class InboundConnection(FramedConnection):
    """An inbound connection from a server or a client.

    Attributes:
        client: What the client has stated about itself.
    """

    def __init__(self, server: Host) -> None:
        super().__init__()
        self._parser = FrameParser(GREETING_BYTES_MAX)
        self._server = server
        self._greeting: Hello | None = None
        self._cluster = ""  # the client's, until the server is known to belong to it
        self._has_stated = False
        self._has_begun = False
        self._epoch = 0  # see `TlsPolicy`
        # The requests in flight: maps the client's request numbers to the server's.
        self._requests: dict[int, int] = {}
        self._write_sizes: dict[int, int] = {}  # by the client's request number
        self._write_bytes = 0
        self._is_congested = False
        # Closes the connection if the handshake, or a frame, is not complete in time.
        self._deadline: asyncio.TimerHandle | None = None
        self._gathered = 0  # the value of `FrameParser.gathered` when the incomplete frame began
        self._keepalive_at, self._has_replied = 0.0, False

    @property
    def number(self) -> int:
        """The socket's file descriptor; -1 if there is no socket."""
        own = None if self.transport is None else self.transport.get_extra_info("socket")
        return -1 if own is None else int(own.fileno())

    @property
    def is_idle(self) -> bool:
        """Whether the peer is a client (not another server) and has no request in flight."""
        is_client = self._greeting is not None and self._greeting.role == "client"
        return is_client and not self._requests and not self._parser.waiting

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Register the connection, and start the handshake timeout (called by asyncio)."""
        super().connection_made(transport)
        self._server.connected(self)
        self._close_in(HANDSHAKE_TIMEOUT)

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's API
        """Drop all pending requests (called by asyncio)."""
        self._close_in(None)
        self._server.disconnected(self)
        for number in self._requests.values():
            self._server.forget(number)
        self._requests.clear()
        self.transport = None

    def _close_in(self, seconds: float | None) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
        loop = asyncio.get_running_loop()
        self._deadline = None if seconds is None else loop.call_later(seconds, self.close)

    def data_received(self, data: bytes) -> None:
        """Process received bytes (called by asyncio).

        The connection's first bytes determine whether the peer uses TLS.
        """
        if not self._has_begun:
            self._has_begun = True
            try:
                self.session = self._server.security.accepting(data)
                self._epoch = self._server.security.epoch if self.session else 0
            except WireError as error:
                self.malformed(error)
                self.close()
                return
        elif self.session is not None and self._is_outdated():
            self.close()  # a peer that has a current key reconnects
            return
        self._server.take_in(super().data_received, data)
        if self._greeting is not None and (self._parser.waiting or self._deadline is not None):
            self._limit_frame()

    def _limit_frame(self) -> None:
        """Set the deadline for receiving the rest of an incomplete frame.

        Also report the number of buffered bytes to the server's `limiter`, which closes connections
        if their incomplete frames use too much memory in total.
        """
        size, gathered = self._parser.waiting, self._parser.gathered
        if size and self._greeting is not None and self._greeting.role == "client":
            self._keep_alive()
        if not size:
            self._close_in(None)
        elif self._deadline is None or gathered != self._gathered:
            self._close_in(FRAME_TIME)
        self._gathered = gathered
        self._server.limiter.holds(self, size)

    def _keep_alive(self) -> None:
        """Show that the server is alive, because the client's pings wait behind its upload."""
        now = asyncio.get_running_loop().time()
        if self._deadline is None or self._has_replied:
            self._keepalive_at, self._has_replied = now + KEEPALIVE_INTERVAL, False
        elif now >= self._keepalive_at:
            self._keepalive_at = now + KEEPALIVE_INTERVAL
            # No request has this number, and a `Retry` is no statement, so clients discard it.
            self.write(encode_reply(STATEMENT, Retry("receiving")))

    def _is_outdated(self) -> bool:
        return self.session is not None and self._epoch != self._server.security.epoch

    def want_to_write(self) -> None:
        """Schedule this connection's pending responses for the server's next batch of writes."""
        self._server.answered(self)

    def malformed(self, error: WireError) -> None:
        """Log a rate-limited warning that the connection is closed because of `error`."""
        self._server.warnings.tell(str(error), asyncio.get_running_loop().time())

    def received(self, body: bytes) -> None:
        """Handle one frame: the handshake, a server's Raft message or a client's request."""
        greeting = self._greeting
        if greeting is None:
            self._greet(decode_hello(body))
        elif greeting.role == "server":
            self._server.receive(greeting.id, body)
        else:
            self._request(*decode_request(body))

    def _greet(self, greeting: Hello) -> None:
        self._close_in(None)
        self._greeting, self._cluster = greeting, greeting.cluster
        self._parser.limit = FRAME_BYTES_MAX
        self._server.limiter.greeted(self)
        if greeting.role == "server" and not self._server.admit(greeting):
            self.close()  # the peer reconnects, and this server may have joined the cluster by then

    def _request(self, kind: int, number: int, data: bytes) -> None:
        requests = self._requests
        if kind == RequestKind.CANCEL:
            if number in requests:
                self._server.forget(requests.pop(number))
                self._finished(number)
        elif kind == RequestKind.PING and number == STATEMENT and data:
            self._has_stated = True
            self.state_capabilities()
        elif kind == RequestKind.PING:  # after a network pause, pings may share a number
            self._reply_now(number, Done(b""))
        elif number in requests:
            raise WireError("two requests have the same request number")
        elif len(requests) >= REQUESTS_MAX:
            self._reply_now(number, Retry("this client has too many requests in flight"))
        elif answer := self._immediate_answer(kind, data):
            self._reply_now(number, answer)
        else:
            requests[number] = 0
            requests[number] = self._server.submit(
                kind, data, lambda it: self._reply(number, self._server.cover(kind, it)), self
            )
            if kind == RequestKind.WRITE:
                self._write_sizes[number] = len(data)
                self._write_bytes += len(data)
                if self._write_bytes > WRITE_BYTES_MAX and self.transport is not None:
                    self.transport.pause_reading()

    def _immediate_answer(self, kind: int, data: bytes) -> Answer | None:
        if refusal := (self._cluster and self._check_cluster()) or self._server.refuse(kind, data):
            return refusal
        # Idle clients poll the status, and `submit` would take two more iterations of the loop.
        is_status = data == STATUS_REQUEST and kind == RequestKind.STALE
        return self._server.status() if is_status else None

    def _check_cluster(self) -> Answer | None:
        if (own := self._server.cluster) == self._cluster:
            self._cluster = ""  # a server never changes its cluster
            return None
        return Retry("the server belongs to another cluster") if own else None

    def _finished(self, number: int) -> None:
        was_paused = self._write_bytes > WRITE_BYTES_MAX
        self._write_bytes -= self._write_sizes.pop(number, 0)
        if was_paused and not self._is_congested:
            self.resume_writing()

    def pause_writing(self) -> None:
        self._is_congested = True
        super().pause_writing()

    def resume_writing(self) -> None:
        """Read again, unless too many writes are unanswered."""
        self._is_congested = False
        if self._write_bytes <= WRITE_BYTES_MAX:
            super().resume_writing()

    def state_capabilities(self) -> None:
        """Send the server's capabilities, if the client has stated its own."""
        if self._has_stated:
            self._reply_now(STATEMENT, Done(encode_capabilities(self._server.capabilities)))

    def _reply(self, number: int, answer: Answer) -> None:
        if self._is_outdated():
            self.close()
        elif self._requests.pop(number, None) is not None:
            self._finished(number)
            if self.unread > BACKLOG_MAX:
                answer = Retry("the client has not read earlier responses on this connection")
            elif type(answer) is Retry and (delay := self._server.limiter.retry_delay(self)):
                asyncio.get_running_loop().call_later(delay, self._reply_now, number, answer)
                return
            self._reply_now(number, answer)

    def _reply_now(self, number: int, answer: Answer) -> None:
        self._has_replied = True
        self.write_soon(encode_reply(number, answer))
