"""A Lamport clock: a counter that stays ahead of the timestamps of received messages.

This module does not depend on the message formats. Source: Lamport, Time, Clocks, and the Ordering
of Events in a Distributed System (1978); serf/lamport.go.
"""

from __future__ import annotations

from typing import Final

#: Lamport times are u64 on the wire.
LTIME_MAX: Final = 2**64 - 1


class LamportClock:
    """A logical clock.

    Attributes:
        time: The Lamport time for the next message. The time never decreases. The time stops
            increasing at `LTIME_MAX`, whereas Serf's clock wraps around to 0.

    >>> clock = LamportClock()
    >>> clock.increment(), clock.witness(41), clock.witness(30)
    (1, 42, 42)
    """

    __slots__ = ("time",)

    def __init__(self, time: int = 0) -> None:
        self.time = time

    def increment(self) -> int:
        """Advance the clock by one, up to `LTIME_MAX`, and return the new time."""
        if self.time < LTIME_MAX:
            self.time += 1
        return self.time

    def witness(self, ltime: int) -> int:
        """Advance the clock to at least `ltime` + 1 for a received message; return the new time."""
        if ltime >= self.time:
            self.time = min(ltime + 1, LTIME_MAX)
        return self.time
