"""Finds out whether another server would answer a client much sooner than its current one.

While results are slow, a busy client now and then sends a copy of a command to another server. The
session executes the command once. Both copies meet the same load, so a slow cluster has no clear
winner, and a server that is down delays no command. A quiet client sends no copies, because a crowd
of those would double the cluster's load.

Source: Dean and Barroso, "The Tail at Scale" (hedged requests).
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf
from typing import Final

#: One server is much slower than another if it takes this many times as long.
_FACTOR: Final = 2

# Durations, as fractions of the retry timeout.
#: A faster result gives no reason to look for another server.
_QUICK: Final = 0.05
#: A smaller lead may be jitter.
_LEAD_MIN: Final = 0.02
#: The pause between two races doubles from the first value to the second.
_PAUSE_MIN: Final = 0.25
_PAUSE_MAX: Final = 30.0
#: After a longer silence, no race begins. Quiet clients would each copy several commands in a row,
#: and so double the load of a crowd. The session may also have expired. A copy would then make
#: the command indeterminate, and keep it from moving to a new session.
_SILENCE_MAX: Final = 1.0


class Races:
    """Decides when a client races two servers, and whether the other one has won.

    Attributes:
        won_at: When the rival wins, unless the current server answers first.
    """

    def __init__(self, retry_timeout: float) -> None:
        self._unit = retry_timeout
        self._round_trip = self._round_trip_then = self._pause = 0.0
        self._started_at = self._measured_at = -inf
        self._original = self._copy = self._turn = 0
        self._rival = ""
        self.won_at = inf

    def measure(self, round_trip: float, now: float) -> None:
        """Record a round trip at the current server. That of a redirect is infinite."""
        # The first result begins a pause. While a crowd starts, all commands are slow, and a race
        # would cost each new client a second connection.
        if self._measured_at == -inf and round_trip < inf:
            self._started_at = now
        self._round_trip, self._measured_at = round_trip, now

    def is_due(self, now: float) -> bool:
        return (
            self._round_trip > _QUICK * self._unit
            and now - self._measured_at <= _SILENCE_MAX * self._unit
            and now - self._started_at >= self._current_pause()
        )

    def _current_pause(self) -> float:
        has_slowed = self._round_trip > _FACTOR * self._round_trip_then
        return _PAUSE_MIN * self._unit if has_slowed else self._pause

    def start(self, original: int, copy: int, others: Collection[str], now: float) -> str:
        """Begin a race between two attempts, and return the server for the copy."""
        self._pause = min(2 * self._current_pause(), _PAUSE_MAX * self._unit)
        self._started_at, self._round_trip_then = now, self._round_trip
        self._original, self._copy, self.won_at = original, copy, inf
        self._turn += 1
        self._rival = sorted(others)[self._turn % len(others)]
        return self._rival

    def on_result(self, attempt: int, now: float) -> None:
        if attempt == self._original:
            self.cancel()
        elif attempt == self._copy and self._original:
            lead = max((_FACTOR - 1) * (now - self._started_at), _LEAD_MIN * self._unit)
            self.won_at = now + lead

    def cancel(self) -> None:
        self._original, self.won_at = 0, inf

    def take_winner(self) -> str:
        """End a race that the rival has won, and return the rival."""
        self.cancel()
        self._round_trip = 0.0
        return self._rival
