"""The state of one request to the store, and the decision after each response. There is no I/O.

A write carries a client session and a serial number, with which the servers detect a retry. The
write may move to a new session only while no attempt can have been applied.

Each write also acknowledges the serial numbers below the oldest write in flight. Once the servers
have applied that acknowledgement, they reject a delayed copy of an earlier, abandoned write.

Source: Raft dissertation 6.3 (sessions).
"""

from __future__ import annotations

from typing import Final, TypeAlias

from raft.sessions import ClientSession, Register, SessionFull, encode_request
from shoal.coordination.errors import NoAnswer, OutcomeUnknown, StoreRefused
from shoal.errors import ShoalError
from shoal.runtime.node.wire.batches import Batching
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done, Gone, Opened, Oversized, Refused, Retry

#: The outcome of a request: the encoded response, or an error.
Outcome: TypeAlias = bytes | ShoalError

_WRITE: Final = RequestKind.WRITE


class Unsent(ConnectionError):
    """The request was not sent; the message or `__cause__` gives the reason."""


class OversizedResponse(StoreRefused):
    """The server executed the request, but the result was too large to return."""


def outcome_of(answer: Answer) -> Outcome:
    """Return the result in a final response, or the error that the response stands for."""
    if type(answer) is Done:
        return answer.result
    if type(answer) is Refused:
        return StoreRefused(answer.reason)
    if type(answer) is Oversized:
        return OversizedResponse(
            "the request was executed, but its response is too large: request less data"
        )
    return StoreRefused(f"the server sent an unexpected response: {answer}")


class Request:
    """A request that is safe to repeat, such as a read.

    Attributes:
        kind: The kind of the request.
        data: The bytes to send.
        deadline: The time at which the caller gives up.
        may_have_run: Whether a server may have executed an attempt whose result is unknown.
        payload: The request without its session and serial number.
        batching: The positions that the request may have in a batch.
    """

    __slots__ = ("batching", "data", "deadline", "kind", "may_have_run", "payload")

    def __init__(
        self, kind: RequestKind, data: bytes, deadline: float, batching: Batching = Batching.NEVER
    ) -> None:
        self.kind = kind
        self.data = self.payload = data
        self.batching = batching
        self.deadline = deadline
        self.may_have_run = False

    def prepare(self) -> bool:
        """Get ready for an attempt; return False if the request must wait for a session."""
        return True

    @property
    def has_lost_session(self) -> bool:
        """Whether the prepared request is in a session that has ended."""
        return False

    def handle(self, response: Answer | ConnectionError) -> Outcome | None:
        """Return the outcome of the request, or None if it needs another attempt."""
        if type(response) is Done:
            return response.result
        # A deposed leader responds with `Retry`, although its entry may still be committed.
        if isinstance(response, (ConnectionError, Retry)):
            self.may_have_run |= not isinstance(response, Unsent)
            return None
        return self._conclude(response)

    def give_up(self, why: str, *, is_in_flight: bool) -> ShoalError:
        """Return the error for a request that has timed out, or whose client has closed."""
        self.may_have_run |= is_in_flight
        return NoAnswer(why, sent=self.may_have_run)

    def release(self) -> None:
        """End the request, which is not sent again."""

    def _conclude(self, answer: Answer) -> Outcome | None:
        return outcome_of(answer)


class Registration(Request):
    """A request that adds a session to `sessions`. The servers evict a duplicate when needed."""

    __slots__ = ("_sessions",)

    def __init__(self, sessions: ClientSessions, deadline: float) -> None:
        super().__init__(RequestKind.WRITE, encode_request(Register()), deadline)
        self._sessions = sessions

    def _conclude(self, answer: Answer) -> Outcome:
        if type(answer) is Opened:
            self._sessions.open.append(ClientSession(answer.session))
            return b""
        return outcome_of(answer)


class Write(Request):
    """A request that is applied at most once."""

    __slots__ = ("_serial", "_session", "_sessions")

    def __init__(
        self,
        sessions: ClientSessions,
        payload: bytes,
        deadline: float,
        batching: Batching = Batching.NEVER,
    ) -> None:
        Request.__init__(self, _WRITE, payload, deadline, batching)
        self._sessions = sessions
        self._session: ClientSession | None = None
        self._serial = 0

    def prepare(self) -> bool:
        """Take a serial number, unless the write has one; return False if none is available."""
        if self._session is None:
            if (assigned := self._sessions.assign(self.payload)) is None:
                return False
            self._session, self._serial, self.data = assigned
        return True

    @property
    def has_lost_session(self) -> bool:
        return all(each is not self._session for each in self._sessions.open)

    def give_up(self, why: str, *, is_in_flight: bool) -> ShoalError:
        """Return `OutcomeUnknown` if an attempt may have been applied, and otherwise `NoAnswer`."""
        error = super().give_up(why, is_in_flight=is_in_flight)
        return _unknown(str(error)) if self.may_have_run else error

    def release(self) -> None:
        """Free the serial number, so that a later write acknowledges it."""
        if self._session is not None:
            self._sessions.release(self._session, self._serial)
            self._session = None

    def _conclude(self, answer: Answer) -> Outcome | None:
        if type(answer) is Gone:
            self._sessions.discard(self._session)
            self.release()
            # A new session would not recognise an earlier attempt.
            return _unknown("the session has ended") if self.may_have_run else None
        if type(answer) is Refused and self.may_have_run:
            return _unknown(f"a retry was rejected ({answer.reason})")
        return outcome_of(answer)


def _unknown(why: str) -> OutcomeUnknown:
    return OutcomeUnknown(f"{why}; the command may have been applied")


class ClientSessions:
    """The Raft client sessions of one client. Each holds a limited number of writes in flight.

    A write that starts while no other is in flight uses the first session. Sequential writes
    therefore share a session, and a cancelled one cannot be applied after the next.

    Attributes:
        open: The sessions that are not known to have ended.
        in_flight: The number of serial numbers in use.
    """

    def __init__(self) -> None:
        self.open: list[ClientSession] = []
        self.in_flight = 0
        self._current = 0  # the index of the session that most recently had room

    @property
    def has_room(self) -> bool:
        return not all(session.is_full for session in self.open)

    def assign(self, payload: bytes) -> tuple[ClientSession, int, bytes] | None:
        """Return a session, a serial number and the encoded write; None if no session has room."""
        sessions = self.open
        first = self._current if self.in_flight else 0
        for at in range(first, first + len(sessions)):
            session = sessions[at % len(sessions)]
            try:
                serial, data = session.command(payload)
            except SessionFull:
                continue
            self._current = at % len(sessions)
            self.in_flight += 1
            return session, serial, data
        return None

    def release(self, session: ClientSession, serial: int) -> None:
        """Free a serial number that `assign` returned."""
        self.in_flight -= 1
        session.answered(serial)

    def discard(self, session: ClientSession | None) -> None:
        """Stop using a session that has ended."""
        self.open = [each for each in self.open if each is not session]
