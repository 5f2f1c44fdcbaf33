"""The message format for members that are addressed by name instead of by IP address.

A message contains a kind byte, the size of the sender's name (two bytes), that name in UTF-8, and a
body. The body of a `PACKET` is a memberlist packet. The body of a `REQUEST` or a `RESPONSE` is a
`Chunk`, which holds part of the data that would otherwise be sent on a TCP stream. Integers are
big-endian.

HashiCorp's memberlist has no such format, and members that use UDP and TCP never send these
messages.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct
from typing import Final

from attrs import frozen

from memberlist.errors import DecodeError
from memberlist.node import NAME_SIZE_MAX

PACKET: Final = 0xD0
REQUEST: Final = 0xD1
RESPONSE: Final = 0xD2

#: Maximum number of times that a request is sent.
ATTEMPTS_MAX: Final = 8

_HEADER: Final = Struct(">BH")
_CHUNK_HEADER: Final = Struct(">QBII")


@frozen
class Chunk:
    """One part of a request or a response.

    Attributes:
        exchange: A 64-bit ID, chosen by the requester, that links the response to the request.
        attempt: The number of earlier transmissions of the request; 0 for the first transmission.
        index: The position of this chunk, from 0.
        count: The total number of chunks in the request or response.
    """

    exchange: int
    attempt: int
    index: int
    count: int
    data: bytes


def encode_header(kind: int, sender: str) -> bytes:
    """Encode a message's header: the kind, the size of the sender's name, and that name."""
    name = sender.encode()
    return _HEADER.pack(kind, len(name)) + name


def encode_chunks(
    header: bytes, exchange: int, attempt: int, data: bytes, size_max: int
) -> Iterator[bytes]:
    """Yield the messages that carry `data`: at least one, each of at most `size_max` bytes."""
    room = size_max - len(header) - _CHUNK_HEADER.size
    starts = range(0, max(len(data), 1), room)
    for index, start in enumerate(starts):
        position = _CHUNK_HEADER.pack(exchange, attempt, index, len(starts))
        yield header + position + data[start : start + room]


def decode_envelope(message: bytes) -> tuple[int, str, bytes]:
    """Return the kind, the sender's name and the body of a message.

    Raises:
        DecodeError: The reason is `truncated`, `unknown-type` or `bad-name`.
    """
    if len(message) < _HEADER.size:
        raise DecodeError(
            "truncated", f"the message is shorter than its header ({len(message)} bytes)"
        )
    kind, size = _HEADER.unpack_from(message)
    if kind not in (PACKET, REQUEST, RESPONSE):
        raise DecodeError("unknown-type", f"unknown message type {kind}")
    end = _HEADER.size + size
    if not 0 < size <= NAME_SIZE_MAX or end > len(message):
        raise DecodeError(
            "bad-name",
            f"the sender's name is empty, too long or truncated (declared size: {size} bytes)",
        )
    try:
        return kind, message[_HEADER.size : end].decode(), message[end:]
    except UnicodeDecodeError:
        raise DecodeError("bad-name", "the sender's name is not UTF-8") from None


def decode_chunk(body: bytes) -> Chunk:
    """Decode a message body that contains one chunk (fragment) of a request or a response.

    Raises:
        DecodeError: The body is invalid. The error's `reason` is `truncated` or `bad-field`.
    """
    if len(body) < _CHUNK_HEADER.size:
        raise DecodeError("truncated", f"the chunk is shorter than its header ({len(body)} bytes)")
    exchange, attempt, index, count = _CHUNK_HEADER.unpack_from(body)
    if index >= count or attempt >= ATTEMPTS_MAX:
        raise DecodeError(
            "bad-field",
            f"the chunk's index ({index} of {count}) or attempt number ({attempt}) is out of range",
        )
    return Chunk(exchange, attempt, index, count, body[_CHUNK_HEADER.size :])
