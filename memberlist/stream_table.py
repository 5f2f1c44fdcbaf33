"""The open streams of a member: their deadlines, buffers and limits.

Each stream carries one request and at most one response. This module frames, sends and decodes
them without interpreting them; exchange.py decides what they contain. The driver handles the
sockets, and wire/streams.py handles the encoding.

Source: memberlist `net.go`. SWIM has no streams.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple, TypeAlias

from attrs import define

from memberlist.core import Core
from memberlist.errors import DecodeError, QueueFull
from memberlist.node import Address
from memberlist.timers import Timer
from memberlist.transports import Messages, Sockets
from memberlist.wire.codec import encode_error
from memberlist.wire.compressor import Compressor
from memberlist.wire.messages import StreamMessage
from memberlist.wire.security import Keyring
from memberlist.wire.streams import (
    StreamDecoder,
    StreamLimits,
    compress_within_limits,
    seal_stream,
)

#: The idle time in seconds after which an inbound stream may be evicted if there are too many
#: streams.
SILENCE_MAX = 1.0


class Failure(NamedTuple):
    """Why a stream ended without a message. `reason` is as in `StreamRejected`."""

    reason: str
    detail: str = ""


Result: TypeAlias = StreamMessage | Failure


@define(eq=False)
class Stream:
    """One open stream.

    Attributes:
        number: The stream's ID, which is even for an outbound stream and odd for an inbound stream.
        request: Sends the request when an outbound stream has connected; None if it is inbound.
        ended: Called once, with the peer's message or the failure. The stream is closed before the
            call, except that an inbound stream stays open for the response to its message.
        heard_at: When the stream was created or last received data.
        silence: The idle time in seconds after which the stream times out, if there is one.
        opened_at: When an outbound stream connected.
        may_be_lost: Whether the peer may drop the sent frame without an error response. A peer
            closes a TCP connection without reading a frame that exceeds its limits, and the
            resulting reset can discard the response. This member's limits stand for the peer's.
    """

    number: int
    peer: Address
    decoder: StreamDecoder
    request: Callable[[Stream], None] | None
    ended: Callable[[Stream, Result], None]
    began_at: float
    heard_at: float
    silence: float | None = None
    opened_at: float | None = None
    timer: Timer | None = None
    may_be_lost: bool = False

    @property
    def is_inbound(self) -> bool:
        return self.request is None


class StreamTable:
    """Holds one member's open streams, and handles what the driver reports about them.

    The application may change the keys in `keyring` at any time. `serve` is the function
    `Stream.ended` of every inbound stream.
    """

    def __init__(
        self,
        core: Core,
        transport: Sockets | Messages,
        keyring: Keyring | None,
        entropy: Callable[[int], bytes],
        serve: Callable[[Stream, Result], None],
    ) -> None:
        self._core = core
        self._transport = transport
        self._keyring = keyring
        self._entropy = entropy
        self._serve = serve
        config = core.config
        self._timeout = config.stream_timeout
        self._limits = StreamLimits(
            frame_size=config.frame_size_max,
            decompressed_size=config.stream_decompressed_max,
            nodes=config.push_pull_nodes_max,
            user_state_size=config.user_state_size_max,
            user_message_size=config.user_message_size_max,
        )
        self._compressor = Compressor() if config.compression else None
        # Ordered by idle time, longest first.
        self._streams: dict[int, Stream] = {}
        # The total number of bytes that all decoders buffer. Invariant: at most
        # `streams_buffered_max`.
        self._buffered = 0
        self._accepted = 0
        self._next_opened = 2
        self._next_accepted = 1

    def __len__(self) -> int:
        return len(self._streams)

    def require_room(self) -> None:
        """Check that fewer than `Config.outbound_streams_max` outbound streams are open."""
        limit = self._core.config.outbound_streams_max
        if len(self._streams) - self._accepted >= limit:
            raise QueueFull("outbound streams", limit)

    def open(
        self,
        to: Address,
        request: Callable[[Stream], None],
        ended: Callable[[Stream, Result], None],
        *,
        timeout: float | None = None,
        silence: float | None = None,
    ) -> int:
        """Open a stream, and return its number. `Stream` describes the arguments.

        The stream times out after `timeout` seconds, by default `Config.stream_timeout`. With
        `silence`, the connection and each arrival of data extend that time, up to the default.
        """
        timeout = timeout or self._timeout
        stream = self._new(self._next_opened, to, request, ended, timeout)
        stream.silence = silence
        self._next_opened += 2
        self._core.stats.streams_opened += 1
        if self._transport.open(stream.number, to, timeout):
            self.opened(stream.number)
        return stream.number

    def _new(
        self,
        number: int,
        peer: Address,
        request: Callable[[Stream], None] | None,
        ended: Callable[[Stream, Result], None],
        timeout: float,
    ) -> Stream:
        config, now = self._core.config, self._core.now
        decoder = StreamDecoder(
            label=config.label,
            label_check_skipped=config.label_check_skipped,
            keyring=self._keyring,
            verify_incoming=config.verify_incoming,
            reply=request is not None,
            limits=self._limits,
        )
        stream = Stream(number, peer, decoder, request, ended, began_at=now, heard_at=now)
        stream.timer = self._core.timers.arm(now + timeout, self._timed_out, stream)
        self._streams[number] = stream
        return stream

    def _extend(self, stream: Stream) -> None:
        if stream.silence is not None:
            at = min(self._core.now + stream.silence, stream.began_at + self._timeout)
            stream.timer = self._core.timers.move(stream.timer, at, self._timed_out, stream)

    def send(self, stream: Stream, *parts: bytes, eof: bool = False, compress: bool = True) -> None:
        """Send the request or the response of a stream, which is the concatenation of `parts`."""
        config = self._core.config
        encrypted = self._keyring and config.verify_outgoing
        # A frame that exceeds the limits is still sent, because the peer's limits may be higher.
        message, fits = compress_within_limits(
            parts,
            self._limits,
            compressor=self._compressor if compress else None,
            encryption_version=config.encryption_version if encrypted else None,
        )
        stream.may_be_lost = not fits and isinstance(self._transport, Sockets)
        data = seal_stream(
            message,
            label=config.label,
            keyring=self._keyring,
            verify_outgoing=config.verify_outgoing,
            encryption_version=config.encryption_version,
            compression=False,
            entropy=self._entropy,
            reply=stream.is_inbound,
        )
        self._transport.send(stream.number, data, eof=eof)

    def close(self, stream: Stream) -> None:
        """Close a stream; data and events that arrive for the stream later are ignored."""
        self._buffered -= stream.decoder.pending
        self._core.timers.cancel(stream.timer)
        del self._streams[stream.number]
        self._accepted -= stream.is_inbound
        self._transport.close(stream.number)

    def fail(self, stream: Stream, reason: str, detail: str = "") -> None:
        """Close a stream, and pass the failure to its function `ended`."""
        self.close(stream)
        stream.ended(stream, Failure(reason, detail))

    def _timed_out(self, stream: Stream) -> None:
        self.fail(stream, "timeout")

    def stop(self) -> None:
        """Fail every stream, because this member has left the cluster."""
        for stream in list(self._streams.values()):
            self.fail(stream, "left")

    # --- what the driver reports -------------------------------------------------------------

    def accepted(self, source: Address) -> int:
        """Accept an inbound stream and return its number. At `streams_max`, close one."""
        number = self._next_accepted
        self._next_accepted += 2
        self._core.stats.streams_accepted += 1
        if self._accepted == self._core.config.streams_max:
            oldest = next(each for each in self._streams.values() if each.is_inbound)
            if self._core.now - oldest.heard_at >= SILENCE_MAX:
                self.fail(oldest, "too-many-streams")
        self._accepted += 1
        stream = self._new(number, source, None, self._serve, self._timeout)
        if self._accepted > self._core.config.streams_max:
            self.send(stream, encode_error("too many streams at once, try again"))
            self.fail(stream, "too-many-streams")
        return number

    def opened(self, number: int) -> None:
        """Build and send the request of a stream that has just connected.

        Building the request this late ensures that a push/pull request contains the current member
        list.
        """
        stream = self._streams.get(number)
        if stream is None or stream.request is None or stream.opened_at is not None:
            return
        stream.opened_at = self._core.now
        self._extend(stream)
        stream.request(stream)

    def received(self, number: int, data: bytes) -> None:
        """Process bytes received on the stream `number`; close the stream if they are malformed."""
        stream = self._streams.get(number)
        if stream is None:
            return
        try:
            message = self._feed(stream, data)
        except DecodeError as error:
            detail = str(error)
            if stream.is_inbound:
                self.send(stream, encode_error(detail))
            elif error.reason == "decrypt":
                # A response has no label header, but its encryption authenticates the label.
                detail += "; check that the peer has the same key and the same label"
            self.fail(stream, error.reason, detail)
            return
        if message is None:
            stream.heard_at = self._core.now
            self._streams[number] = self._streams.pop(number)
            self._extend(stream)
            return
        if refused := stream.decoder.refused:
            detail = f"invalid member records skipped in a push/pull message: {refused}"
            self._core.reject(stream.peer, stream.decoder.refusal, detail)
        if not stream.is_inbound:
            self.close(stream)
        stream.ended(stream, message)

    def _feed(self, stream: Stream, data: bytes) -> StreamMessage | None:
        """Pass bytes to a stream's decoder; raise if `streams_buffered_max` is exceeded."""
        self._buffered -= stream.decoder.pending
        message = stream.decoder.feed(data)
        self._buffered += stream.decoder.pending
        if self._buffered > self._core.config.streams_buffered_max:
            raise DecodeError(
                "too-large", "the data buffered for all streams exceeds streams_buffered_max"
            )
        return message

    def closed(self, number: int, error: str = "") -> None:
        """Handle a stream that the peer has closed, or that could not connect."""
        if (stream := self._streams.get(number)) is not None:
            was_connected = stream.is_inbound or stream.opened_at is not None
            self.fail(stream, "closed" if was_connected else "unreachable", error)

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        serving = [stream for stream in self._streams.values() if stream.is_inbound]
        assert len(serving) == self._accepted <= self._core.config.streams_max
        assert all(stream.timer is not None for stream in self._streams.values())
        held = sum(stream.decoder.pending for stream in self._streams.values())
        assert held == self._buffered <= self._core.config.streams_buffered_max
