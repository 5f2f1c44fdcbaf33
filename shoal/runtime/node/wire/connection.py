"""Framed TCP connections between nodes.

This module owns the sockets and limits their buffers. It does not interpret frames.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from typing import Final, cast

from shoal.base.net.tls import TlsStream
from shoal.runtime.node.wire.framing import FrameParser, WireError

#: Maximum number of unsent bytes that are buffered for one socket. Above this limit, Raft messages
#: are dropped, which Raft tolerates, and client requests get a `Retry` response.
BACKLOG_MAX: Final = 32 << 20

#: The number of connections that may wait to be accepted.
BACKLOG: Final = 1024

#: Maximum number of frames queued while a connection is being established.
EARLY_MAX: Final = 64

#: Seconds that a new connection has to complete the handshake.
HANDSHAKE_TIMEOUT: Final = 5.0

#: The connect timeout in seconds. The kernel retransmits a lost SYN after 1 s and then backs off,
#: so after a network outage a new connection attempt succeeds sooner than a pending attempt would.
CONNECT_TIMEOUT: Final = 2.0

#: Seconds after which a connection is closed if the peer does not acknowledge sent data. By default
#: the kernel would retransmit for 15 minutes.
SILENCE_MAX: Final = 2.0

#: Seconds between two attempts to connect to a server.
RECONNECT: Final = 0.2


class FramedConnection(asyncio.Protocol):
    """A TCP connection that carries length-prefixed frames, which subclasses interpret.

    By default, the connection stops reading while its write buffer is full. This applies
    backpressure to a peer that does not read its responses.

    Attributes:
        transport: None before the connection is made, and after it is closed.
        session: The TLS session that encrypts the connection; None for plaintext.
    """

    def __init__(self) -> None:
        self.transport: asyncio.Transport | None = None
        self.session: TlsStream | None = None
        self._parser = FrameParser()
        self._frames: list[bytes] = []
        self._frames_size = 0

    def write_soon(self, data: bytes) -> None:
        """Queue a frame; the frames of one event-loop iteration are normally written together."""
        if not self._frames:
            self.want_to_write()
        self._frames.append(data)
        self._frames_size += len(data)

    @property
    def unread(self) -> int:
        """The number of outgoing bytes that are still buffered, and have not been sent yet."""
        waiting = 0 if self.transport is None else self.transport.get_write_buffer_size()
        return waiting + self._frames_size

    def want_to_write(self) -> None:
        """Schedule `write_frames` for the start of the next event-loop iteration."""
        asyncio.get_running_loop().call_soon(self.write_frames)

    def write_frames(self) -> None:
        """Send the queued frames."""
        frames, self._frames, self._frames_size = self._frames, [], 0
        self.write(b"".join(frames))

    def write(self, data: bytes) -> None:
        """Send frames immediately."""
        if self.transport is None or self.transport.is_closing():
            return
        if self.session is not None:
            self.session.send(data)
            data = self.session.take()
        self.transport.write(data)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Configure the new transport (called by asyncio)."""
        self.transport = cast("asyncio.Transport", transport)
        self.transport.set_write_buffer_limits(high=1 << 20)
        own: socket.socket | None = transport.get_extra_info("socket")
        if own is not None and hasattr(socket, "TCP_USER_TIMEOUT"):  # only on Linux
            own.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, int(SILENCE_MAX * 1000))

    def begin(self) -> None:
        """Start the TLS handshake of an outbound connection, if the connection is encrypted.

        `ready` is called after the handshake, or immediately for a plaintext connection.
        """
        if self.session is None:
            self.ready()
        elif self.transport is not None:
            self.session.begin()
            self.transport.write(self.session.take())

    def ready(self) -> None:
        """Do nothing; a subclass overrides this hook, which is called once frames can be sent.

        With TLS, this method is called after the TLS handshake. Without TLS, `begin` calls this
        method immediately.
        """

    def data_received(self, data: bytes) -> None:
        """Receive bytes, and close the connection if they are malformed (called by asyncio)."""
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
        finally:  # send the handshake response, or the TLS alert
            if self.transport is not None and (answer := session.take()):
                self.transport.write(answer)
        if session.is_ready and not was_ready:
            self.ready()
        return data

    def received(self, body: bytes) -> None:
        """Handle one frame. Raising `WireError` closes the connection."""
        raise NotImplementedError

    def malformed(self, error: WireError) -> None:
        """Handle a protocol error, just before the connection is closed."""

    def pause_writing(self) -> None:
        """Stop reading from the connection while the write buffer is full (called by asyncio).

        This applies backpressure to a peer that does not read its responses.
        """
        if self.transport is not None and not self.transport.is_closing():
            self.transport.pause_reading()

    def resume_writing(self) -> None:
        """Resume the reading that `pause_writing` stopped.

        asyncio calls this method when the write buffer has drained.
        """
        if self.transport is not None and not self.transport.is_closing():
            self.transport.resume_reading()

    def close(self) -> None:
        """Close the connection immediately, discarding any unsent data."""
        if self.transport is not None:
            self.transport.abort()
