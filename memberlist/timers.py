"""A heap that holds all timers of a state machine.

The state machine's `next_timeout` returns the earliest deadline in the heap. Timers can be
cancelled. Timers with equal deadlines fire in the order in which they were armed, so that the same
inputs give the same outputs.
"""

from __future__ import annotations

from collections.abc import Callable
from heapq import heapify, heappop, heappush, heapreplace
from typing import Any, TypeAlias

#: A timer: the deadline, a sequence number that orders equal deadlines, the callback (None after
#: the timer is cancelled or has fired) and the callback's argument.
Timer: TypeAlias = list[Any]


class Timers:
    """A set of deadlines, each with an action.

    Arming a timer costs O(log n). Cancelling marks the timer in O(1); removing the marked timer
    from the heap later costs amortised O(log n).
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
        """Schedule `action(argument)` at time `at`; return a handle for `cancel`."""
        self._count = count = self._count + 1
        timer: Timer = [at, count, action, argument]
        heappush(self._heap, timer)
        return timer

    def cancel(self, timer: Timer | None) -> None:
        """Cancel a timer. Do nothing if `timer` is None, has fired, or is already cancelled."""
        if timer is None or timer[2] is None:
            return
        timer[2] = timer[3] = None
        self._cancelled += 1
        heap = self._heap
        while heap and heap[0][2] is None:
            heappop(heap)
            self._cancelled -= 1
        if self._cancelled > 64 + len(heap) // 2:
            self._heap = [entry for entry in heap if entry[2] is not None]
            heapify(self._heap)
            self._cancelled = 0

    def move(
        self, timer: Timer | None, at: float, action: Callable[[Any], None], argument: object = None
    ) -> Timer:
        """Cancel `timer`, and arm and return a new timer.

        The call needs only one heap operation if `timer` is the earliest timer and the heap
        contains no cancelled timers.
        """
        heap = self._heap
        if not heap or heap[0] is not timer or self._cancelled:
            self.cancel(timer)
            return self.arm(at, action, argument)
        self._count = count = self._count + 1
        moved: Timer = [at, count, action, argument]
        heapreplace(heap, moved)
        timer[2] = timer[3] = None
        return moved

    def next(self) -> float | None:
        """Return the earliest deadline, or None if no timer is armed."""
        return self._heap[0][0] if self._heap else None

    def fire(self, now: float) -> bool:
        """Fire the timers that are due at `now`, earliest first; return whether there were any.

        If a timer's callback arms a new timer for `now` or earlier, the new timer fires in the same
        call.
        """
        fired = False
        while (heap := self._heap) and heap[0][0] <= now:
            fired = True
            timer = heappop(heap)
            _, _, action, argument = timer
            timer[2] = None
            while self._cancelled and heap and heap[0][2] is None:
                heappop(heap)
                self._cancelled -= 1
            action(argument)
        return fired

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
