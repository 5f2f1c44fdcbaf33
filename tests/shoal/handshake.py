"""A handshake of TLS in memory."""

from __future__ import annotations

import ssl

from shoal.node.wire.tls import Session


def shake_hands(server: Session, client: Session | None) -> bool:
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
