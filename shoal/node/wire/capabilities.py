"""What a client and a server tell each other about themselves.

The client's first request is a `PING` with the number `STATEMENT`, whose data is its capabilities.
The reply holds the server's, and is sent again whenever they change. The client need not wait for
it. Shoal 0.4 sends no statement, and answers one with an empty reply.

A statement is a msgpack map, whose unknown keys are ignored. To extend it, add a field whose
default describes Shoal 0.4.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import msgpack

from kvstore.config import FEATURE_LEVEL
from shoal.node.wire.framing import WireError
from shoal.node.wire.messages import Hello, RequestKind, encode_hello, encode_request

#: The request number of statements; other requests are numbered from 1.
STATEMENT: Final = 0

_SIZE_MAX: Final = 4096


class Capabilities(NamedTuple):
    """One side's statement.

    Attributes:
        feature_level: The highest `kvstore` feature level whose results the sender can decode.
        requests: The values of `RequestKind` that the sender knows.
        store_version: The store version that is active on a server; 0 if it is not stated.
        cluster: A server's cluster ID; "" if it has none or does not state it.
        has_batches: Read only by Shoal 0.5.0, whose clients need it to use store version 3.
    """

    feature_level: int = 3
    requests: tuple[int, ...] = tuple(range(RequestKind.RELAY + 1))
    store_version: int = 0
    cluster: str = ""
    has_batches: bool = False


#: The capabilities of a peer that states none.
UNSTATED: Final = Capabilities()

#: The capabilities of this release. A server adds its state.
OWN: Final = Capabilities(FEATURE_LEVEL, tuple(map(int, RequestKind)), has_batches=True)


def encode_capabilities(capabilities: Capabilities) -> bytes:
    """Encode a statement.

    >>> decode_capabilities(encode_capabilities(OWN)) == OWN, decode_capabilities(b"") == UNSTATED
    (True, True)
    """
    return bytes(msgpack.packb(capabilities._asdict()))


def decode_capabilities(data: bytes) -> Capabilities:
    """Decode a statement.

    Raises:
        WireError: `data` is not a statement.
    """
    if not data:
        return UNSTATED
    try:
        fields = msgpack.unpackb(data, use_list=False) if len(data) <= _SIZE_MAX else None
    except (ValueError, TypeError):
        fields = None
    if type(fields) is dict:
        stated = Capabilities(**{name: fields[name] for name in UNSTATED._fields if name in fields})
        if list(map(type, stated)) == list(map(type, UNSTATED)):
            return stated
    raise WireError("the peer's statement of its capabilities is malformed")


def encode_greeting(hello: Hello) -> bytes:
    """Return the frames with which a client begins a connection."""
    statement = encode_request(RequestKind.PING, STATEMENT, encode_capabilities(OWN))
    return encode_hello(hello) + statement
