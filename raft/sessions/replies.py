"""A server's replies to the requests of remote clients.

A reply is the msgpack array `[1, CRC-32 of the request, status, value, leader or nil]`. `Status`
lists the statuses and their values. With the checksum, a client never takes the reply to one
request for that of another.

With status 1 or 4, a sixth element may list `[cluster ID, origin]` for the cluster and then its
predecessors. With status 2, a seventh may be a retry-after, as an integer from 1 to 60,000
milliseconds; the sixth is then an empty array. Clients ignore further elements.

The first element is the version. A client retries after a reply whose version it does not know.

A slow server's redirect has status 2, and its reason begins with the fixed text
`this server is much slower than the others`.

Source: Raft dissertation 6.2 (leader hints) and 6.3.
"""

from __future__ import annotations

from enum import IntEnum
from math import ceil
from typing import NamedTuple, Protocol
from zlib import crc32

import msgpack

from raft.errors import Drop, ProposalDropped
from raft.sessions.lineage import Lineage, read_lineage
from raft.sessions.outcomes import (
    RequestMalformed,
    SerialAhead,
    SerialStale,
    SessionClosed,
    SessionExpired,
    SessionRegistered,
)

_VERSION = 1
_REASON_MAX = 500
_RETRY_AFTER_MAX = 60  # seconds
#: Begins the reason with which a slow server drops a `redirectable` request. Clients depend on it.
SLOW_SERVER = "this server is much slower than the others"


class Status(IntEnum):
    """What a server did with one copy of a request."""

    COMPLETED = 0  # The value is the result.
    REGISTERED = 1  # The value is the session ID. For the others, it is a reason.
    DROPPED = 2  # not executed: retry
    UNKNOWN = 3  # possibly executed: retry
    EXPIRED = 4  # not executed: the session is gone
    REJECTED = 5  # not executed: a retry would fail too


class Reply(NamedTuple):
    """A decoded reply."""

    status: Status
    result: bytes = b""
    session: int = 0
    reason: str = ""
    leader: str | None = None
    lineage: Lineage = ()
    retry_after: float = 0.0


class _Completed(Protocol):
    @property
    def result(self) -> object: ...


class _Failed(Protocol):
    @property
    def reason(self) -> str: ...
    @property
    def indeterminate(self) -> bool: ...


def encode_reply(
    request: bytes,
    outcome: _Completed | _Failed | ProposalDropped,
    leader: str | None,
    *,
    retry_after: float = 0.0,
) -> bytes:
    """Encode a server's reply to a `RemoteClient`.

    Args:
        request: The bytes that the server passed to `ReplicatedStateMachine.execute`.
        outcome: The request's `RequestCompleted` or `RequestFailed`, or the `ProposalDropped` that
            `execute` raised.
        leader: The leader's ID, if the server knows it: `server.raft.leader`.
        retry_after: The client's longest pause, in seconds up to 60. It is sent
            only if the request was not executed and may be retried.

    Raises:
        TypeError: `outcome` is not an outcome of `execute`.
        ValueError: `retry_after` is not between 0 and 60.
    """
    if not 0 <= retry_after <= _RETRY_AFTER_MAX:
        raise ValueError(f"retry_after must be from 0 to 60 seconds, not {retry_after!r}")
    value: object
    lineage = ()
    if isinstance(outcome, ProposalDropped):
        status = Status.REJECTED if outcome.reason is Drop.TOO_LARGE else Status.DROPPED
        # A remote caller gets none of the events that the message may advise waiting for.
        value, leader = str(outcome).partition(": wait for ")[0], outcome.leader or leader
    elif hasattr(outcome, "result"):
        status, value = _of_result(outcome.result)
        lineage = getattr(outcome.result, "lineage", ())
    elif hasattr(outcome, "indeterminate"):
        status, value = Status.UNKNOWN if outcome.indeterminate else Status.DROPPED, outcome.reason
    else:
        raise TypeError(
            "outcome must be a RequestCompleted, RequestFailed or ProposalDropped, not"
            f" {type(outcome).__name__}"
        )
    rest: tuple[object, ...] = (lineage,) if lineage else ()
    if retry_after and status is Status.DROPPED:
        rest = lineage, ceil(1000 * retry_after)
    data: bytes = msgpack.packb((_VERSION, crc32(request), status, value, leader, *rest))
    return data


def _of_result(result: object) -> tuple[Status, object]:  # noqa: PLR0911  # a table
    match result:
        case bytes():
            return Status.COMPLETED, result
        case SessionRegistered():
            return Status.REGISTERED, result.session
        case SessionClosed():
            return Status.COMPLETED, b""
        case SessionExpired():
            return Status.EXPIRED, "the session expired"
        case SerialAhead():
            return Status.DROPPED, "too many commands of the session are in flight"
        case SerialStale():
            return Status.REJECTED, "the session has already acknowledged the serial number"
        case RequestMalformed():
            return Status.REJECTED, str(result)
        case _:
            raise TypeError(f"`execute` has no result of type {type(result).__name__}")


def decode_reply(request: bytes, data: bytes) -> Reply:
    """Decode the reply to `request`. An invalid reply has the status `UNKNOWN`."""
    try:
        elements = msgpack.unpackb(data, use_list=False, max_array_len=16, max_map_len=0)
    except (ValueError, TypeError):
        elements = None
    match elements:
        case (1, checksum, status, value, str() | None as leader, *rest):
            if checksum != crc32(request):
                return Reply(Status.UNKNOWN, reason="the reply belongs to another request")
            lineage = read_lineage(rest[0]) if rest else ()
            match status, value:
                case Status.COMPLETED, bytes():
                    return Reply(Status.COMPLETED, result=value)
                case Status.REGISTERED, int() if value > 0:
                    return Reply(Status.REGISTERED, session=value, lineage=lineage)
                case Status.DROPPED | Status.UNKNOWN | Status.EXPIRED | Status.REJECTED, str():
                    reason, delay = value[:_REASON_MAX], _read_retry_after(status, rest)
                    return Reply(Status(status), b"", 0, reason, leader, lineage, delay)
    reason = f"the reply is not from `encode_reply` or `RaftDriver.execute`: {data[:40]!r}"
    return Reply(Status.UNKNOWN, reason=reason)


def _read_retry_after(status: int, rest: list[object]) -> float:
    match status, *rest:
        case (Status.DROPPED, _, int(milliseconds), *_) if (
            0 < milliseconds <= 1000 * _RETRY_AFTER_MAX
        ):
            return milliseconds / 1000
        case _:
            return 0.0
