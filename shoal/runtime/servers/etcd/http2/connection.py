"""The server side of one HTTP/2 connection: frames, streams and limits on clients.

A `Connection` has no socket. The caller passes in the received bytes, and supplies a callback that
writes the outgoing bytes. The connection passes each request to an `Owner`, which responds through
`Connection.sender`.

A client can open at most `streams_max` concurrent streams. Each stream has a flow-control window of
`stream_window` bytes.

Source: RFC 9113.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from shoal.errors import reduce_error
from shoal.runtime.servers.etcd.http2.frames import (
    ACK,
    CONTINUATION,
    DATA,
    END_HEADERS,
    END_STREAM,
    GOAWAY,
    HAS_PRIORITY,
    HEAD,
    HEAD_SIZE,
    HEADER_TABLE_SIZE,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS,
    NUMBER,
    PADDED,
    PAYLOAD_MAX,
    PING,
    PUSH_PROMISE,
    RST_STREAM,
    SETTING,
    SETTINGS,
    WINDOW_UPDATE,
    Error,
    frame,
    number_frame,
)
from shoal.runtime.servers.etcd.http2.headers import (
    HEADERS_SIZE_MAX,
    Header,
    HeaderReader,
    HeadersMalformed,
)
from shoal.runtime.servers.etcd.http2.sending import FIRST_WINDOW, WINDOW_MAX, Sender, Stream

#: The default maximum number of concurrent streams on one connection.
STREAMS_MAX: Final = 10_000

#: The default flow-control window of a stream: the number of bytes that a client may send on the
#: stream before the server has consumed the stream's messages.
STREAM_WINDOW: Final = 4 << 20

#: The connection's flow-control window in bytes; it is replenished when half is used.
CONNECTION_WINDOW: Final = 64 << 20

#: The maximum number of responses to control frames that are queued for a client that is not
#: reading from its connection.
UNREAD_MAX: Final = 10_000


class ConnectionFailed(Exception):
    """The client violated the protocol or exceeded a limit of the server."""

    def __init__(self, code: Error, reason: str) -> None:
        super().__init__(reason)
        self.code = code

    __reduce__ = reduce_error


class Owner(Protocol):
    """The callbacks through which an HTTP/2 connection delivers incoming requests."""

    def began(self, stream: Stream, headers: Sequence[Header]) -> None:
        """Handle the start of a request, whose headers have arrived on `stream`."""

    def received(self, stream: Stream, data: bytes) -> None:
        """Handle a part of a request body; `stream.has_ended` is true for the last part."""

    def was_reset(self, stream: Stream) -> None:
        """Discard the request on `stream`, because the client has reset the stream."""


class Connection:
    """The server side of an HTTP/2 connection, after the client's preface has been read.

    Args:
        owner: Receives the requests.
        write: Writes bytes to the client's socket.
        wake: Called when there is data to send. `wake` must arrange for `sender.flush` to be
            called.
        streams_max: Maximum number of concurrent streams.
        stream_window: The flow-control window of each stream in bytes. The window must be at least
            twice the size of the largest message.

    Attributes:
        sender: Sends responses, and tracks the requests in flight.
        is_over: Whether a GOAWAY frame has been queued. If so, the caller must close the socket.
        pings: The number of pings that the client has sent since the caller last reset this count.
        defers_ping: If true, the client's next ping is not acknowledged until `acknowledge_ping` is
            called or another ping arrives.
    """

    def __init__(
        self,
        owner: Owner,
        write: Callable[[bytes], None],
        wake: Callable[[], None],
        *,
        streams_max: int = STREAMS_MAX,
        stream_window: int = STREAM_WINDOW,
    ) -> None:
        self._streams_max = streams_max
        self._stream_window = stream_window
        self.pings = 0
        self.defers_ping = False
        self._deferred_ping: bytes | None = None
        self._owner = owner
        self.sender = Sender(write, wake)
        self._reader = HeaderReader()
        self._buffer = b""
        self._last = 0
        self._first_window = FIRST_WINDOW
        self._unconfirmed = 0
        # The stream ID and flags of an incomplete header block.
        self._heading: tuple[int, int] | None = None
        self._block = b""
        self._unread = 0
        self.is_over = False
        self._kinds: dict[int, Callable[[int, int, bytes], None]] = {
            DATA: self._take_data,
            HEADERS: self._take_headers,
            RST_STREAM: self._take_reset,
            SETTINGS: self._take_settings,
            PUSH_PROMISE: self._take_push,
            PING: self._take_ping,
            WINDOW_UPDATE: self._widen,
            CONTINUATION: self._take_continuation,
        }
        settings = SETTING.pack(MAX_CONCURRENT_STREAMS, streams_max)
        settings += SETTING.pack(INITIAL_WINDOW_SIZE, stream_window)
        self.sender.put(frame(SETTINGS, 0, 0, settings))
        self.sender.put(number_frame(WINDOW_UPDATE, 0, CONNECTION_WINDOW - FIRST_WINDOW))

    # --- from the socket

    def receive(self, data: bytes) -> None:
        """Process bytes from the client; on a protocol error, send GOAWAY and set `is_over`."""
        if self.is_over:
            return
        buffer = self._buffer + data if self._buffer else data
        try:
            self._buffer = self._take_frames(buffer)
        except ConnectionFailed as error:
            self.end(error.code, str(error))
        except HeadersMalformed as error:
            self.end(Error.COMPRESSION_ERROR, str(error))
        self.sender.flush()

    def set_room(self, has_room: bool) -> None:
        """Record whether the socket's send buffer has room for more data."""
        self.sender.has_room = has_room
        if has_room:
            self._unread = 0
            self.sender.flush()

    # --- from the owner

    def taken(self, stream: Stream, unread: int = 0) -> None:
        """Extend a stream's flow-control window by the number of bytes that the owner has consumed.

        `unread` is the number of received bytes that the owner still buffers. The window is
        extended only if more than half of the window was consumed and the client is still sending.
        """
        consumed = stream.unconfirmed - unread
        if consumed > self._stream_window // 2 and not stream.has_ended:
            self.sender.put(number_frame(WINDOW_UPDATE, stream.id, consumed))
            stream.unconfirmed = unread

    def ping(self) -> None:
        """Send a PING frame to check that the client is still alive."""
        self.sender.put(frame(PING, 0, 0, bytes(8)))

    def acknowledge_ping(self) -> None:
        """Stop deferring ping acknowledgements, and send the deferred one, if any.

        While `defers_ping` is true, the client's next ping is not acknowledged until this method is
        called or another ping arrives.
        """
        self.defers_ping = False
        if self._deferred_ping is not None:
            self.sender.put(frame(PING, ACK, 0, self._deferred_ping))
            self._deferred_ping = None

    def reset(self, stream: Stream, code: Error) -> None:
        """Close a stream with an RST_STREAM frame, and discard the stream's unsent data."""
        if stream.id in self.sender.streams:
            self.sender.forget(stream)
            self.sender.put(number_frame(RST_STREAM, stream.id, code))

    def end(self, code: Error = Error.NO_ERROR, reason: str = "") -> None:
        """Queue a GOAWAY frame with `code` and `reason`, and mark the connection as ended."""
        if not self.is_over:
            self.is_over = True
            payload = NUMBER.pack(self._last) + NUMBER.pack(code) + reason.encode()
            self.sender.put(frame(GOAWAY, 0, 0, payload))

    # --- frames

    def _take_frames(self, buffer: bytes) -> bytes:
        """Process all complete frames; return the remaining bytes."""
        at, end, handlers = 0, len(buffer), self._kinds
        while end - at >= HEAD_SIZE:
            start = at + HEAD_SIZE
            high, size, kind, flags, number = HEAD.unpack_from(buffer, at)
            if high or size > PAYLOAD_MAX:
                raise ConnectionFailed(
                    Error.FRAME_SIZE_ERROR, "the frame exceeds the maximum frame size"
                )
            at = start + size
            if at > end:
                return buffer[start - HEAD_SIZE :]
            number &= WINDOW_MAX
            if self._heading is not None and (kind != CONTINUATION or number != self._heading[0]):
                raise ConnectionFailed(
                    Error.PROTOCOL_ERROR,
                    "expected a CONTINUATION frame for the unfinished header block",
                )
            if kind in handlers:  # frames of other types must be ignored
                handlers[kind](flags, number, buffer[start:at])
        return buffer[at:]

    def _take_headers(self, flags: int, number: int, payload: bytes) -> None:
        if flags & PADDED:
            payload = _unpadded(payload)
        self._heading = (number, flags)
        self._add_headers(flags, payload[5:] if flags & HAS_PRIORITY else payload)

    def _take_continuation(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        if self._heading is None:
            raise ConnectionFailed(
                Error.PROTOCOL_ERROR, "CONTINUATION frame without a preceding HEADERS frame"
            )
        self._add_headers(flags, payload)

    def _take_settings(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        if not flags & ACK:
            self._set(payload)
            self._answer(frame(SETTINGS, ACK, 0))

    def _take_ping(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        if len(payload) != 8:
            raise ConnectionFailed(Error.FRAME_SIZE_ERROR, "a PING payload must be 8 bytes")
        if not flags & ACK:
            self.pings += 1
            if self.defers_ping and self._deferred_ping is None:
                self._deferred_ping = payload
            else:
                self.acknowledge_ping()
                self._answer(frame(PING, ACK, 0, payload))

    def _take_reset(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        _number(payload)
        if (stream := self.sender.streams.get(number)) is not None:
            self.sender.forget(stream)
            self._owner.was_reset(stream)

    def _take_push(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        raise ConnectionFailed(Error.PROTOCOL_ERROR, "a client must not send PUSH_PROMISE")

    def _take_data(self, flags: int, number: int, payload: bytes) -> None:
        size = len(payload)
        self._unconfirmed += size
        if self._unconfirmed > CONNECTION_WINDOW // 2:
            self.sender.put(number_frame(WINDOW_UPDATE, 0, self._unconfirmed))
            self._unconfirmed = 0
        stream = self.sender.streams.get(number)
        if stream is None:
            if number > self._last or not number:
                raise ConnectionFailed(
                    Error.PROTOCOL_ERROR, "DATA frame on a stream that was never opened"
                )
            return  # the frame was in flight when the stream ended
        if stream.has_ended:
            raise ConnectionFailed(Error.PROTOCOL_ERROR, "DATA frame after END_STREAM")
        stream.unconfirmed += size
        if stream.unconfirmed > self._stream_window:
            raise ConnectionFailed(Error.FLOW_CONTROL_ERROR, "flow-control window exceeded")
        stream.has_ended = bool(flags & END_STREAM)
        self._owner.received(stream, _unpadded(payload) if flags & PADDED else payload)

    def _add_headers(self, flags: int, part: bytes) -> None:
        assert self._heading is not None
        self._block += part
        if len(self._block) > HEADERS_SIZE_MAX:
            raise ConnectionFailed(
                Error.ENHANCE_YOUR_CALM, f"the header block exceeds {HEADERS_SIZE_MAX} bytes"
            )
        if not flags & END_HEADERS:
            return
        (number, first_flags), self._heading = self._heading, None
        block, self._block = self._block, b""
        headers = self._reader.read(block)  # always decode: it updates the HPACK table
        stream = self.sender.streams.get(number)
        if stream is not None:  # a trailer
            if stream.has_ended or not first_flags & END_STREAM:
                raise ConnectionFailed(
                    Error.PROTOCOL_ERROR,
                    "HEADERS frame after END_STREAM, or trailers without END_STREAM",
                )
            stream.has_ended = True
            self._owner.received(stream, b"")
            return
        if number <= self._last or not number % 2:
            raise ConnectionFailed(Error.PROTOCOL_ERROR, "invalid or reused stream ID")
        self._last = number
        if len(self.sender.streams) >= self._streams_max:
            self._answer(number_frame(RST_STREAM, number, Error.REFUSED_STREAM))
            return
        stream = self.sender.streams[number] = Stream(number, self._first_window)
        stream.has_ended = bool(first_flags & END_STREAM)
        self._owner.began(stream, headers)

    def _set(self, payload: bytes) -> None:
        if len(payload) % SETTING.size:
            raise ConnectionFailed(
                Error.FRAME_SIZE_ERROR, "a SETTINGS payload must be a multiple of 6 bytes"
            )
        for name, value in SETTING.iter_unpack(payload):
            if name == HEADER_TABLE_SIZE:
                self.sender.shrink_header_table()
            elif name == INITIAL_WINDOW_SIZE:
                if value > WINDOW_MAX:
                    raise ConnectionFailed(
                        Error.FLOW_CONTROL_ERROR, "SETTINGS_INITIAL_WINDOW_SIZE exceeds 2^31-1"
                    )
                change, self._first_window = value - self._first_window, value
                for stream in self.sender.streams.values():
                    stream.window += change
                    self.sender.take_turns(stream)

    def _widen(self, flags: int, number: int, payload: bytes) -> None:  # noqa: ARG002
        size = _number(payload) & WINDOW_MAX
        if not number:
            self.sender.window += size
            if not size or self.sender.window > WINDOW_MAX:
                raise ConnectionFailed(
                    Error.FLOW_CONTROL_ERROR,
                    "WINDOW_UPDATE is 0 or overflows the connection's window",
                )
        elif (stream := self.sender.streams.get(number)) is not None:
            stream.window += size
            if not size or stream.window > WINDOW_MAX:
                raise ConnectionFailed(
                    Error.FLOW_CONTROL_ERROR, "WINDOW_UPDATE is 0 or overflows the stream's window"
                )
            self.sender.take_turns(stream)

    # --- internals

    def _answer(self, data: bytes) -> None:
        """Queue a control frame that acknowledges SETTINGS or PING, or that rejects a stream.

        Raise `ConnectionFailed` if more than `UNREAD_MAX` control frames were queued while the
        socket's buffer was full. This limit protects against a client that does not read.
        """
        self.sender.put(data)
        if not self.sender.has_room:
            self._unread += 1
            if self._unread > UNREAD_MAX:
                raise ConnectionFailed(
                    Error.ENHANCE_YOUR_CALM,
                    "too many control frames from a client that does not read the responses",
                )


def _unpadded(payload: bytes) -> bytes:
    if not payload or payload[0] >= len(payload):
        raise ConnectionFailed(
            Error.PROTOCOL_ERROR, "the frame's padding length is missing or exceeds the payload"
        )
    return payload[1 : len(payload) - payload[0]]


def _number(payload: bytes) -> int:
    if len(payload) != NUMBER.size:
        raise ConnectionFailed(
            Error.FRAME_SIZE_ERROR, "a RST_STREAM or WINDOW_UPDATE payload must be 4 bytes"
        )
    return int(NUMBER.unpack(payload)[0])
