"""Lets the attempts of a `RemoteClient` share calls.

A batch is the byte `0xC1`, followed by a msgpack array of requests as `bin` values. Its reply has
the same form and order. An empty value is an omitted reply, whose command may have been executed.
No part of an invalid batch is executed, and an invalid reply counts as lost.

No msgpack value begins with `0xC1`, so a server that does not know batches takes one for a single
malformed request. Only `RaftDriver` accepts batches, so a client falls back to single requests at a
server with another driver. A batch has no version.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from math import inf
from typing import Final, NamedTuple

import msgpack

from raft.sessions.remote import Attempt
from raft.sessions.replies import Status, decode_reply
from raft.sessions.table import RETAINED_BYTES_MAX

COUNT_MAX: Final = 64
REQUEST_SIZE_MAX: Final = 65_536
REPLY_SIZE_MAX: Final = 1_000_000
#: Such a reply omits nothing: the session expires with the result that passes the table's limit.
WHOLE_REPLY_SIZE_MAX: Final = 2 * RETAINED_BYTES_MAX + REPLY_SIZE_MAX

_MARKER: Final = b"\xc1"
#: The most bytes that the marker and all headers of a batch take.
_OVERHEAD: Final = 4 + 5 * COUNT_MAX
#: Seconds for which attempts travel alone after a server has refused a batch.
_PAUSE: Final = 60.0
#: Stands for a reply that did not fit.
_OMITTED: Final = b""


def _join(parts: list[bytes]) -> bytes:
    return _MARKER + bytes(msgpack.packb(parts))


def _split(data: bytes, size_max: int) -> list[bytes]:
    if isinstance(data, bytes) and data.startswith(_MARKER) and len(data) <= size_max:
        with suppress(ValueError, TypeError):
            parts = msgpack.unpackb(data[1:], max_array_len=COUNT_MAX, max_map_len=0)
            if type(parts) is list and {*map(type, parts)} == {bytes}:
                return parts
    return []


def split_requests(data: bytes) -> list[bytes]:
    """Return the requests of a batch, or none if `data` is anything else."""
    return _split(data, REQUEST_SIZE_MAX)


class _Whole(bytes):
    """A batch whose channel carries a reply of `WHOLE_REPLY_SIZE_MAX` bytes."""


def for_whole_reply(request: bytes) -> bytes:
    """Mark a request, so that its reply omits no result.

    Large results can expire their session before the client has fetched the omitted ones.
    """
    return _Whole(request) if request.startswith(_MARKER) else request


def join_replies(replies: Iterable[bytes], batch: bytes = b"") -> bytes:
    """Encode the reply to a batch, without the replies that do not fit."""
    size_max = WHOLE_REPLY_SIZE_MAX if type(batch) is _Whole else REPLY_SIZE_MAX
    parts, room = [], size_max - _OVERHEAD
    for reply in replies:
        parts.append(reply if len(reply) <= room else _OMITTED)
        room -= len(parts[-1])
    return _join(parts)


class Call(NamedTuple):
    """Attempts for one server. A repeat fetches a reply that was omitted from a batch."""

    attempts: list[Attempt]
    is_repeat: bool = False

    @property
    def server(self) -> str:
        return self.attempts[0].server

    @property
    def timeout(self) -> float:
        return max(attempt.timeout for attempt in self.attempts)

    def encode(self) -> bytes:
        requests = [attempt.data for attempt in self.attempts]
        return _join(requests) if len(requests) > 1 else requests[0]


class Batcher:
    """Groups attempts into calls, and finds each attempt's reply.

    Attributes:
        refused_by: The first server that did not know batches, if any.
    """

    def __init__(self, reply_size_max: int = REPLY_SIZE_MAX) -> None:
        self._reply_size_max = reply_size_max
        self.refused_by: str | None = None
        self._paused_until = -inf

    def group(self, attempts: Iterable[Attempt], now: float) -> list[Call]:
        """Return the calls that carry the attempts."""
        calls: list[Call] = []
        batch: list[Attempt] = []
        room = 0
        for attempt in attempts:
            size = len(attempt.data)
            # A retry travels alone, because its batch may have been the cause of the failure.
            is_alone = attempt._is_retry or size > REQUEST_SIZE_MAX - _OVERHEAD  # noqa: SLF001
            if is_alone or now < self._paused_until:
                calls.append(Call([attempt]))
                continue
            if size > room or len(batch) == COUNT_MAX or attempt.server != batch[0].server:
                batch, room = [], REQUEST_SIZE_MAX - _OVERHEAD
                calls.append(Call(batch))
            batch.append(attempt)
            room -= size
        return calls

    def receive(
        self, call: Call, reply: bytes | Exception, now: float
    ) -> tuple[list[tuple[Attempt, bytes | Exception]], list[Call]]:
        """Return the arguments for `RemoteClient.receive`, and the calls to make next.

        Call it once for each call. Otherwise two copies of an attempt could be in flight.
        """
        attempts = call.attempts
        if call.is_repeat:
            reply = _without_refusal(attempts[0], reply)
        elif len(attempts) > 1 and isinstance(reply, bytes):
            if len(parts := _split(reply, self._reply_size_max)) == len(attempts):
                pairs = list(zip(attempts, parts, strict=True))
                repeats = [Call([each], is_repeat=True) for each, part in pairs if part == _OMITTED]
                return [pair for pair in pairs if pair[1] != _OMITTED], repeats
            if decode_reply(call.encode(), reply).status in (Status.DROPPED, Status.REJECTED):
                self.refused_by = self.refused_by or call.server
                self._paused_until = now + _PAUSE
                return [], [Call([each]) for each in attempts]
        return [(each, reply) for each in attempts], []


def _without_refusal(attempt: Attempt, reply: bytes | Exception) -> bytes | Exception:
    """The attempt's first copy has been executed, so a refusal of the second proves nothing."""
    if isinstance(reply, bytes):
        decoded = decode_reply(attempt.data, reply)
        return reply if decoded.status is Status.COMPLETED else OSError(decoded.reason)
    return OSError(str(reply)) if isinstance(reply, ConnectionRefusedError) else reply
