"""Notices that a cluster has more clients than its session table has room for."""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final

from raft.outputs import SessionsEvicted
from raft.sessions.outcomes import SessionExpired, SessionRegistered
from raft.sessions.table import SESSIONS_MAX
from raft.statemachine.outputs import Output

#: This many evictions, and as many commands without a session, within `_WINDOW` seconds are a sign
#: of too many clients. Short-lived clients cause only the former, and a restore only the latter.
_COUNT_MIN: Final = 100
_WINDOW: Final = 60.0


class Evictions:
    """Counts the outcomes that one server returns to remote clients.

    Attributes:
        sessions_max: The limit that is in force.
    """

    def __init__(self, emit: Callable[[Output], None]) -> None:
        self._emit = emit
        self.sessions_max = SESSIONS_MAX
        self._window_end, self._evicted, self._missed = -inf, 0, 0

    def count(self, outcome: object, now: float) -> None:
        if now >= self._window_end:
            self._window_end, self._evicted, self._missed = now + _WINDOW, 0, 0
        before = min(self._evicted, self._missed)
        self._evicted += len(outcome.expired) if type(outcome) is SessionRegistered else 0
        self._missed += type(outcome) is SessionExpired
        if before < _COUNT_MIN <= min(self._evicted, self._missed):
            self._emit(SessionsEvicted(self.sessions_max))
