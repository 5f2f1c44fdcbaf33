"""The call `changes`: a long poll for changes to a range of keys, for a job, or for a lock.

A request for changes is `[start, end, after, timeout, actor]`. It has its position in the history,
so the next one can go to any server. The answer is a sequence of MessagePack values: a row for each
event, `[key, revision, entry, cause]`, and then the revision that it has reached.

A request for a job is `[claim, workers, timeout]`, where `claim` is an encoded `ClaimFirst`. The
answer is the number of workers that should try the claim.

A lock's waiter sends `[key, after, timeout, query]`. Once the key is deleted, the answer is the
result of the query on this server's replica. It is empty after the timeout or a lost watch.
"""

from __future__ import annotations

from io import BytesIO
from typing import Final, NamedTuple

import msgpack

from kvstore.applying.claims import claim_fault
from kvstore.change import Event
from kvstore.codec.codec import encode_command, read_command
from kvstore.codec.events import read_event
from kvstore.commands import ClaimFirst
from kvstore.config import INTEGER_MAX
from shoal.drivers.http.wire.frames import SMALL
from shoal.drivers.raft_driver.polls import Poll

#: The most seconds for which a server holds a poll.
_TIMEOUT_MAX: Final = 600.0


def encode_request(poll: Poll) -> bytes:
    return bytes(msgpack.packb(poll))


def decode_answer(data: bytes) -> tuple[list[Event], int]:
    """Return the events and the revision reached, or raise `ValueError` or `TypeError`."""
    size = min(len(data), SMALL)
    *rows, revision = msgpack.Unpacker(BytesIO(data), use_list=False, read_size=size)
    if type(revision) is not int:
        raise TypeError("the answer does not end with a number")
    return [read_event(row) for row in rows], revision


def encode_job_request(claim: ClaimFirst, workers: int, timeout: float) -> bytes:
    return bytes(msgpack.packb((encode_command(claim), workers, timeout)))


def encode_read_request(key: str, after: int, timeout: float, query: bytes) -> bytes:
    return bytes(msgpack.packb((key, after, timeout, query)))


def read_poll(fields: object) -> Poll | None:
    match fields:
        case [
            str(start),
            (str() | None) as end,
            int(after),
            (int() | float()) as timeout,
            (str() | None) as actor,
            *_,
        ] if timeout > 0 and 0 <= after < INTEGER_MAX:
            return Poll(start, end, after, min(timeout, _TIMEOUT_MAX), actor)
    return None


class JobRequest(NamedTuple):
    claim: ClaimFirst
    workers: int
    timeout: float


class ReadRequest(NamedTuple):
    poll: Poll
    query: bytes


def read_request(data: bytes) -> Poll | JobRequest | ReadRequest:
    """Raise `ValueError` or `TypeError` if the request is malformed."""
    if poll := read_poll(fields := msgpack.unpackb(data)):
        return poll
    match fields:
        case [bytes(command), int(workers), (int() | float()) as timeout, *_] if timeout > 0:
            claim = read_command(command)[0]
            if type(claim) is not ClaimFirst or claim_fault(claim) is not None or workers < 1:
                raise ValueError("the request for a job is malformed")
            return JobRequest(claim, workers, min(timeout, _TIMEOUT_MAX))
        case [str(key), int(after), (int() | float()) as timeout, bytes(query), *_] if timeout > 0:
            return ReadRequest(
                Poll(key, f"{key}\0", after, min(timeout, _TIMEOUT_MAX), None), query
            )
    raise ValueError("the poll is malformed")
