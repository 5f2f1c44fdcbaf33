"""The window of the urgent commands, which bypass admission control.

Without a limit, a flood of them would lengthen the log's backlog for every server.

1. Time. They may take half of the application's time, at their measured cost.
2. Bytes. They may have as many bytes in flight as the other commands.
3. Reserve. Half of this window is for commands that recur at intervals, as renewals do. A flood of
   new commands, or of copies of one command, therefore leaves room for them.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final

#: Bytes. A larger command is never urgent, because a few would fill the smallest window.
URGENT_SIZE_MAX: Final = 1024
#: The smallest window. It holds the overlapping renewals of a few sessions, however costly.
_COUNT_MIN: Final = 8
#: Seconds. A command that recurs sooner is a retry or part of a flood.
_PERIOD_MIN: Final = 0.2
#: Commands that are remembered. They take at most 4 MiB, and span a second of a large flood.
_HISTORY: Final = 4096
#: Seconds. The least cost that is assumed, from which a measured cost can grow.
_COST_MIN: Final = 1e-4
#: A sample counts as at most this multiple of the cost, so that a pause does not close the window.
_OUTLIER: Final = 8
#: What remains of the measured cost after each command, so that it averages about ten.
_DECAY: Final = 0.9


class UrgentWindow:
    """Counts the pending urgent commands of one server, and measures their cost."""

    def __init__(self) -> None:
        self._count = self._size = 0
        self._cost = _COST_MIN
        self._arrivals: OrderedDict[bytes, float] = OrderedDict()
        # The entries of the last applied batch, those not known to be urgent, and its duration.
        self._entries = self._others = 0
        self._seconds = 0.0

    def on_arrival(self, command: bytes, now: float) -> bool:
        """Record a command, and return whether it recurs after an interval."""
        previous = self._arrivals.pop(command, now)
        self._arrivals[command] = now
        if len(self._arrivals) > _HISTORY:
            self._arrivals.popitem(last=False)
        return now - previous >= _PERIOD_MIN

    def has_room(self, horizon: float, size_max: float, *, is_periodic: bool) -> bool:
        """Return whether a command fits. Other commands have these limits on delay and bytes."""
        share = 1.0 if is_periodic else 0.5
        count_max = max(_COUNT_MIN, horizon / 2 / self._cost)
        return self._count < share * count_max and self._size < share * size_max

    def add(self, size: int) -> None:
        self._count += 1
        self._size += size

    def remove(self, size: int) -> None:
        self._count -= 1
        self._size -= size

    def on_batch(self, entries: int, seconds: float) -> None:
        """Record that the application took `seconds` for a batch."""
        self._entries = self._others = entries
        self._seconds = seconds

    def on_result(self) -> None:
        """Record an urgent command of that batch. Only a batch without others shows their cost."""
        self._others -= 1
        for _ in range(0 if self._others else self._entries):
            sample = min(self._seconds / self._entries, _OUTLIER * self._cost)
            self._cost = max(_COST_MIN, _DECAY * self._cost + (1 - _DECAY) * sample)
