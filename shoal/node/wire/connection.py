"""TCP connections between nodes: they receive and send frames.

Owns the sockets and the limits of what may wait in them. Knows nothing of what frames mean.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from typing import Final, cast

from shoal.node.wire.framing import FrameParser, WireError
from shoal.node.wire.tls import TlsStream

#: The most bytes that wait for a socket. Beyond them Raft's messages are dropped, which Raft allows
#: for, and clients have to ask again.
BACKLOG_MAX: Final = 32 << 20

#: How many connections may wait to be accepted.
BACKLOG: Final = 1024

#: The most frames that wait for a connection to be made.
EARLY_MAX: Final = 64

#: Seconds that a new connection has to send its greeting.
HANDSHAKE_TIMEOUT: Final = 5.0

#: Seconds that a connection may take to be made. The system repeats a lost request after 1 s, and
#: then waits longer each time; so a new attempt gets through sooner once a network is back.
CONNECT_TIMEOUT: Final = 2.0

#: Seconds after which a connection breaks if the other side doesn't acknowledge what was sent. The
#: system would try for 15 minutes, less and less often.
SILENCE_MAX: Final = 2.0

#: Seconds from one attempt to reach a server to the next.
RECONNECT: Final = 0.2


class FramedConnection(asyncio.Protocol):
    """One connection; subclasses define what a frame means.

    While the other side doesn't read what we send, we don't read from it either.

    Attributes:
        transport: None before the connection is made, and after its end.
        session: Encrypts the connection; None for a plain one.
    """

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None
        self.session: TlsStream | None = None
        self._parser = FrameParser()
        self._frames: list[bytes] = []
        self._frames_size = 0

    def write_soon(self, data: bytes) -> None:
        """Send a frame together with all others of this turn of the loop: by one system call."""
        if not self._frames:
            self.want_to_write()
        self._frames.append(data)
        self._frames_size += len(data)

    @property
    def unread(self) -> int:
        """How many bytes wait because the other side doesn't read them."""
        waiting = 0 if self.transport is None else self.transport.get_write_buffer_size()
        return waiting + self._frames_size

    def want_to_write(self) -> None:
        """Have `write_frames` called at the end of this turn of the loop."""
        asyncio.get_running_loop().call_soon(self.write_frames)

    def write_frames(self) -> None:
        """Send the gathered frames."""
        frames, self._frames, self._frames_size = self._frames, [], 0
        self.write(b"".join(frames))

    def write(self, data: bytes) -> None:
        """Send frames at once."""
        if self.transport is None or self.transport.is_closing():
            return
        if self.session is not None:
            self.session.send(data)
            data = self.session.take()
        self.transport.write(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin (asyncio calls this)."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=1 << 20)
        own: socket.socket | None = transport.get_extra_info("socket")
        if own is not None and hasattr(socket, "TCP_USER_TIMEOUT"):  # Linux; else gossip tells
            own.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(SILENCE_MAX * 1000))

    def begin(self) -> None:
        """Begin a connection that we have opened: `ready` is called once it may carry frames."""
        if self.session is None:
            self.ready()
        elif self.transport is not None:
            self.session.begin()
            self.transport.write(self.session.take())

    def ready(self) -> None:
        """Called when the other side has proved who it is, or at once without encryption."""

    def data_received(self, data: bytes) -> None:
        """Receive bytes, and end the connection if they are malformed (asyncio calls this)."""
        try:
            for body in self._parser.feed(data if self.session is None else self._decrypt(data)):
                if self.transport is None or self.transport.is_closing():
                    return
                self.received(body)
        except WireError as error:
            self.malformed(error)
            self.close()

    def _decrypt(self, data: bytes) -> bytes:
        session = self.session
        assert session is not None
        was_ready = session.is_ready
        try:
            data = session.receive(data)
        except ssl.SSLError as error:
            reason = (
                getattr(error, "verify_message", "") or error.reason or "the connection is closed"
            )
            raise WireError(f"TLS: {reason}") from None
        finally:  # an answer of the handshake, or the reason of its failure
            if self.transport is not None and (answer := session.take()):
                self.transport.write(answer)
        if session.is_ready and not was_ready:
            self.ready()
        return data

    def received(self, body: bytes) -> None:
        """Handle one frame; `WireError` ends the connection."""
        raise NotImplementedError

    def malformed(self, error: WireError) -> None:
        """Called with the reason before the connection is closed."""

    def pause_writing(self) -> None:
        """Stop reading, as the other side has stopped (asyncio calls this)."""
        if self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()

    def resume_writing(self) -> None:
        """Read again (asyncio calls this)."""
        if self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()

    def close(self) -> None:
        """End the connection at once."""
        if self.transport is not None:
            self.transport.abort()
