"""Asks our own server, without a task and a timer for each request.

Most clients are connected to the leader, whose server answers by itself. All else is left to
`Requests`: what another server has to answer, and what has to be asked again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Final, TypeAlias, TypeVar

from raft import Role
from raft.sessions import Session, SessionFull
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.engine.deadlines import Alarm
from shoal.errors import ShoalError
from shoal.node.client.client import Requests, data_of
from shoal.node.client.pending import Asked, Outcome, Read
from shoal.node.cluster.machine import NodeMachine
from shoal.node.server.server import StoreService
from shoal.node.wire.messages import Ask
from shoal.node.wire.responses import Answer, Done, Gone, Retry

#: Sessions at most; each has a limited number of commands under way.
SESSIONS_MAX: Final = 16

T = TypeVar("T")

#: What comes of a request; `await` it, or have it tell its end.
Pending: TypeAlias = Asked[T] | asyncio.Task[T]


class Direct:
    """The requests of one server's clients.

    Args:
        requests: Has what our server does not answer.
        service: Our server.
        machine: Its machine.
    """

    def __init__(self, requests: Requests, service: StoreService, machine: NodeMachine) -> None:
        self._requests = requests
        self._service = service
        self._machine = machine
        self._loop = asyncio.get_running_loop()
        # The first is the one that had room last.
        self._sessions: deque[Session] = deque()
        self._opening: asyncio.Task[None] | None = None
        # In the order of their deadlines; those behind the first may be over.
        self._asked: deque[Asked[Any]] = deque()
        self._clock = requests.clock
        self._timer: Alarm | None = None
        self._is_over = False

    # --- at once

    def knows(self, kind: Ask) -> bool:
        """Return whether `answer` has the answers to such reads, at the moment."""
        store = self._machine.store
        if store is None or self._is_over or not self._machine.takes_part:
            return False
        return kind is Ask.STALE or (kind is Ask.READ and store.is_alone)

    def answer(self, question: bytes) -> bytes:
        """Answer a read from the present state of our copy, and change nothing."""
        assert self._machine.store is not None
        self._requests.check_size(question)
        return data_of(self._machine.store.replica.query(question))

    # --- later

    def change(self, request: bytes, read: Read[T]) -> Pending[T]:
        """Have a request run exactly once, by all servers.

        The outcome is that of `Requests.change`. If it is cancelled, it may still run.
        """
        self._requests.check_size(request)
        command = None if self._is_over or not self._leads else self._command(request)
        if command is None:
            return self._loop.create_task(_read(self._requests.change(request), read))
        session, serial, entry = command
        asked = self._begin(read, OutcomeUnknown)

        def answered(answer: Answer) -> None:
            if type(answer) is Done:
                session.answered(serial)
                asked.settle(answer.result)
            elif asked.done():
                session.answered(serial)
            else:
                again = self._change_again(answer, request, command, asked.until)
                self._go_on(asked, again)

        self._service.ask(Ask.EXECUTE, entry, answered)
        return asked

    def ask(self, question: bytes, read: Read[T], kind: Ask = Ask.READ) -> Pending[T]:
        """Have a read answered that sees everything that was acknowledged before.

        Of the kinds `STALE` is allowed as well: our own copy answers, which may be behind.
        """
        self._requests.check_size(question)
        if self._is_over:
            return self._loop.create_task(_read(self._requests.ask(question, kind=kind), read))
        asked = self._begin(read, _not_read)

        def answered(answer: Answer) -> None:
            if type(answer) is Done:
                asked.settle(answer.result)
            elif not asked.done():
                left = asked.until - self._clock.time()
                self._go_on(asked, self._requests.ask(question, kind=kind, patience=left))

        self._service.ask(kind, question, answered)
        return asked

    def end(self, why: str) -> None:
        """End all requests: our server answers no more."""
        self._is_over = True
        if self._timer is not None:
            self._clock.forget(self._timer)
        while self._asked:
            self._asked.popleft().fail(why)

    @property
    def _leads(self) -> bool:
        store = self._machine.store
        return store is not None and store.raft.role is Role.LEADER

    # --- deadlines

    def _begin(self, read: Read[T], error: Callable[[str], ShoalError]) -> Asked[T]:
        """Return a new request. All have the same patience, so that one timer will do."""
        until = self._clock.time() + self._requests.patience
        asked = Asked(read, until, error)
        line = self._asked
        while line and line[0].done():
            line.popleft()
        line.append(asked)
        if self._timer is None:
            self._timer = self._clock.call_later(self._requests.patience, self._expire)
        return asked

    def _expire(self) -> None:
        """End the requests whose time is over."""
        line, now, self._timer = self._asked, self._clock.time(), None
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
            self._sessions.appendleft(await self._requests.register())
        except ShoalError:
            pass  # the next request tries again
        finally:
            self._opening = None

    # --- what our server did not do

    async def _change_again(
        self, answer: Answer, request: bytes, command: tuple[Session, int, bytes], until: float
    ) -> bytes:
        session, serial, _ = command
        if isinstance(answer, Retry):
            return await self._requests.repeat(*command, until)
        session.answered(serial)
        if isinstance(answer, Gone):  # the session has expired, so that nothing was done
            if session in self._sessions:
                self._sessions.remove(session)
            return await self._requests.change(request, patience=until - self._clock.time())
        return data_of(answer)

    def _go_on(self, asked: Asked[T], work: Coroutine[Any, Any, bytes]) -> None:
        """Settle a request by other work, which ends if the request is cancelled."""
        task = self._loop.create_task(_settle(asked, work))
        asked.on_cancel = task.cancel


def _not_read(why: str) -> ShoalError:
    return NoAnswer(why, sent=True)


async def _read(work: Coroutine[Any, Any, bytes], read: Read[T]) -> T:
    outcome: Outcome
    try:
        outcome = await work
    except ShoalError as error:
        outcome = error
    return read(outcome)


async def _settle(asked: Asked[T], work: Coroutine[Any, Any, bytes]) -> None:
    try:
        asked.settle(await work)
    except ShoalError as error:
        asked.settle(error)
    except Exception as error:  # noqa: BLE001 - a fault of ours: the caller must not wait for ever
        asked.end(None, error)
