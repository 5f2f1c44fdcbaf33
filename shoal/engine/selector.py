"""What the engine's event loop waits with."""

from __future__ import annotations

import selectors
import threading
from collections.abc import Callable


class Selector(selectors.DefaultSelector):
    """Lets go of a lock while the loop waits.

    Args:
        lock: The lock.
        turn: Called before each wait; returns whether something is left to do.

    Attributes:
        is_waiting: Whether the loop waits, or is about to: then it has to be woken.
        is_back: Whether the loop has something to do, and wants the lock again.
    """

    def __init__(self, lock: threading.RLock, turn: Callable[[], bool]) -> None:
        super().__init__()
        self._lock = lock
        self._turn = turn
        self.is_waiting = self.is_back = False

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        """Wait for events."""
        self.is_waiting = True  # first, as others look at it after they have posted
        if self._turn():
            timeout = 0
        self._lock.release()
        try:
            return super().select(timeout)
        finally:
            self.is_back = True
            self._lock.acquire()
            self.is_waiting = self.is_back = False
