"""The formats of the requests, log entries and responses of replicated objects.

    request    `PREFIX`, kind (1 byte), time (8 bytes), seed (8 bytes), a MessagePack body
    response   kind (1 byte), data

Objects share the Raft log with the key-value store. No command of `kvstore` begins with `PREFIX`,
so in every Shoal version the key-value store treats an object's entry as an unknown command.

To call a `@shoal.writes` method, a client sends a `CALL` request. The leader verifies that all
voters have the method, and then converts the `CALL` to a `COMMAND` entry, which the servers
execute. A leader that runs Shoal 0.1 appends the `CALL` to the log unchanged, and no server
executes a `CALL` entry.
"""

from __future__ import annotations

from hashlib import sha256
from struct import Struct
from typing import Final

import msgspec

PREFIX: Final = b"\xc1obj"

#: The prefixes of client requests: a command, a read, and `Replicated.accept_replay`.
CALL: Final = PREFIX + b"w"
QUERY: Final = PREFIX + b"r"
ACCEPT: Final = PREFIX + b"a"

#: The prefixes of the requests with which a server asks for a peer's progress and snapshot.
PROGRESS: Final = PREFIX + b"p"
FETCH: Final = PREFIX + b"f"

#: The prefixes of log entries. `COMMAND` executes calls, and `RESOLVE` carries a `Resolution`.
#: `CHECK` restarts the checksum of the results. Only leaders of Shoal 0.3 propose it.
COMMAND: Final = PREFIX + b"x"
RESOLVE: Final = PREFIX + b"s"
CHECK: Final = PREFIX + b"c"

#: The first byte of a response, which identifies the kind of response. No result of `kvstore`
#: begins with one of these bytes.
RETURNED: Final = b"\x01"
RAISED: Final = b"\x02"
TOO_LARGE: Final = b"\x03"
NOT_DEPLOYED: Final = b"\x04"
BATCH: Final = b"\x05"
UNCHANGED: Final = b"\x06"

KIND_SIZE: Final = len(CALL)
STAMP: Final = Struct(">dQ")
_BODY_OFFSET: Final = KIND_SIZE + STAMP.size


class Body(msgspec.Struct, array_like=True, frozen=True):
    """The body of a request or log entry. A release ignores the fields that later ones append.

    Attributes:
        parameters: The names of the arguments that the caller has passed.
        data: The encoded arguments.
        more: The encoded arguments of each additional call in a batch.
        fingerprints: The voters' fingerprints of the command, by version; see
            `Signature.since`. The leader sets this field; it is empty in the entries of Shoal 0.3.
        seen: For a watch, the `response_hash` of the result that the caller already has.
    """

    name: str
    method: str = ""
    parameters: tuple[str, ...] = ()
    data: bytes = b""
    more: tuple[bytes, ...] = ()
    fingerprints: dict[int, str] = {}
    seen: bytes = b""


class Resolution(msgspec.Struct, array_like=True, frozen=True):
    """Decides the commands at the log indexes `first` to `last`, whose code no server has.

    Attributes:
        fingerprints: By method, the code that replays the commands; None to discard them.
    """

    first: int
    last: int
    fingerprints: dict[str, dict[int, str]] | None = None


_DECODER: Final = msgspec.msgpack.Decoder(Body)


def encode(kind: bytes, body: Body) -> bytes:
    """Encode a request or log entry.

    The header's timestamp and random seed are left as zeros. The leader sets both fields when it
    converts a `CALL` request to a log entry; see `stamp`.
    """
    return kind + bytes(STAMP.size) + msgspec.msgpack.encode(body)


def decode(request: bytes) -> Body | None:
    """Decode the body of a replicated object's request or log entry; return None if malformed."""
    try:
        return _DECODER.decode(request[_BODY_OFFSET:])
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None


def join_responses(responses: list[bytes]) -> bytes:
    """Combine the responses to a batch of method calls into a single response."""
    return responses[0] if len(responses) == 1 else BATCH + msgspec.msgpack.encode(responses)


def split_response(response: bytes, calls: int) -> list[bytes]:
    """Split the response to a batch of `calls` method calls into one response per call.

    If the whole batch was rejected, every call receives the same rejection.
    """
    if response.startswith(BATCH):
        return msgspec.msgpack.decode(response[1:], type=list[bytes])
    return [response] * calls


def stamp(command: Body, time: float, seed: int) -> bytes:
    """Return the log entry of a command, with the time and random seed that all servers use."""
    return COMMAND + STAMP.pack(time, seed) + msgspec.msgpack.encode(command)


def response_hash(response: bytes) -> bytes:
    return sha256(response).digest()[:16]


def not_deployed(reason: str) -> bytes:
    return NOT_DEPLOYED + reason.encode(errors="replace")
