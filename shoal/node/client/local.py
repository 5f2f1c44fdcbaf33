"""Asks our own server, without a task and a timer for each request.

Most clients are connected to the leader, whose server answers by itself. All else is left to
`StoreClient`: what another server has to answer, and what has to be sent again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeAlias, TypeVar

from raft import Role
from raft.sessions import Session, SessionFull
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.engine.deadlines import Timer
from shoal.errors import ShoalError
from shoal.node.client.client import StoreClient, data_of
from shoal.node.client.pending import Decode, Outcome, PendingRequest
from shoal.node.cluster.machine import NodeMachine
from shoal.node.server.server import StoreServer
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.responses import Answer, Done, Gone, Retry

#: Sessions at most; each has a limited number of commands under way.
SESSIONS_MAX: Final = 16

T = TypeVar("T")

#: What comes of a request; `await` it, or have it tell its end.
Pending: TypeAlias = PendingRequest[T] | asyncio.Task[T]


class LocalClient:
    """The requests of one server's clients.

    Args:
        client: Has what our server does not answer.
        server: Our server.
        machine: Its machine.
    """

    def __init__(self, client: StoreClient, server: StoreServer, machine: NodeMachine) -> None:
        self._client = client
        self._server = server
        self._machine = machine
        self._loop = asyncio.get_running_loop()
        # The first is the one that had room last.
        self._sessions: deque[Session] = deque()
        self._opening: asyncio.Task[None] | None = None
        # In the order of their deadlines; those behind the first may be over.
        self._pending: deque[PendingRequest[Any]] = deque()
        self._clock = client.clock
        self._timer: Timer | None = None
        self._is_over = False

    # --- at once

    def can_read_now(self, kind: RequestKind) -> bool:
        """Return whether `read_now` has the answers to such reads, at the moment."""
        store = self._machine.store
        if store is None or self._is_over or not self._machine.takes_part:
            return False
        return kind is RequestKind.STALE or (kind is RequestKind.READ and store.is_alone)

    def read_now(self, request: bytes) -> bytes:
        """Answer a read from the present state of our copy, and change nothing."""
        assert self._machine.store is not None
        self._client.check_size(request)
        return data_of(self._machine.store.replica.query(request))

    # --- later

    def write(self, request: bytes, decode: Decode[T]) -> Pending[T]:
        """Have a request run exactly once, by all servers.

        The outcome is that of `StoreClient.write`. If it is cancelled, it may still run.
        """
        self._client.check_size(request)
        command = None if self._is_over or not self._leads else self._command(request)
        if command is None:
            return self._loop.create_task(_read(self._client.write(request), decode))
        session, serial, entry = command
        pending = self._begin(decode, OutcomeUnknown)

        def answered(answer: Answer) -> None:
            if type(answer) is Done:
                session.answered(serial)
                pending.settle(answer.result)
            elif pending.done():
                session.answered(serial)
            else:
                again = self._retry_write(answer, request, command, pending.until)
                self._continue(pending, again)

        self._server.submit(RequestKind.WRITE, entry, answered)
        return pending

    def read(
        self, request: bytes, decode: Decode[T], kind: RequestKind = RequestKind.READ
    ) -> Pending[T]:
        """Have a read answered that sees everything that was acknowledged before.

        Of the kinds `STALE` is allowed as well: our own copy answers, which may be behind.
        """
        self._client.check_size(request)
        if self._is_over:
            return self._loop.create_task(_read(self._client.read(request, kind=kind), decode))
        pending = self._begin(decode, _not_read)

        def answered(answer: Answer) -> None:
            if type(answer) is Done:
                pending.settle(answer.result)
            elif not pending.done():
                left = pending.until - self._clock.time()
                self._continue(pending, self._client.read(request, kind=kind, timeout=left))

        self._server.submit(kind, request, answered)
        return pending

    def end(self, why: str) -> None:
        """End all requests: our server answers no more."""
        self._is_over = True
        if self._timer is not None:
            self._clock.forget(self._timer)
        while self._pending:
            self._pending.popleft().fail(why)

    @property
    def _leads(self) -> bool:
        store = self._machine.store
        return store is not None and store.raft.role is Role.LEADER

    # --- deadlines

    def _begin(self, decode: Decode[T], error: Callable[[str], ShoalError]) -> PendingRequest[T]:
        """Return a new request. All have the same patience, so that one timer will do."""
        until = self._clock.time() + self._client.timeout
        pending = PendingRequest(decode, until, error)
        line = self._pending
        while line and line[0].done():
            line.popleft()
        line.append(pending)
        if self._timer is None:
            self._timer = self._clock.call_later(self._client.timeout, self._expire)
        return pending

    def _expire(self) -> None:
        """End the requests whose time is over."""
        line, now, self._timer = self._pending, self._clock.time(), None
        while line and (line[0].until <= now or line[0].done()):
            line.popleft().fail("our server did not answer")
        if line:
            self._timer = self._clock.call_later(line[0].until - now, self._expire)

    # --- sessions

    def _command(self, request: bytes) -> tuple[Session, int, bytes] | None:
        """Return a session with room, and the number and the entry of a new command in it."""
        for _ in range(len(self._sessions)):
            session = self._sessions[0]
            try:
                return session, *session.command(request)
            except SessionFull:
                self._sessions.rotate(-1)
        if self._opening is None and len(self._sessions) < SESSIONS_MAX:
            self._opening = self._loop.create_task(self._open())
        return None

    async def _open(self) -> None:
        try:
            self._sessions.appendleft(await self._client.register())
        except ShoalError:
            pass  # the next request tries again
        finally:
            self._opening = None

    # --- what our server did not do

    async def _retry_write(
        self, answer: Answer, request: bytes, command: tuple[Session, int, bytes], until: float
    ) -> bytes:
        session, serial, _ = command
        if isinstance(answer, Retry):
            return await self._client.repeat(*command, until)
        session.answered(serial)
        if isinstance(answer, Gone):  # the session has expired, so that nothing was done
            if session in self._sessions:
                self._sessions.remove(session)
            return await self._client.write(request, timeout=until - self._clock.time())
        return data_of(answer)

    def _continue(self, pending: PendingRequest[T], work: Coroutine[Any, Any, bytes]) -> None:
        """Settle a request by other work, which ends if the request is cancelled."""
        task = self._loop.create_task(_settle(pending, work))
        pending.on_cancel = task.cancel


def _not_read(why: str) -> ShoalError:
    return NoAnswer(why, sent=True)


async def _read(work: Coroutine[Any, Any, bytes], decode: Decode[T]) -> T:
    outcome: Outcome
    try:
        outcome = await work
    except ShoalError as error:
        outcome = error
    return decode(outcome)


async def _settle(pending: PendingRequest[T], work: Coroutine[Any, Any, bytes]) -> None:
    try:
        pending.settle(await work)
    except ShoalError as error:
        pending.settle(error)
    except Exception as error:  # noqa: BLE001 - a fault of ours: the caller must not wait for ever
        pending.end(None, error)
