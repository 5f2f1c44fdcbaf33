"""The frames between nodes: a handshake, then either Raft messages or requests and replies.

This module defines the encoding and does no I/O. Every frame is a length (4 bytes, big-endian) and
a body; see `framing`.

    handshake  version, role ("server" or "client"), id, cluster: the first frame of a connection
    message    a Raft message in the format of `raft.codec`; there is no reply
    request    kind (1 byte), number (8 bytes), data
    reply      kind (1 byte), number (8 bytes), data; replies may arrive in any order

The number is a request ID: a reply carries the number of its request. Requests and replies have a
fixed-size header, which is fast to parse: a busy server handles ten thousand requests per second.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, NamedTuple, assert_never

import msgpack

from shoal.runtime.node.wire.framing import FRAME_BYTES_MAX, WireError, frame
from shoal.runtime.node.wire.responses import (
    Answer,
    Done,
    Gone,
    Opened,
    Oversized,
    Refused,
    Retry,
)

VERSION: Final = 2

_HEAD: Final = 9
_CLUSTER_MAX: Final = 64


class RequestKind(IntEnum):
    """The kinds of requests."""

    WRITE = 0
    """A write in the encoding of `raft.sessions`. The write is applied at most once."""
    READ = 1
    """A linearizable read, which any server can serve."""
    STALE = 2
    """A read from the server's local replica, which may be stale."""
    WAIT = 3
    """A blocking query, which returns once its result may have changed; see `encode_wait`."""
    CANCEL = 4
    """Cancels the pending request that has the same request number. There is no reply."""
    PING = 5
    """A liveness check, to which the server replies immediately; see also `capabilities`."""
    WATCH = 6
    """A long poll for key changes, starting at a position in the history; see `encode_watch`."""
    RELAY = 7
    """A request that the server passes to its application, and not to the store.

    The Consul agent uses this kind for logins, keyring operations and requests for other
    datacenters. A server whose application has no handler rejects the request.
    """


_LAST_KIND: Final = int(max(RequestKind))


class Hello(NamedTuple):
    """The first frame of a connection.

    Attributes:
        role: "server" if the connection carries Raft messages; "client" if it carries requests.
        id: The sender's server ID if `role` is "server", or the sender's name if `role` is
            "client".
        cluster: The sender's cluster ID, which is "" for a client that has none yet. A server of
            another cluster refuses the client's requests.
    """

    role: str
    id: str
    cluster: str = ""


def encode_hello(greeting: Hello) -> bytes:
    """Return the first frame of a connection.

    >>> decode_hello(encode_hello(Hello("server", "n1.8f03", "c4d2"))[4:])
    Hello(role='server', id='n1.8f03', cluster='c4d2')
    """
    return frame(msgpack.packb((VERSION, greeting.role, greeting.id, greeting.cluster)))


def decode_hello(body: bytes) -> Hello:
    """Decode a handshake frame.

    Raises:
        WireError: `body` is not a handshake frame of this version.
    """
    try:
        parts = msgpack.unpackb(body, use_list=False, max_array_len=8, max_map_len=0)
    except (ValueError, TypeError):
        raise WireError("the peer's first frame is not a handshake frame") from None
    match parts:
        case (2, ("server" | "client") as role, str(id_), str(cluster)) if (
            0 < len(id_) < 256 and len(cluster) <= _CLUSTER_MAX
        ):
            return Hello(role, id_, cluster)
    raise WireError(f"the peer's first frame is not a handshake frame of version {VERSION}")


def encode_request(kind: RequestKind, number: int, data: bytes = b"") -> bytes:
    """Return a request as a frame.

    >>> decode_request(encode_request(RequestKind.READ, 7, b"get a")[4:])
    (1, 7, b'get a')
    """
    return _framed(kind, number, data)


def _framed(kind: int, number: int, data: bytes) -> bytes:
    size = _HEAD + len(data)
    if size > FRAME_BYTES_MAX:
        raise ValueError(f"a frame may have at most {FRAME_BYTES_MAX} bytes, not {size}")
    return ((size << 72) | (kind << 64) | number).to_bytes(4 + _HEAD, "big") + data


def decode_request(body: bytes) -> tuple[int, int, bytes]:
    """Decode a request frame's body to its `RequestKind` value, request number and payload.

    Raises:
        WireError: `body` is not a request.
    """
    if len(body) < _HEAD or body[0] > _LAST_KIND:
        raise WireError(
            "the frame is not a request: the header is truncated or has an unknown type"
        )
    return body[0], int.from_bytes(body[1:_HEAD], "big"), body[_HEAD:]


_DONE, _OPENED, _OVERSIZED, _GONE, _REFUSED, _RETRY, _PART = range(7)

#: Maximum bytes of a response per frame; longer responses are sent in parts.
PART_BYTES: Final = 1 << 20


def encode_reply(number: int, answer: Answer) -> bytes:
    """Encode a reply as one frame, or as several frames if the reply is long.

    >>> decode_reply(encode_reply(7, Retry("this server does not lead", "n2"))[4:])
    (7, Retry(reason='this server does not lead', leader='n2'))
    """
    kind, data = _DONE, b""
    match answer:
        case Done(data) if len(data) > PART_BYTES:
            parts = [data[at : at + PART_BYTES] for at in range(0, len(data), PART_BYTES)]
            kinds = [_PART] * (len(parts) - 1) + [_DONE]
            return b"".join(
                _framed(kind, number, part) for kind, part in zip(kinds, parts, strict=True)
            )
        case Done(data):
            pass
        case Opened(session):
            kind, data = _OPENED, session.to_bytes(8, "big")
        case Oversized():
            kind = _OVERSIZED
        case Gone():
            kind = _GONE
        case Refused(reason):
            kind, data = _REFUSED, reason.encode()
        case Retry(reason, leader):
            kind, data = _RETRY, f"{leader or ''}\0{reason}".encode()
        case _:
            assert_never(answer)
    return _framed(kind, number, data)


def decode_part(body: bytes) -> tuple[int, bytes] | None:
    """Decode a frame that holds one part of a long response; return (request number, data).

    Return None for any other frame, and also for the last part, which `decode_reply` decodes.

    >>> decode_part(encode_reply(7, Done(b"." * (PART_BYTES + 1)))[4 : 4 + 9 + PART_BYTES])[0]
    7
    """
    if len(body) < _HEAD or body[0] != _PART:
        return None
    return int.from_bytes(body[1:_HEAD], "big"), body[_HEAD:]


def decode_reply(body: bytes) -> tuple[int, Answer]:
    """Decode a reply frame; return the number of the request, and the response.

    If a response was split into several frames, `body` must be the last of those frames. The
    result then contains only the last frame's part of the response.

    Raises:
        WireError: `body` is not a reply.
    """
    if len(body) < _HEAD:
        raise WireError("the frame is not a reply: the frame is truncated or has an unknown type")
    number, data = int.from_bytes(body[1:_HEAD], "big"), body[_HEAD:]
    kind = body[0]
    if kind == _DONE:
        return number, Done(data)
    if kind == _OPENED and len(data) == 8:
        return number, Opened(int.from_bytes(data, "big"))
    if kind == _OVERSIZED:
        return number, Oversized()
    if kind == _GONE:
        return number, Gone()
    text = data.decode(errors="replace")
    if kind == _REFUSED:
        return number, Refused(text)
    if kind == _RETRY:
        leader, _, reason = text.partition("\0")
        return number, Retry(reason, leader or None)
    raise WireError("the frame is not a reply: the frame is truncated or has an unknown type")
