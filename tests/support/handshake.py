"""An in-memory TLS handshake."""

from __future__ import annotations

import ssl

from shoal.base.net.tls import TlsStream


def shake_hands(server: TlsStream, client: TlsStream | None) -> bool:
    """Return whether both sides trust each other."""
    assert client is not None
    client.begin()
    try:
        for _ in range(3):
            server.receive(client.take())
            client.receive(server.take())
    except ssl.SSLError:
        return False
    return server.is_ready and client.is_ready
