"""Answers the call `changes`, whose format `wire.changes` states."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any
from weakref import WeakValueDictionary

import msgpack

from kvstore.acl.credentials import Credential
from kvstore.change import Event
from kvstore.codec.events import write_event
from kvstore.errors import TooManyWatches
from kvstore.replica import Replica
from kvstore.replica_access import claim_refusal
from shoal.drivers.http.server.access.payloads import for_store
from shoal.drivers.http.server.job_waiters import JobWaiters
from shoal.drivers.http.wire.changes import (
    JobRequest,
    read_request,
)
from shoal.drivers.http.wire.frames import LOST, OK, REFUSED, SMALL, Response
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.polls import Poll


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
