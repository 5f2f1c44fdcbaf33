"""The two transports for a member's packets and streams.

The `Sockets` transport emits I/O requests for a driver that has UDP and TCP sockets. The `Messages`
transport emits all packets and streams as `SendMessage` outputs, for a driver that delivers
messages to named peers. That driver may lose, duplicate or reorder messages.

Every memberlist stream carries one request and at most one response. `Messages` therefore needs no
connections. `Messages` splits the request into chunks, and retransmits the request up to five
times, until the response arrives or the stream times out. The receiver remembers a request for
twice `Config.stream_timeout`, and does not process the request again during that time. Instead, the
receiver responds to a retransmission with the cached response, if the cache had room for the
response.
"""

from __future__ import annotations

import zlib
from collections import OrderedDict
from collections.abc import Callable
from typing import Final, Protocol

from attrs import define, field

from memberlist.core import Core
from memberlist.errors import DecodeError
from memberlist.node import Address, is_valid_name
from memberlist.outputs import CloseStream, OpenStream, SendDatagram, SendMessage, SendStream
from memberlist.timers import Timer
from memberlist.wire.envelope import (
    PACKET,
    REQUEST,
    RESPONSE,
    Chunk,
    decode_chunk,
    decode_envelope,
    encode_chunks,
    encode_header,
)

#: The delays before each successive retransmission of a request, as fractions of
#: `Config.stream_timeout`.
RETRY_PAUSES: Final = (1 / 16, 1 / 8, 1 / 4, 1 / 4, 1 / 4)

#: The number of bytes that each buffered chunk counts towards `Config.streams_buffered_max`, in
#: addition to the chunk's data.
CHUNK_COST: Final = 128

#: The source that is reported for a message whose sender cannot be decoded.
UNKNOWN_SENDER: Final = ("", 0)


class Streams(Protocol):
    """The interface that is notified when a stream is accepted, receives data or is closed.

    `StreamTable` implements this interface.
    """

    def accepted(self, source: Address) -> int:
        """Register a new inbound stream from `source`; return the stream's number."""

    def received(self, number: int, data: bytes) -> None:
        """Process bytes that were received on the stream `number`."""

    def closed(self, number: int) -> None:
        """Handle the closing of the stream `number` by the peer."""


class Sockets:
    """A transport that uses UDP for packets and TCP for streams.

    The transport does no I/O. It emits outputs such as `SendDatagram` and `OpenStream`, which the
    caller executes on its sockets.
    """

    def __init__(self, core: Core) -> None:
        self._outputs = core.outputs

    def datagram(self, to: Address, data: bytes) -> None:
        self._outputs.append(SendDatagram(to, data))

    def open(self, stream: int, to: Address, timeout: float) -> bool:
        """Emit `OpenStream`, and return False because the stream is not connected yet."""
        self._outputs.append(OpenStream(stream, to, timeout))
        return False

    def send(self, stream: int, data: bytes, *, eof: bool) -> None:
        """Emit `SendStream` to write `data`, and to shut down the sending side if `eof` is true."""
        self._outputs.append(SendStream(stream, data, eof))

    def close(self, stream: int) -> None:
        self._outputs.append(CloseStream(stream))


@define(eq=False)
class _Parts:
    """The received chunks of one request or response, and the memory that they use."""

    count: int = 0
    chunks: dict[int, bytes] = field(factory=dict)
    size: int = 0
    expires: float = 0.0


@define(eq=False)
class _Request:
    """A stream that this member opened."""

    stream: int
    to: str
    exchange: int = 0
    data: bytes = b""
    attempts: int = 0
    timer: Timer | None = None
    response: _Parts = field(factory=_Parts)


@define(eq=False)
class _Served:
    """The cached response to a request, which is sent again if the request is retransmitted.

    `response` is None if the response did not fit in the cache.
    """

    expires: float
    attempt: int
    response: bytes | None


