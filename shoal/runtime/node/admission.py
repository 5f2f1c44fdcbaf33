"""Shares write capacity fairly between sources, such as connections. There is no I/O.

A window limits the bytes in flight. Other writes wait here, where a write of another source can
still overtake them, instead of in a socket or in the log. Once per round trip, the window is set to
the bytes that would add about `DELAY` seconds to the latency of a write.

Sources: Demers, Keshav and Shenker, "Analysis and simulation of a fair queueing algorithm"; Brakmo
and Peterson, "TCP Vegas" (a window that follows the delay).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Final, Generic, TypeVar

#: The bounds of the window, in bytes. The last write that is admitted may exceed the window.
WINDOW_MIN, WINDOW_MAX = 64 << 10, 4 << 20

#: The queueing delay in seconds that the writes in flight may cause.
DELAY: Final = 0.1

#: The bytes that are added to the size of each write, for its fixed costs.
OVERHEAD: Final = 256

#: In each round trip, writes of up to `SMALL` bytes from sources with no waiting write may exceed
#: the window by `RESERVE` bytes in total. This is the room for renewals.
SMALL, RESERVE = 2 << 10, 16 << 10

_GROWTH_MAX: Final = 4

W = TypeVar("W", bound=Hashable)


class Admission(Generic[W]):
    """Starts the writes of each source in order, and gives busy sources equal numbers of bytes.

    Args:
        start: Starts a write. It may call `submit` and `release`.
        clock: Returns the time in seconds.

    Attributes:
        window: The bytes in flight from which writes wait.
        waiting_size: The total size of the waiting writes.
        is_paused: Whether only the reserve is available, until `resume` is called.
    """

    def __init__(self, start: Callable[[W], None], clock: Callable[[], float]) -> None:
        self._start = start
        self._clock = clock
        self.window: float = WINDOW_MIN
        self.waiting_size = 0
        self.is_paused = False
        self._reserve = RESERVE
        self._in_flight: dict[W, int] = {}
        self._load = 0
        self._waiting: dict[W, Hashable] = {}
        self._queues: dict[Hashable, OrderedDict[W, int]] = {}
        # For each queue: the virtual finish time of its first write, a tie-breaker, the virtual
        # start time and the source. Virtual time counts the bytes that a busy source has received.
        self._turns: list[tuple[float, int, float, Hashable]] = []
        self._virtual = 0.0
        self._order = count()
        self._is_starting = False
        # The write that is being timed, with the time and the load at its start.
        self._sample: W | None = None
        self._sampled = 0.0, 0
        self._base = inf  # the latency without queueing

    def submit(self, write: W, size: int, source: Hashable) -> None:
        """Start `write` now or later. The caller must `release` it."""
        size += OVERHEAD
        if self._queues or self._load >= self.window or self.is_paused:
            if source in self._queues or size > min(SMALL, self._reserve):
                self._enqueue(write, size, source)
                return
            self._reserve -= size
        self._in_flight[write] = size
        self._load += size
        if self._sample is None:
            self._sample, self._sampled = write, (self._clock(), self._load)
        self._start(write)

    def release(self, write: W) -> None:
        """Free the room of a finished write, or withdraw a waiting one; ignore an unknown one."""
        size = self._in_flight.pop(write, None)
        if size is None:
            if write in self._waiting:
                self.waiting_size -= self._queues[self._waiting.pop(write)].pop(write)
            return
        self._load -= size
        if write == self._sample:
            self._adjust(size)
        if self._queues and not self._is_starting:
            self._start_waiting()

    def resume(self) -> None:
        self.is_paused = False
        self._start_waiting()

    @property
    def is_busy(self) -> bool:
        """Whether the writes would fill the smallest window."""
        return self._load + self.waiting_size >= WINDOW_MIN

    def is_waiting(self, write: W) -> bool:
        return write in self._waiting

    def has_waiting(self, source: Hashable) -> bool:
        return bool(self._queues.get(source))

    def _enqueue(self, write: W, size: int, source: Hashable) -> None:
        if source not in self._queues:
            self._queues[source] = OrderedDict()
            heappush(self._turns, (self._virtual + size, next(self._order), self._virtual, source))
        self._queues[source][write] = size
        self._waiting[write] = source
        self.waiting_size += size

    def _start_waiting(self) -> None:
        self._is_starting, last = True, None
        try:
            while self._queues and self._load < self.window and not self.is_paused:
                if (write := self._admit_next()) is not None:
                    last = write
                    self._start(write)
        finally:
            self._is_starting = False
        if self._sample is None and last in self._in_flight:
            self._sample, self._sampled = last, (self._clock(), self._load)

    def _admit_next(self) -> W | None:
        _, _, begin, source = heappop(self._turns)
        queue, write = self._queues[source], None
        if queue:
            write, size = queue.popitem(last=False)
            del self._waiting[write]
            self.waiting_size -= size
            self._in_flight[write] = size
            self._load += size
            shared = self._virtual + size / len(self._queues)
            self._virtual = max(self._virtual, begin, min(shared, begin + size))
            begin += size
        if queue:
            finish = begin + next(iter(queue.values()))
            heappush(self._turns, (finish, next(self._order), begin, source))
        else:
            del self._queues[source]
        return write

    def _adjust(self, size: int) -> None:
        began, load = self._sampled
        latency = self._clock() - began
        self._sample, self._reserve = None, RESERVE
        if load - size < WINDOW_MIN or latency < self._base:
            self._base = latency
            if not self._queues:
                return
        limit = 1.25 * self._base + DELAY  # the factor allows for the jitter of a slow disk
        fitting = load * limit / max(latency, limit / _GROWTH_MAX)
        if latency > limit:
            self.window = max(WINDOW_MIN, min(self.window, fitting))
        elif self._queues:
            self.window = min(WINDOW_MAX, max(self.window, fitting))
