"""How long the requests of an event loop wait: only the time counts in which the loop could run.

An application may hold up its own event loop for longer than a request may take. By then the answer
lies there, but the loop has not read it. So a clock stands still while the loop is held up, and
afterwards nothing ends before the loop has had time to read what came.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from types import TracebackType
from typing import Final

#: The most seconds between two looks at the clock while something waits: what a loop that is held
#: up costs a request at most.
STEP: Final = 0.75

#: Seconds by which a look is late if the loop was held up.
LATE: Final = 0.05

#: Seconds that the loop then has to read what came.
READING: Final = 0.25


class DeadlineClock:
    """The clock of the requests on one event loop, and what ends by it."""

    def __init__(self) -> None:
        # Seconds for which the loop was held up while something waited.
        self._held_up = 0.0
        self._waiting: dict[Timer, None] = {}
        # When the next look is due, by the loop's clock; `inf` if nothing waits.
        self._due = inf
        self._timer: asyncio.TimerHandle | None = None
        self._is_reading = False

    def time(self) -> float:
        """Return the present time; only differences mean something."""
        now = asyncio.get_running_loop().time()
        if now > self._due + LATE and not self._is_reading:
            self._read_first(now)
        return now - self._held_up

    def limit(self, until: float) -> Limit:
        """Return a limit for `with`: at `until` its body ends with a `TimeoutError`."""
        return Limit(self, until)

    def call_later(self, seconds: float, function: Callable[[], None]) -> Timer:
        """Have a function called, unless its alarm is given to `forget` before."""
        alarm = Timer(self.time() + seconds, function)
        self.begin(alarm)
        return alarm

    def begin(self, alarm: Timer) -> None:
        """Have `alarm.ring` called when its time has come."""
        self._waiting[alarm] = None
        if alarm.until + self._held_up < self._due:
            self._look_at(alarm.until + self._held_up)

    def forget(self, alarm: Timer) -> None:
        """Let an alarm not ring."""
        self._waiting.pop(alarm, None)

    def _look_at(self, due: float) -> None:
        """Have the next look at `due`, or after a `STEP`."""
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            self._timer.cancel()
        self._due = min(due, loop.time() + STEP)
        self._timer = loop.call_at(self._due, self._look)

    def _read_first(self, now: float) -> None:
        """Have the clock stand still since the last look was due, and the next one come later."""
        self._held_up += now - self._due
        self._is_reading = True
        self._look_at(now + READING)

    def _look(self) -> None:
        """Ring what is due, unless the loop was held up until now."""
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now > self._due + LATE:
            if not self._is_reading:
                self._read_first(now)
                return
            # Else who holds up the loop again and again would have requests that never end.
            self._held_up += now - self._due
        self._is_reading = False
        self._due, self._timer = inf, None
        # The same sum as below: a difference may be rounded, and the next look would be due now.
        for alarm in [each for each in self._waiting if each.until + self._held_up <= now]:
            del self._waiting[alarm]
            loop.call_soon(alarm.ring)  # behind the tasks whose answers came in this turn
        if self._waiting:
            self._look_at(min(each.until for each in self._waiting) + self._held_up)


class Timer:
    """A function that is called at a time of a `DeadlineClock`."""

    __slots__ = ("ring", "until")

    def __init__(self, until: float, ring: Callable[[], None]) -> None:
        self.until = until
        self.ring = ring


class Limit(Timer):
    """Limits a `with` block as `asyncio.timeout_at` does, by the clock of a `DeadlineClock`.

    Args:
        patience: The clock.
        until: When the block ends.
    """

    __slots__ = ("_cancelling", "_has_ended", "_patience", "_task")

    def __init__(self, patience: DeadlineClock, until: float) -> None:
        super().__init__(until, self._end)
        self._patience = patience
        self._task: asyncio.Task[object] | None = None
        self._cancelling = 0
        self._has_ended = False

    def _end(self) -> None:
        """Cancel the block, unless it is over."""
        if self._task is not None:
            self._has_ended = True
            self._task.cancel()

    def __enter__(self) -> None:
        self._task = task = asyncio.current_task()
        assert task is not None
        self._cancelling = task.cancelling()
        self._patience.begin(self)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._patience.forget(self)
        task, self._task = self._task, None
        if self._has_ended:
            assert task is not None
            if task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
                raise TimeoutError from error
