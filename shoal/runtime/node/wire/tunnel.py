"""The request for a tunnel to a server's store port, through any server's gossip TCP port.

    request   `PREFIX`, the length of the server ID (1 byte), the server ID
    response  `ACCEPTED`, or the end of the stream

After the response, the connection carries the bytes of an ordinary store connection, so TLS
protects it from end to end.
"""

from __future__ import annotations

from typing import Final

#: No memberlist stream and no TLS handshake begins with the first byte.
PREFIX: Final = b"Shoal tunnel 1\n"

ACCEPTED: Final = b"\x01"


def encode_tunnel_request(server: str) -> bytes:
    """Return the request for a tunnel to the server with the given ID."""
    encoded = server.encode()
    return PREFIX + bytes((len(encoded),)) + encoded
