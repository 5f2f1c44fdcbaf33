"""The call `changes`: a long poll for changes to a range of keys, for a job, or for a lock.

A request for changes is `[start, end, after, timeout, actor]`. It has its position in the history,
so the next one can go to any server. The answer is a sequence of MessagePack values: a row for each
event, and then the revision that it has reached.

A request for a job is `[claim, workers, timeout]`, where `claim` is an encoded `ClaimFirst`. The
answer is the number of workers that should try the claim.

A lock's waiter sends `[key, after, timeout, query]`. Once the key is deleted, the answer is the
result of the query on this server's replica. It is empty after the timeout or a lost watch.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from io import BytesIO
from typing import Any, Final, NamedTuple
from weakref import WeakValueDictionary

import msgpack

from kvstore.acl.credentials import Credential
from kvstore.applying.claims import claim_fault
from kvstore.change import Event
from kvstore.codec.codec import encode_command, read_command
from kvstore.codec.events import read_event, write_event
from kvstore.commands import ClaimFirst
from kvstore.config import INTEGER_MAX
from kvstore.errors import TooManyWatches
from kvstore.replica import Replica
from kvstore.replica_access import claim_refusal
from shoal.drivers.http.server.access.payloads import for_store
from shoal.drivers.http.server.job_waiters import JobWaiters
from shoal.drivers.http.wire.frames import LOST, OK, REFUSED, SMALL, Response
from shoal.drivers.raft_driver.driver import RaftDriver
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


class _LongRow(bytearray):
    """A packed event. Unlike `bytes`, it can have a weak reference."""


class Polls:
    """Answers the polls of one server."""

    def __init__(self, server: RaftDriver[Any], replica: Replica) -> None:
        self._server, self._replica, self._waiters = server, replica, JobWaiters(server, replica)
        self._long_rows = WeakValueDictionary[tuple[str, int], _LongRow]()  # while they are sent

    async def answer(
        self,
        request: bytes,
        send_part: Callable[[bytes], Awaitable[None]],
        credential: Credential | None,
    ) -> Response:
        """Answer with the credential of a client that has one, in place of the request's actor."""
        try:
            asked = read_request(request)
            if isinstance(asked, Poll):
                return await self._send_changes(asked.run_by(credential), send_part)
            if isinstance(asked, JobRequest):
                return await self._offer_jobs(asked, credential)
            query = for_store(asked.query, credential)
            return await self._read_after_deletion(asked.poll.run_by(credential), query)
        except (ValueError, TypeError, TooManyWatches) as error:
            return Response(REFUSED, str(error)[:1000].encode(errors="replace"))

    async def _send_changes(
        self, poll: Poll, send_part: Callable[[bytes], Awaitable[None]]
    ) -> Response:
        """Send the events as they are packed, so that a poll holds about one part at a time."""
        pack, rest = msgpack.packb, bytearray()  # A `Packer` would keep its buffer while it waits.

        async def send(events: Sequence[Event]) -> None:
            for event in events:
                row = memoryview(self._row(event))
                while len(row) > (room := SMALL - len(rest)):
                    await send_part(bytes(rest) + row[:room])
                    row = row[room:]
                    rest.clear()
                rest.extend(row)

        if (revision := await poll.run(self._server, send)) is None:
            return Response(LOST, b"the changes are no longer kept")
        return Response(OK, bytes(rest) + pack(revision))

    def _row(self, event: Event) -> bytes | bytearray:
        """Pack an event. All polls that are sending a long one share its bytes."""
        if (shared := self._long_rows.get(name := (event.key, event.revision))) is not None:
            return shared
        row = bytes(msgpack.packb(write_event(event)))
        return row if len(row) <= SMALL else self._long_rows.setdefault(name, _LongRow(row))

    async def _read_after_deletion(self, poll: Poll, query: bytes) -> Response:
        is_deleted = False

        async def note(events: Sequence[Event]) -> None:
            nonlocal is_deleted
            is_deleted |= bool(events)

        await poll.run(self._server, note, kinds=("delete",))
        if not is_deleted:
            return Response(OK, b"")
        return Response(
            OK, await self._server.read(lambda _: self._replica.query(query), stale=True)
        )

    async def _offer_jobs(self, request: JobRequest, credential: Credential | None) -> Response:
        count = await self._waiters.wait(*request)  # Its watch has no actor.
        refusal = credential and claim_refusal(self._replica, credential, request.claim)
        if refusal is not None:
            raise ValueError(str(refusal))
        return Response(OK, msgpack.packb(count))
