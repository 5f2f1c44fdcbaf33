"""TLS on the bytes of one connection; it knows no sockets.

asyncio's own TLS copies each byte between several buffers and calls back per write. Here the frames
of one turn of the loop are encrypted together.
"""

from __future__ import annotations

import ssl
from typing import Final

#: The first byte of a connection by TLS. A greeting in plain begins with 0.
HELLO: Final = 0x16

#: The most bytes of a record. To read more costs more: it takes a buffer of that size each time.
_RECORD_BYTES: Final = 1 << 14


class TlsStream:
    """One side of a TLS connection.

    Args:
        context: The certificates.
        accepts: Whether the other side has opened the connection.
        name: The name that the other side's certificate has to have; None for any.

    Attributes:
        is_ready: Whether the other side has proved who it is, so that `send` may be called.
    """

    def __init__(self, context: ssl.SSLContext, *, accepts: bool, name: str | None = None) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, accepts, name)
        self.is_ready = False

    def receive(self, data: bytes) -> bytes:
        """Return the plain bytes in those that came; `take` may have an answer afterwards.

        Raises:
            ssl.SSLError: The other side is not trusted, has ended, or sends nonsense.
        """
        self._incoming.write(data)
        if not self.is_ready:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                return b""
            self.is_ready = True
        parts = []
        while self._incoming.pending or self._tls.pending():
            try:
                part = self._tls.read(_RECORD_BYTES)
            except ssl.SSLWantReadError:
                break
            if not part:
                raise ssl.SSLZeroReturnError("the other side has ended the connection")
            parts.append(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def begin(self) -> None:
        """Begin the handshake, on the side that has opened the connection."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return

    def send(self, data: bytes) -> None:
        """Encrypt bytes; `take` returns them."""
        sent = self._tls.write(data)
        while sent < len(data):  # a record at a time
            sent += self._tls.write(memoryview(data)[sent:])

    def take(self) -> bytes:
        """Return the bytes for the other side, and forget them."""
        return self._outgoing.read() if self._outgoing.pending else b""
