"""The formats of the requests, log entries and responses of replicated objects.

    request    `PREFIX`, kind (1 byte), time (8 bytes), seed (8 bytes), a MessagePack body
    response   kind (1 byte), data

Objects share the Raft log with the key-value store. No command of `kvstore` begins with `PREFIX`,
so in every Shoal version the key-value store treats an object's entry as an unknown command.

To call a `@shoal.writes` method, a client sends a `CALL` request. The leader verifies that all
voters can run it, and then converts the `CALL` to a `COMMAND` entry, which the servers execute. A
rejected `CALL` is logged unchanged, and no server executes it.
"""

from __future__ import annotations

from hashlib import sha256
from struct import Struct
from typing import Final

import msgspec
from msgspec import Raw

from raft.sessions import Command, decode_request

PREFIX: Final = b"\xc1obj"

#: The prefixes of client requests: a command, a read, and `Replicated.accept_replay`.
CALL: Final = PREFIX + b"w"
QUERY: Final = PREFIX + b"r"
ACCEPT: Final = PREFIX + b"a"

#: The prefixes of the requests with which a server asks for a peer's progress and snapshot.
PROGRESS: Final = PREFIX + b"p"
FETCH: Final = PREFIX + b"f"

#: The prefixes of log entries. `COMMAND` executes calls, `CONTRACT` carries a `Contract`, and
#: `RESOLVE` a `Resolution`. `DELETE` is also the client's request. `CHECK` restarts the checksum of
#: the results; it occurs in backlogs, and in the logs of Shoal 0.3.
COMMAND: Final = PREFIX + b"x"
CONTRACT: Final = PREFIX + b"t"
DELETE: Final = PREFIX + b"d"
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
        fingerprints: The voters' fingerprints of the command, by declared version. An entry
            without them replays as one that Shoal 0.3 stored, so each new entry needs them.
        seen: For a watch, the `response_hash` of the result that the caller already has.
        contract: The `checksum` of the contract under which the leader admitted the call; 0 if
            only `fingerprints` apply.
    """

    name: str
    method: str = ""
    parameters: tuple[str, ...] = ()
    data: bytes = b""
    more: tuple[bytes, ...] = ()
    fingerprints: dict[int, str] = {}
    seen: bytes = b""
    contract: int = 0


class Resolution(msgspec.Struct, array_like=True, frozen=True):
    """Decides the commands at the log indexes `first` to `last`, whose code no server has.

    Attributes:
        fingerprints: By method, the code that replays the commands; None to discard them.
        contract: The encoded contract under which they are replayed; empty from Shoal 0.4.
    """

    first: int
    last: int
    fingerprints: dict[str, dict[int, str]] | None = None
    contract: bytes = b""


_DECODER: Final = msgspec.msgpack.Decoder(Body)
_COMMAND: Final = msgspec.msgpack.Decoder(tuple[Raw, Raw, Raw, Raw, Raw, memoryview])


def object_request(data: bytes) -> Command | None:
    """Decode a session's request if it concerns an object. Other payloads are not copied."""
    try:
        if _COMMAND.decode(data)[-1][: len(PREFIX)].tobytes() != PREFIX:
            return None
        request = decode_request(data)
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None
    return request if type(request) is Command else None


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
