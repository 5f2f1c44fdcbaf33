"""A heap of timers. `SerfEvents.next_timeout` returns the earliest deadline in the heap.

This module handles cancellation and the order of equal deadlines. Timers with equal deadlines fire
in the order in which they were scheduled, so that the same inputs give the same outputs.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable
from typing import Any, TypeAlias

#: A scheduled timer: the deadline, a sequence number that orders equal deadlines, the callback
#: (None once the timer has fired or was cancelled), and the callback's argument.
Timer: TypeAlias = list[Any]


class Timers:
    """A priority queue of timers, each with a deadline and a callback.

    Scheduling a timer costs O(log n). Cancelling marks the timer, which may stay in the heap for a
    while.
    """

    __slots__ = ("_cancelled", "_count", "_heap")

    def __init__(self) -> None:
        self._heap: list[Timer] = []
        self._count = 0
        # The number of cancelled entries still in the heap. Invariant: at most half the entries
        # plus 64.
        self._cancelled = 0

    def __len__(self) -> int:
        return len(self._heap) - self._cancelled

    def arm(self, at: float, action: Callable[[Any], None], argument: object = None) -> Timer:
        """Schedule the call `action(argument)` for time `at`; return a handle for `cancel`.

        This class does not make the call. At or after time `at`, `pop_due` returns the action and
        its argument, and the caller of `pop_due` runs the action.
        """
        self._count += 1
        timer: Timer = [at, self._count, action, argument]
        heapq.heappush(self._heap, timer)
        return timer

    def cancel(self, timer: Timer | None) -> None:
        """Cancel `timer`; do nothing if it is None, has fired or is already cancelled."""
        if timer is None or timer[2] is None:
            return
        timer[2] = timer[3] = None
        self._cancelled += 1
        heap = self._heap
        while heap and heap[0][2] is None:
            heapq.heappop(heap)
            self._cancelled -= 1
        if self._cancelled > 64 + len(heap) // 2:
            self._heap = [entry for entry in heap if entry[2] is not None]
            heapq.heapify(self._heap)
            self._cancelled = 0

    def next(self) -> float | None:
        """Return the earliest deadline, or None if no timer is pending."""
        return self._heap[0][0] if self._heap else None

    def pop_due(self, now: float) -> tuple[Callable[[Any], None], Any] | None:
        """Remove the earliest timer that is due at `now`, and return its `(action, argument)`.

        Return None if no timer is due.
        """
        heap = self._heap
        if not heap or heap[0][0] > now:
            return None
        timer = heapq.heappop(heap)
        action, argument = timer[2], timer[3]
        timer[2] = None
        while heap and heap[0][2] is None:
            heapq.heappop(heap)
            self._cancelled -= 1
        return action, argument

    def clear(self) -> None:
        for timer in self._heap:
            timer[2] = None
        self._heap.clear()
        self._cancelled = 0

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        assert not self._heap or self._heap[0][2] is not None, (
            "a cancelled timer is at the top of the heap"
        )
        assert self._cancelled == sum(entry[2] is None for entry in self._heap)
