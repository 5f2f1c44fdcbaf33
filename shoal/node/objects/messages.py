"""The formats of the requests, log entries and responses of replicated objects.

    request    `PREFIX`, kind (1 byte), time (8 bytes), seed (8 bytes), a MessagePack body
    response   kind (1 byte), data

Objects share the Raft log with the key-value store. No command of `kvstore` begins with `PREFIX`,
so in every Shoal version the key-value store treats an object's entry as an unknown command.

To call a `@shoal.writes` method, a client sends a `CALL` request. The leader verifies that all
voters have the method, and then converts the `CALL` to a `COMMAND` entry, which the servers
execute. A version 0.1 leader appends the `CALL` unchanged, and no server executes it.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

import msgspec

PREFIX: Final = b"\xc1obj"

#: The prefixes of client requests: `CALL` for a `@shoal.writes` method, and `QUERY` for a
#: `@shoal.reads` method.
CALL: Final = PREFIX + b"w"
QUERY: Final = PREFIX + b"r"

#: The prefixes of the log entries that leaders propose. `COMMAND` executes calls, `CHECK` makes
#: each server's copy of an object compute a checksum, and `VERIFY` makes each copy compare its
#: checksum with the leader's.
COMMAND: Final = PREFIX + b"x"
CHECK: Final = PREFIX + b"c"
VERIFY: Final = PREFIX + b"v"

#: The first byte of a response, which identifies the kind of response. No result of `kvstore`
#: begins with one of these bytes.
RETURNED: Final = b"\x01"
RAISED: Final = b"\x02"
TOO_LARGE: Final = b"\x03"
NOT_DEPLOYED: Final = b"\x04"
BATCH: Final = b"\x05"

KIND_SIZE: Final = len(CALL)
STAMP: Final = Struct(">dQ")
_BODY_OFFSET: Final = KIND_SIZE + STAMP.size


class Body(msgspec.Struct, array_like=True, frozen=True):
    """The body of a request.

    Attributes:
        name: The object's name.
        method: The method's name.
        parameters: The names of the arguments that the caller has passed.
        data: The encoded arguments; in a `VERIFY` entry, the leader's checksum.
        more: The encoded arguments of further calls of the same method that share this log entry.
    """

    name: str
    method: str = ""
    parameters: tuple[str, ...] = ()
    data: bytes = b""
    more: tuple[bytes, ...] = ()


_DECODER: Final = msgspec.msgpack.Decoder(Body)


def encode(kind: bytes, body: Body) -> bytes:
    """Encode a request or log entry, with the time and seed fields set to zero.

    The leader fills in these fields of a `CALL` with `stamp`.
    """
    return kind + bytes(STAMP.size) + msgspec.msgpack.encode(body)


def decode(request: bytes) -> Body | None:
    """Return the body of a request or an entry, or None if it is malformed."""
    try:
        return _DECODER.decode(request[_BODY_OFFSET:])
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None


def join_responses(responses: list[bytes]) -> bytes:
    """Combine the responses to the calls of one request into a single response."""
    return responses[0] if len(responses) == 1 else BATCH + msgspec.msgpack.encode(responses)


def split_response(response: bytes, calls: int) -> list[bytes]:
    """Split the response to a request into one response for each call.

    If the whole request was rejected, every call receives the same rejection.
    """
    if response.startswith(BATCH):
        return msgspec.msgpack.decode(response[1:], type=list[bytes])
    return [response] * calls


def stamp(call: bytes, time: float, seed: int) -> bytes:
    """Convert a client's `CALL` to a `COMMAND` log entry with the leader's time and random seed."""
    return COMMAND + STAMP.pack(time, seed) + call[_BODY_OFFSET:]
