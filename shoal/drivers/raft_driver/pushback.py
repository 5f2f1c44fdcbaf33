"""Decides how long a crowd of remote clients should wait, if refusing them overloads the loop.

Without a leader, clients retry several times a second. Raft's messages wait behind their calls, so
thousands of clients can prevent every election. The time between two refusals in one turn of the
loop is the cost of a call, including the transport's work. A session counts once in a turn: a busy
client stops sending at its first refusal, so its other commands are no lasting load.

The delay takes up to 65 s to fall, so another election within that time can cause another pause.
So can the loss of a follower, if the other then falls behind and the leader loses its quorum.

Source: gRPC proposal A6 (server pushback); RFC 9110, 10.2.3 (Retry-After).
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from raft.sessions.requests import read_request

#: Seconds of each turn that refusals may take without raising the delay.
_TURN_MIN: Final = 0.025
#: Seconds. A longer time between two refusals shows a stall of the process, and not a crowd.
_CALL_MAX: Final = 0.1
#: Each second that counts adds this many to the delay, which takes as many to fall by one.
_GAIN: Final = 5
#: Seconds. One stall could cause this delay, so it is not sent.
_DELAY_MIN: Final = _GAIN * _CALL_MAX
#: Seconds. A shorter delay lets a large crowd return so quickly that it deposes the new leader.
_DELAY_MAX: Final = 13.0


class Pushback:
    """The delay that a server asks for. It reads `time`: uvloop's clock stops during a turn."""

    def __init__(self) -> None:
        self._delay = self._refused_at = 0.0  # The delay is as of the last refusal.
        # In this turn, the seconds that refusals have taken, and their sessions.
        self._spent: float | None = None
        self._sessions: set[int] = set()

    @property
    def retry_after(self) -> float:
        """Seconds, or 0 unless a crowd has overloaded the loop recently."""
        if not self._delay:
            return 0.0
        delay = self._delay - (time.monotonic() - self._refused_at) / _GAIN
        return delay if delay > _DELAY_MIN else 0.0

    def on_refusal(self, request: bytes) -> None:
        now, is_new = time.monotonic(), self._add_client(request)
        elapsed, self._refused_at = now - self._refused_at, now
        self._delay = max(0.0, self._delay - elapsed / _GAIN)
        if self._spent is None:
            self._spent = 0.0
            asyncio.get_running_loop().call_soon(self._end_turn)
        elif is_new:
            cost = min(elapsed, _CALL_MAX)
            self._spent += cost
            if self._spent > _TURN_MIN:
                self._delay = min(self._delay + _GAIN * cost, _DELAY_MAX)

    def _add_client(self, request: bytes) -> bool:
        """Return whether this is the client's first refusal in the turn."""
        with suppress(ValueError):
            if isinstance(fields := read_request(request), tuple):
                is_new = fields[0] not in self._sessions
                self._sessions.add(fields[0])
                return is_new
        return True  # A client has only one registration in flight.

    def _end_turn(self) -> None:
        self._spent = None
        self._sessions.clear()
