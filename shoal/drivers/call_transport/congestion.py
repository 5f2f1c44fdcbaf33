"""Limits the bytes and the calls in flight to one peer. Sans-I/O.

A heartbeat waits behind whatever is in flight, so both limits follow the link's capacity. Each rule
has a test with its name in `tests/shoal/drivers/call_transport/test_rules.py`.

The window limits the bytes:

1. Growth. After a success, it rises to what the link carries in `_TARGET`, but at most to twice the
   bytes that were in flight.
2. Delay. If the call took `_TARGET` longer than the round trip, it falls, by at most half.
3. Round trip. That is the duration of the last call with few bytes in flight.
4. Idle window. Once unused for an election timeout, it decays: the link may have become slower.
5. Stall. An overdue call quarters it.
6. Size limit. A failed body may have been too large, so the window falls to half of its size.

The overlap limits the calls:

7. Base delay. That is the duration of the shortest recent call.
8. Connections. Calls that end within one base delay have run in parallel. The overlap exceeds their
   highest recent number by half, and by at least one. More would wait in the client's pool.
9. One connection. If a call has recently waited for the only connection, the overlap is one.
10. Short link. Each `_GAP_MIN` of the base delay allows one call, from one to `_OVERLAP_MAX`.
11. Loss. After a failed or overdue call, the overlap is one until a call succeeds.
12. Pacing. Overlapping calls are spread over the base delay.
"""

from __future__ import annotations

from collections import deque
from math import inf
from typing import Final, NamedTuple

_WINDOW_MIN: Final = 4096
_OVERLAP_MAX: Final = 16
#: Seconds. A shorter wait costs less than another call, and may be the work of a busy loop.
_GAP_MIN: Final = 0.005

# These durations are in base delays.
_PARALLEL: Final = 0.9
_WAITED: Final = 1.5

# These durations are in election timeouts.
_TARGET: Final = 0.25  # It must exceed the jitter.
_ROUND_TRIP_MAX: Final = 0.4
_MEMORY: Final = 3  # how long an observation is recent


class Inflight(NamedTuple):
    """The calls in flight just after one has started, and their bytes."""

    calls: int
    size: int


class Congestion:
    def __init__(self, election_timeout: float) -> None:
        self.window = _WINDOW_MIN
        self.overlap = 1
        self.round_trip = 0.0
        self._unit = election_timeout
        self._base_delay = 0.0
        self._connections = 1
        self._base_delay_at = self._window_used_at = self._connections_at = self._waited_at = -inf
        self._ends: deque[float] = deque(maxlen=_OVERLAP_MAX)

    @property
    def gap(self) -> float:
        """The seconds between the starts of overlapping calls."""
        return max(self._base_delay / _OVERLAP_MAX, _GAP_MIN)

    def on_success(self, inflight: Inflight, duration: float, now: float) -> None:
        self._adjust_window(inflight.size, duration, now)
        self._adjust_overlap(inflight.calls, duration, now)

    def on_overdue(self) -> None:
        self.window = max(self.window // 4, _WINDOW_MIN)
        self.overlap = 1

    def on_failure(self, size: int) -> None:
        if size > _WINDOW_MIN:
            self.window = max(min(self.window, size // 2), _WINDOW_MIN)
        self.overlap = 1

    def _adjust_window(self, size: int, duration: float, now: float) -> None:
        if 4 * size > self.window:
            self._window_used_at = now
        elif now - self._window_used_at > self._unit:
            self.window //= 2
        if size <= _WINDOW_MIN or duration < self.round_trip:
            self.round_trip = min(duration, _ROUND_TRIP_MAX * self._unit)
        load = (duration - self.round_trip) / (_TARGET * self._unit)
        kept = self.window if load <= 1 else self.window // 2
        self.window = max(int(size / max(load, 0.5)), kept, _WINDOW_MIN)

    def _adjust_overlap(self, calls: int, duration: float, now: float) -> None:
        stale = now - _MEMORY * self._unit
        if duration < self._base_delay or (self._base_delay_at < stale and calls == 1):
            self._base_delay, self._base_delay_at = duration, now
        connections = 1 + sum(now - end < _PARALLEL * self._base_delay for end in self._ends)
        self._ends.append(now)
        if connections >= self._connections or self._connections_at < stale:
            self._connections, self._connections_at = connections, now
        if calls > self._connections == 1 and duration > _WAITED * self._base_delay:
            self._waited_at = now
        spare = max(self._connections // 2, 1 if self._waited_at < stale else 0)
        useful = max(int(self._base_delay / _GAP_MIN), 1)
        self.overlap = min(self._connections + spare, useful, _OVERLAP_MAX)
