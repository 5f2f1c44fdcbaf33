"""The format of a batch: several commands in one log entry, from store version 3.

A batch is the payload of one session request, so a retry is detected for all its commands at once.
It is the type byte 0, followed by a msgpack array of the encoded commands. Every other payload
begins with a msgpack array header or 0xC1. An empty command is skipped: it was withdrawn.

The response has the same format. An empty element stands for a result that was too large. If the
response has fewer elements than the batch, the remaining commands were not executed.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntEnum
from typing import Final

import msgpack

from raft.sessions import Command, decode_request

#: The maximum number of commands in a batch. This is part of store version 3.
COMMANDS_MAX: Final = 256

#: No further command is executed once the results have this many bytes. This is part of store
#: version 3.
RESULT_BYTES: Final = 1 << 20

#: The maximum size of a batch's commands, and of each of them. The leader admits a batch as one
#: write, so it must be a small part of the smallest window for clients to get fair shares.
BYTES_MAX: Final = 16 << 10
COMMAND_BYTES_MAX: Final = 4 << 10

#: An upper bound on the bytes that the format adds to each command.
OVERHEAD: Final = 8

_TYPE: Final = b"\0"


class Batching(IntEnum):
    """The positions that a write may have in a batch."""

    NEVER = 0
    #: For a write that may delete a range or end a session: a server pauses only between entries.
    LAST = 1
    ANYWHERE = 2


def encode_batch(parts: Sequence[bytes]) -> bytes:
    """Encode commands, or their results.

    >>> decode_batch(encode_batch([b"put a", b"", b"put c"]))
    [b'put a', b'', b'put c']
    """
    return _TYPE + bytes(msgpack.packb(parts))


def decode_batch(data: bytes) -> list[bytes] | None:
    """Return the elements of a batch; None if `data` is anything else."""
    if data[:1] != _TYPE:
        return None
    try:
        parts = msgpack.unpackb(data[1:], max_array_len=COMMANDS_MAX, max_map_len=0)
    except (ValueError, TypeError):
        return None
    return parts if type(parts) is list and set(map(type, parts)) == {bytes} else None


def commands_in(request: bytes) -> list[bytes]:
    """Return the commands that a session request would execute, with or without a batch."""
    try:
        decoded = decode_request(request)
    except ValueError:
        return []
    if type(decoded) is not Command:
        return []
    commands = decode_batch(decoded.payload)
    return [decoded.payload] if commands is None else list(filter(None, commands))
