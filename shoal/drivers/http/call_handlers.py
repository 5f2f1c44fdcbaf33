"""Answers the calls of clients, whether they were posted or came on a stream."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

from raft.sessions.batches import for_whole_reply
from raft.statemachine import FailureCode
from shoal.drivers.http.availability import Availability
from shoal.drivers.http.frames import (
    CHANGES,
    CONFIRM,
    EXECUTE,
    LOCKOUT,
    OK,
    PEEK,
    QUERY,
    RENEW,
    UNAVAILABLE,
    UNKNOWN,
    Greeting,
    Response,
)
from shoal.drivers.http.gathering import Gatherer, Group, Member, Work
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.internals import Internals

if TYPE_CHECKING:
    from kvstore.store import Store
    from shoal.drivers.http.changes import Polls

_REFUSED = 422


class CallHandlers:
    """The calls of one server.

    Attributes:
        clients: The server's record of its remote clients.
    """

    def __init__(
        self, server: RaftDriver[Any], availability: Availability, answer_max: int, log: ServerLog
    ) -> None:
        self._server, self._availability, self._answer_max = server, availability, answer_max
        self._log = log
        internals = Internals(server)
        self.clients, self._replica = internals.clients, internals.replica
        self._polls: Polls | None = None
        self._gatherers: dict[str, tuple[Gatherer, Callable[[bytes], tuple[Any, float]]]] = {}
        if self._replica is not None:
            # They need kvstore.
            from shoal.drivers.http import (  # noqa: PLC0415
                changes,
                confirmations,
                renewals,
                shared_polls,
            )

            self._polls, run = changes.Polls(server, self._replica), self._work_with_leader
            self._shared = shared_polls.SharedPolls(server, self._work)
            confirm = partial(run, partial(confirmations.confirm, server, self._replica))
            renew = partial(run, partial(renewals.renew, server))
            self._gatherers[CONFIRM] = Gatherer(confirm), confirmations.read_request
            self._gatherers[RENEW] = Gatherer(renew), renewals.read_request

    def greeting(self) -> Greeting:
        return Greeting(self.clients.lineage(), self._replica is not None, self.clients.is_swept)

    async def answer(self, kind: str, data: bytes, *, is_whole: bool = True) -> Response:
        """Answer any call but a poll. Without `is_whole`, a batch's reply omits long results."""
        replica = self._replica
        try:
            if kind == PEEK and replica is not None:
                answer = await self._server.read(lambda _: replica.query(data), stale=True)
            elif kind == LOCKOUT and replica is not None:
                answer = await self._server.read(lambda _: _lockout(replica.store, data))
            elif kind not in (QUERY, EXECUTE):
                return _unknown(kind)
            else:
                if self._server.leader is None:
                    await self._availability.await_leader()
                if kind == EXECUTE:
                    request = for_whole_reply(data) if is_whole else data
                    return Response(OK, await self._server.execute(request))
                answer = await self._server.query(data)
        except RequestError as error:
            return _failure(error)
        return self._checked(answer)

    def gather(self, kind: str, data: bytes, member: Member) -> None:
        """Let a call wait for its group, or refuse it."""
        if kind == CHANGES:
            self._share(data, member)
            return
        if kind not in self._gatherers:
            member.respond(*_unknown(kind)[:2])
            return
        gatherer, read_request = self._gatherers[kind]
        try:
            member.request, interval = read_request(data)
        except (ValueError, TypeError):
            member.respond(_REFUSED, b"the request is malformed")
        else:
            gatherer.add(member, interval)

    def _share(self, data: bytes, member: Member) -> None:
        if self._polls is None or self._availability.ends(-inf):
            member.leave()
        else:
            self._shared.add(data, member)

    async def _work_with_leader(self, work: Work, group: Group) -> None:
        if self._server.leader is None:
            await self._availability.await_leader()
        await self._work(work, group)

    async def _work(self, work: Work, group: Group) -> None:
        try:
            await work(group)
        except RequestError as error:
            group.respond([*group.members], *_failure(error)[:2])
        except Exception as error:  # noqa: BLE001  # as for a single call
            self._log.recurring(type(error), "a client's call has failed", time.monotonic(), error)
            group.respond([*group.members], 500, b"the server has failed")

    async def poll(self, data: bytes, send_part: Callable[[bytes], Awaitable[None]]) -> Response:
        if self._polls is None:
            return _unknown(CHANGES)
        if self._availability.ends(-inf):
            return Response(UNAVAILABLE, self._server.why_not_ready().encode())
        try:
            return await self._polls.answer(data, send_part)
        except RequestError as error:
            return _failure(error)

    def _checked(self, answer: object) -> Response:
        if not isinstance(answer, bytes):
            text = f"the application's query must return bytes, not {type(answer).__name__}"
        elif len(answer) > self._answer_max:
            text = (
                f"the answer has {len(answer)} bytes, but the server's `answer_max` is"
                f" {self._answer_max}: read the data in pages"
            )
        else:
            return Response(OK, answer)
        return Response(_REFUSED, text.encode())


def _lockout(store: Store, data: bytes) -> bytes:
    from kvstore.acl.lockout import lockout  # noqa: PLC0415
    from kvstore.codec.codec import read_command  # noqa: PLC0415

    command, _, actor = read_command(data)
    return (lockout(store, command, actor) or "").encode()


def _unknown(kind: str) -> Response:
    return Response(UNKNOWN, f"this server has no call {kind[:40]!r}".encode())


def _failure(error: RequestError) -> Response:
    status = _REFUSED if error.code is FailureCode.QUERY_RAISED else UNAVAILABLE
    return Response(status, error.reason[:1000].encode(errors="backslashreplace"))