class Messages:
    """A transport that sends packets and stream data as `SendMessage` outputs.

    The outputs address peers by name, so the driver needs no UDP or TCP sockets.

    Raises:
        ValueError: A packet would not fit in `Config.message_size`.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._headers = {
            kind: encode_header(kind, core.name) for kind in (PACKET, REQUEST, RESPONSE)
        }
        config = core.config
        needed = config.datagram_size + len(self._headers[PACKET])
        if config.message_size < needed:
            raise ValueError(
                f"message_size is {config.message_size}, but a packet and this member's name need "
                f"{needed} bytes: lower datagram_size, or raise message_size"
            )
        self._requests: dict[int, _Request] = {}
        self._awaited: dict[tuple[str, int], _Request] = {}
        # Both dicts are keyed by the sender and the exchange ID, and ordered by expiry.
        self._incomplete: OrderedDict[tuple[str, int], _Parts] = OrderedDict()
        self._served: OrderedDict[tuple[str, int], _Served] = OrderedDict()
        # The data written to the inbound stream that is being served.
        self._response: list[bytes] = []
        # Bytes of incomplete requests and responses, and bytes of cached responses.
        self._buffered = self._cached = 0

    # --- sending -----------------------------------------------------------------------------

    def datagram(self, to: Address, data: bytes) -> None:
        """Send a packet to a member. `to` must be a pair of the member's name and the port 0."""
        name, port = to
        if port or not is_valid_name(name):
            self._core.stats.reject("bad-address")
        else:
            self._core.emit(SendMessage(to, self._headers[PACKET] + data))

    def open(self, stream: int, to: Address, timeout: float) -> bool:  # noqa: ARG002
        """Open a stream, and return True to indicate that the stream is ready immediately.

        This transport carries a stream's data in messages, so no connection has to be established.
        """
        self._requests[stream] = _Request(stream, to[0])
        return True

    def send(self, stream: int, data: bytes, *, eof: bool) -> None:  # noqa: ARG002
        """Send `data` on a stream that is emulated with request and response messages.

        If this member opened the stream, `data` is sent as a request. If a peer opened the stream,
        `data` is buffered as the response to the peer's request.
        """
        request = self._requests.get(stream)
        if request is None:
            self._response.append(data)
            return
        # A member that restarts with the same random seed repeats its random IDs. The checksum
        # keeps the IDs of different requests distinct.
        request.exchange = self._core.rng.getrandbits(64) ^ zlib.crc32(data)
        request.data = data
        self._awaited[request.to, request.exchange] = request
        self._attempt(request)

    def close(self, stream: int) -> None:
        """Close an outbound stream, and stop retransmitting the request that was written to it."""
        request = self._requests.pop(stream, None)
        if request is not None:
            # The request was never sent if `user_state` raised.
            self._awaited.pop((request.to, request.exchange), None)
            self._core.timers.cancel(request.timer)
            self._buffered -= request.response.size

    def _attempt(self, request: _Request) -> None:
        core = self._core
        self._send_chunks(REQUEST, (request.to, request.exchange), request.attempts, request.data)
        if request.attempts < len(RETRY_PAUSES):
            pause = RETRY_PAUSES[request.attempts] * core.config.stream_timeout
            request.timer = core.timers.arm(core.now + pause, self._attempt, request)
        request.attempts += 1

    def _send_chunks(self, kind: int, key: tuple[str, int], attempt: int, data: bytes) -> None:
        to, exchange = key
        size_max = self._core.config.message_size
        for message in encode_chunks(self._headers[kind], exchange, attempt, data, size_max):
            self._core.emit(SendMessage((to, 0), message))

    # --- receiving ---------------------------------------------------------------------------

    def receive(
        self, message: bytes, on_packet: Callable[[bytes, Address], None], streams: Streams
    ) -> None:
        """Decode a received message, and pass its content to `on_packet` or `streams`."""
        self._expire()
        source: Address = UNKNOWN_SENDER
        try:
            kind, sender, body = decode_envelope(message)
            source = (sender, 0)
            if kind == PACKET:
                on_packet(body, source)
            elif kind == REQUEST:
                self._receive_request(sender, decode_chunk(body), streams)
            else:
                self._receive_response(sender, decode_chunk(body), streams)
        except DecodeError as error:
            self._core.reject(source, error.reason, str(error))

    def _receive_request(self, sender: str, chunk: Chunk, streams: Streams) -> None:
        core, key = self._core, (sender, chunk.exchange)
        if (served := self._served.get(key)) is not None:
            if chunk.attempt > served.attempt and served.response is not None:
                served.attempt = chunk.attempt
                self._send_chunks(RESPONSE, key, chunk.attempt, served.response)
            return
        if len(self._served) >= core.config.requests_remembered_max:
            raise DecodeError(
                "too-many-streams",
                "the number of remembered requests has reached requests_remembered_max",
            )
        data = chunk.data if chunk.count == 1 else self._assemble(key, chunk)
        if data is not None:
            self._serve(key, chunk.attempt, data, streams)

    def _assemble(self, key: tuple[str, int], chunk: Chunk) -> bytes | None:
        """Store a chunk of a request; return the whole request once it is complete."""
        config = self._core.config
        parts = self._incomplete.get(key)
        if parts is None:
            if len(self._incomplete) >= config.streams_max:
                raise DecodeError(
                    "too-many-streams", "the number of incomplete requests has reached streams_max"
                )
            parts = self._incomplete[key] = _Parts(expires=self._core.now + config.stream_timeout)
        data = self._add(parts, chunk)
        if data is not None:
            self._buffered -= self._incomplete.pop(key).size
        return data

    def _serve(self, key: tuple[str, int], attempt: int, data: bytes, streams: Streams) -> None:
        stream = streams.accepted((key[0], 0))
        try:
            streams.received(stream, data)
            response = b"".join(self._response)
        finally:  # A callback may raise.
            streams.closed(stream)
            self._response.clear()
        self._send_chunks(RESPONSE, key, attempt, response)
        config = self._core.config
        fits = self._cached + len(response) <= config.streams_buffered_max
        self._cached += len(response) if fits else 0
        expires = self._core.now + 2 * config.stream_timeout
        self._served[key] = _Served(expires, attempt, response if fits else None)

    def _receive_response(self, sender: str, chunk: Chunk, streams: Streams) -> None:
        request = self._awaited.get((sender, chunk.exchange))
        if request is None:  # A duplicate, or a response that arrives after the timeout.
            return
        data = chunk.data if chunk.count == 1 else self._add(request.response, chunk)
        if data is not None:
            streams.received(request.stream, data)
            streams.closed(request.stream)

    def _add(self, parts: _Parts, chunk: Chunk) -> bytes | None:
        """Store a chunk in `parts`; return the joined data, or None if chunks are still missing."""
        if parts.chunks and chunk.count != parts.count:
            raise DecodeError(
                "bad-field",
                f"a chunk declares {chunk.count} chunks for its message, but earlier chunks "
                f"declared {parts.count}",
            )
        if chunk.index in parts.chunks:
            return None
        cost = len(chunk.data) + CHUNK_COST
        if self._buffered + cost > self._core.config.streams_buffered_max:
            raise DecodeError(
                "too-large",
                "the data buffered for incomplete messages exceeds streams_buffered_max",
            )
        self._buffered += cost
        parts.size += cost
        parts.count = chunk.count
        parts.chunks[chunk.index] = chunk.data
        if len(parts.chunks) < parts.count:
            return None
        return b"".join(parts.chunks[index] for index in range(parts.count))

    def _expire(self) -> None:
        now = self._core.now
        while self._incomplete and next(iter(self._incomplete.values())).expires <= now:
            self._buffered -= self._incomplete.popitem(last=False)[1].size
        while self._served and next(iter(self._served.values())).expires <= now:
            self._cached -= len(self._served.popitem(last=False)[1].response or b"")

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        limit = self._core.config.streams_buffered_max
        parts = [*self._incomplete.values(), *(each.response for each in self._requests.values())]
        assert sum(each.size for each in parts) == self._buffered <= limit
        responses = [each.response or b"" for each in self._served.values()]
        assert sum(map(len, responses)) == self._cached <= limit
        assert len(self._awaited) == sum(bool(each.data) for each in self._requests.values())
