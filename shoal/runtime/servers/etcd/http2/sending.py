"""Outgoing data of one HTTP/2 connection, limited by flow control and the socket's buffer.

Data that cannot be sent yet is queued. Streams are served round-robin, so that a long
response does not delay the others.

Source: RFC 9113, section 5.2.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Final

from shoal.runtime.servers.etcd.http2.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEADERS,
    PAYLOAD_MAX,
    RST_STREAM,
    Error,
    frame,
    number_frame,
)

#: The largest flow-control window that a client may grant, in bytes.
WINDOW_MAX: Final = 2**31 - 1

#: The size in bytes of the client's flow-control windows, until the client changes them.
FIRST_WINDOW: Final = 65_535

# Frames that are buffered for a single write.
_TOGETHER: Final = 8


class Stream:
    """One request and its response.

    Attributes:
        id: The stream ID.
        call: Arbitrary state that the connection's `Owner` attaches to this stream.
        has_ended: Whether the client has finished sending.
        unconfirmed: The number of bytes received on this stream for which the server has not yet
            sent a WINDOW_UPDATE.
        window: Bytes that the client can still accept on this stream.
        waiting: Queued parts of the response, possibly followed by the trailers.
        drained: A callback that runs when all queued data has been sent. The callback does not run
            if the trailers were sent, because they end the stream.
    """

    __slots__ = ("call", "drained", "has_ended", "id", "unconfirmed", "waiting", "window")

    def __init__(self, id_: int, window: int) -> None:
        self.id = id_
        self.call: Any = None
        self.has_ended = False
        self.unconfirmed = 0
        self.window = window
        self.waiting: deque[tuple[memoryview, bytes | None]] = deque()
        self.drained: Callable[[], None] | None = None


class Sender:
    """Sends frames, and queues the data that cannot be sent yet.

    Args:
        write: Writes bytes to the client's socket.
        wake: Called when there is data to send. The function must schedule a call of `flush`.

    Attributes:
        window: The connection's HTTP/2 flow-control window: the number of bytes that the client can
            still accept.
        has_room: Whether the socket's send buffer has room for more data.
        streams: The open streams, by stream ID.
        has_responded: Set to True whenever a part of a response is sent. Only the caller resets the
            flag to False.
    """

    def __init__(self, write: Callable[[bytes], None], wake: Callable[[], None]) -> None:
        self._write = write
        self._wake = wake
        self.window = FIRST_WINDOW
        self.has_room = True
        self.has_responded = False
        self._table_update = b""
        self.streams: dict[int, Stream] = {}
        self._out: list[bytes] = []
        # Streams that have queued data and an open flow-control window.
        self._turns: dict[int, Stream] = {}

    def put(self, data: bytes) -> None:
        """Queue an encoded frame for the next `flush`, without applying flow control."""
        if not self._out:
            self._wake()
        self._out.append(data)

    def shrink_header_table(self) -> None:
        """Announce an HPACK dynamic table size of 0 in the next header block (RFC 7541, 4.2)."""
        self._table_update = b"\x20"

    def flush(self) -> None:
        """Send as much queued data as the flow-control windows and the socket's buffer allow."""
        if not self._turns:  # the common case
            if self._out:
                out, self._out = self._out, []
                self._write(b"".join(out))
            return
        while True:
            if self._out and (len(self._out) >= _TOGETHER or not self._can_go_on()):
                out, self._out = self._out, []
                self._write(b"".join(out))
            if not self._can_go_on():
                if not self._out:
                    return
                continue
            for stream in tuple(self._turns.values()):
                self._send_part(stream)

    def send(
        self, stream: Stream, data: bytes, *, head: bytes = b"", trailer: bytes | None = None
    ) -> None:
        """Send a part of a response.

        Args:
            stream: The stream; nothing is sent if it is closed.
            data: Bytes of the body.
            head: A header block to send before the data.
            trailer: A header block that ends the stream.
        """
        if self.streams.get(stream.id) is not stream:
            return
        number, size = stream.id, len(data)
        self.has_responded = True
        if not self._out:
            self._wake()
        out = self._out
        if head:
            out.append(self._headers(0, number, head))
        room = min(PAYLOAD_MAX, stream.window, self.window) if self.has_room else 0
        if stream.waiting or size > max(room, 0):
            stream.waiting.append((memoryview(data), trailer))
            self.take_turns(stream)
            return
        if size:
            stream.window -= size
            self.window -= size
            out.append(frame(DATA, 0, number, data))
        if trailer is not None:
            self._finish(stream, trailer)

    def take_turns(self, stream: Stream) -> None:
        """Add a stream to the round-robin schedule if it has queued data and window space."""
        if stream.waiting and stream.window > 0:
            if not self._turns:
                self._wake()
            self._turns[stream.id] = stream

    def forget(self, stream: Stream) -> None:
        """Remove a stream from the open streams, so that its queued data is never sent."""
        self.streams.pop(stream.id, None)
        self._turns.pop(stream.id, None)

    # --- internals

    def _headers(self, flags: int, number: int, block: bytes) -> bytes:
        if self._table_update:
            block, self._table_update = self._table_update + block, b""
        return frame(HEADERS, END_HEADERS | flags, number, block)

    def _can_go_on(self) -> bool:
        return bool(self._turns) and self.has_room and self.window > 0

    def _send_part(self, stream: Stream) -> None:
        """Send the next frame of a stream's queued data."""
        data, trailer = stream.waiting[0]
        size = max(0, min(len(data), PAYLOAD_MAX, stream.window, self.window))
        if size:
            stream.window -= size
            self.window -= size
            self.has_responded = True
            self.put(frame(DATA, 0, stream.id, bytes(data[:size])))
        if size < len(data):
            stream.waiting[0] = (data[size:], trailer)
            if stream.window <= 0:  # until the client extends the window
                del self._turns[stream.id]
            return
        stream.waiting.popleft()
        if trailer is not None:
            self._finish(stream, trailer)
        elif not stream.waiting:
            del self._turns[stream.id]
            if stream.drained is not None:
                stream.drained()

    def _finish(self, stream: Stream, trailer: bytes) -> None:
        """Send the trailers that end a stream; reset the stream if the client is still sending."""
        self.put(self._headers(END_STREAM, stream.id, trailer))
        if not stream.has_ended:
            self.put(number_frame(RST_STREAM, stream.id, Error.NO_ERROR))
        self.forget(stream)
