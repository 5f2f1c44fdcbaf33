"""The call `confirm`, which tells a view whether it has every acknowledged change.

A request is `[start, end, after, actor]`. The answer is `[last, revision]`: `revision` is that of a
linearizable read, and the range has no change above `last` that the actor may read. The read begins
after the request has arrived, so the client can date the answer by its own clock. A third field
is a checksum of the parts of the range that the actor may read, unless that is all of it.
"""

from __future__ import annotations

import msgpack


def encode_request(start: str, end: str | None, after: int, actor: str | None) -> bytes:
    return bytes(msgpack.packb((start, end, after, actor)))


def decode_answer(data: bytes) -> tuple[int, int, int]:
    match msgpack.unpackb(data):
        case [int(last), int(revision), int(part), *_]:
            return last, revision, part
        case [int(last), int(revision), *_]:
            return last, revision, 0
    raise ValueError("the answer is malformed")
