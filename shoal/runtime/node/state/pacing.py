"""Spreads long work on the replica, such as a snapshot or a digest, over many short steps."""

from __future__ import annotations

from typing import Final

#: The steps use at most `1 / SHARE` of the server's time.
SHARE: Final = 5

#: The delay in seconds of the timer that is set when a step starts. The timer cannot fire until the
#: step ends, so the time at which it fires shows how long the step took, without reading a clock.
STEP_TIME_MIN: Final = 0.001


class Pace:
    """Follows each step with a pause that is proportional to the step's duration.

    Attributes:
        due: When to call `is_due` again; None before the first call.
    """

    __slots__ = ("_begun", "due")

    def __init__(self) -> None:
        # When the last step was started; None once its duration is known.
        self._begun: float | None = None
        self.due: float | None = None

    def is_due(self, now: float) -> bool:
        """Return whether to take a step at `now`."""
        if self.due is None:
            self._begun, self.due = now, now + STEP_TIME_MIN
            return False
        if self._begun is not None:
            self.due = now + (SHARE - 1) * (now - self._begun)
            self._begun = None
        if now < self.due:
            return False
        self._begun, self.due = now, now + STEP_TIME_MIN
        return True
