"""Merges the session renewals that a simulated leader receives into one log entry.

A program that uses locks renews its sessions frequently, and each log entry costs CPU time on every
server. To a client, the wait for other renewals looks like a slow network. As in production, the
client gets its response only after Raft has committed the renewal.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from functools import lru_cache
from typing import TypeAlias

from kvstore.codec.codec import encode_command, encode_result, read_command
from kvstore.commands import SessionRenew
from kvstore.results import RenewOk
from raft import Drop, Role
from shoal.node.state.replicated_store import ReplicatedStore
from shoal.node.wire.responses import Answer, Done, Gone, Retry

#: The maximum delay of a renewal, in seconds. A simulated disk sync can take just as long.
DELAY = 0.008

#: The bytes with which an encoded renewal begins if it has neither a timestamp nor an ACL token.
#: No request of a Raft client session begins with these bytes.
RENEWAL = encode_command(SessionRenew(()))[:5]

#: Each renewal's session ID, and the callback for its response.
_Renewals: TypeAlias = list[tuple[str, Callable[[Answer], None]]]


@lru_cache(maxsize=256)
def _session_of(request: bytes) -> str:
    """Return the ID of the session to renew, or "" unless the request names exactly one session."""
    command = read_command(request)[0]
    return command.ids[0] if type(command) is SessionRenew and len(command.ids) == 1 else ""


class MergedRenewals:
    """The session renewals that one server has received and not yet responded to.

    Args:
        store: The server's replicated store.
        flush: Schedules the handling of the store's outputs.

    Attributes:
        proposed: The term, the index and the renewals of each log entry that is not applied yet.
    """

    def __init__(self, store: ReplicatedStore, flush: Callable[[], None]) -> None:
        self._store = store
        self._flush = flush
        self._loop = asyncio.get_running_loop()
        self._delayed: _Renewals = []
        self._timer: asyncio.TimerHandle | None = None
        self.proposed: deque[tuple[int, int, _Renewals]] = deque()

    def add(self, request: bytes, reply: Callable[[Answer], None]) -> None:
        """Delay a session renewal until `propose` is called, for at most `DELAY` seconds.

        If the store might reject the renewal, respond with `Gone`. The client then sends the
        renewal as an ordinary write.
        """
        state, session = self._store.replica.store.state, _session_of(request)
        if self._store.raft.role is not Role.LEADER:
            self._loop.call_soon(reply, self._retry())
        elif state.guarded or session not in state.sessions.table:
            self._loop.call_soon(reply, Gone())
        else:
            self._delayed.append((session, reply))
            if self._timer is None:
                self._timer = self._loop.call_later(DELAY, self.propose)

    def propose(self) -> None:
        """Propose the delayed renewals to Raft now."""
        if self._timer is None:
            return
        self._timer.cancel()
        renewals, self._delayed, self._timer = self._delayed, [], None
        command = SessionRenew(tuple([session for session, _ in renewals]))
        if self._store.propose(command, self._loop.time()):
            raft = self._store.raft
            self.proposed.append((raft.term, raft.last_index, renewals))
        else:
            for _, reply in renewals:
                self._loop.call_soon(reply, self._retry())
        self._flush()

    def respond(self) -> None:
        """Respond to the renewals whose entry has been applied, or replaced by another leader."""
        raft, proposed = self._store.raft, self.proposed
        applied = self._store.machine.applied_index
        while proposed:
            term, index, renewals = proposed[0]
            if applied < index and (raft.term_at(applied) or 0) <= term:
                return
            proposed.popleft()
            is_committed = index <= applied and raft.term_at(index) == term
            for session, reply in renewals:
                reply(self._result(session) if is_committed else self._retry())

    def _result(self, session: str) -> Done:
        sessions = self._store.replica.store.state.sessions
        if session not in sessions.table:
            return Done(encode_result(RenewOk((), (session,))))
        deadline = sessions.deadlines.table.get(session)
        return Done(encode_result(RenewOk(((session, deadline),), ())))

    def _retry(self) -> Retry:
        return Retry(Drop.NOT_LEADER.value, self._store.raft.leader)
