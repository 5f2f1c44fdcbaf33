"""TLS for the bytes of one connection, without I/O.

This module is used instead of asyncio's TLS transport, which copies each byte between several
buffers and runs a callback per write. With this module, all frames of one event-loop iteration can
be encrypted together.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from typing import Final

#: The first byte of a TLS connection. A plaintext handshake frame begins with 0.
HELLO: Final = 0x16

#: Maximum size of a TLS record in bytes, which is also the size of each read from the TLS object.
#: Larger reads are slower, because each read allocates a buffer of the requested size.
_RECORD_BYTES: Final = 1 << 14


class TlsStream:
    """One side of a TLS connection.

    Args:
        context: The SSL context with the certificates.
        accepts: Whether this is the server side of the connection.
        name: The server name to send (SNI), or None. If `context.check_hostname` is true, the
            peer's certificate must contain this name.

    Attributes:
        is_ready: Whether the handshake is complete, so that `send` may be called.
        on_peer: Receives the peer's certificate, in DER form, at the end of the handshake.
    """

    def __init__(self, context: ssl.SSLContext, *, accepts: bool, name: str | None = None) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, accepts, name)
        self.context = context
        self.is_ready = False
        self.on_peer: Callable[[bytes], None] | None = None

    def receive(self, data: bytes) -> bytes:
        """Process bytes from the peer, and return any decrypted data.

        Call `take` afterwards, because the TLS handshake may have produced bytes to send to the
        peer.

        Raises:
            ssl.SSLError: The peer is not trusted, has closed the connection, or sent invalid data.
        """
        self._incoming.write(data)
        if not self.is_ready:
            try:
                self._tls.do_handshake()
            except ssl.SSLWantReadError:
                return b""
            self.is_ready = True
            if self.on_peer is not None and (peer := self._tls.getpeercert(binary_form=True)):
                self.on_peer(peer)
        parts = []
        while self._incoming.pending or self._tls.pending():
            try:
                part = self._tls.read(_RECORD_BYTES)
            except ssl.SSLWantReadError:
                break
            if not part:
                raise ssl.SSLZeroReturnError("the peer closed the connection")
            parts.append(part)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def begin(self) -> None:
        """Start the handshake on the client side."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return

    def send(self, data: bytes) -> None:
        """Encrypt `data`. Call `take` to get the encrypted bytes."""
        sent = self._tls.write(data)
        while sent < len(data):  # a record at a time
            sent += self._tls.write(memoryview(data)[sent:])

    def take(self) -> bytes:
        """Return and remove the bytes that must be sent to the peer."""
        return self._outgoing.read() if self._outgoing.pending else b""
