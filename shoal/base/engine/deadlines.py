"""Request timeouts that exclude the time during which the event loop was blocked.

An application may block its own event loop for longer than a request's timeout. The response may
arrive during that time without being read. `DeadlineClock` therefore pauses while the loop is
blocked.

The clock checks its pending timers at least every `STEP` seconds. A check that runs late shows that
the loop was blocked, and the delay does not count towards any timeout. The clock cannot detect
blocking before a check is due, so up to `STEP` seconds of blocking may still count. After a late
check, the clock waits `READING` seconds before it fires any timer, so that the loop can read its
sockets. This wait is not extended if the loop is blocked again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from time import monotonic
from types import TracebackType
from typing import Final

#: The maximum interval in seconds between two checks for expired timers. When the event loop is
#: blocked, at most `STEP` seconds of the blocked time count against a request's timeout.
STEP: Final = 0.75

#: If a check for expired timers runs more than this many seconds late, the event loop is considered
#: to have been blocked.
LATE: Final = 0.05

#: Seconds that a previously blocked loop has to read its sockets before any timer fires.
READING: Final = 0.25


class DeadlineClock:
    """A clock that pauses while the event loop is blocked, with timers for request timeouts."""

    def __init__(self) -> None:
        # Total seconds for which the loop was blocked while a timer was pending.
        self._held_up = 0.0
        self._waiting: dict[Timer, None] = {}
        # When the next check is due, in loop time; `inf` if no timer is pending.
        self._due = inf
        self._timer: asyncio.TimerHandle | None = None
        self._is_reading = False
        # The clock of the scheduled check's loop. On Python 3.11, finding a loop is a system call.
        self._now: Callable[[], float] = _loop_time

    def time(self) -> float:
        """Return the event loop's time in seconds, minus the time for which the loop was blocked.

        Blocking may go undetected while no timer is pending. As with `time.monotonic`, only the
        difference between two readings is meaningful.
        """
        now = self._now()
        if now > self._due + LATE and not self._is_reading:
            self._read_first(now)
        return now - self._held_up

    def limit(self, until: float) -> Limit:
        """Return a context manager that raises `TimeoutError` when `time()` reaches `until`."""
        return Limit(self, until)

    def call_later(self, seconds: float, function: Callable[[], None]) -> Timer:
        """Schedule a call of `function` after `seconds`, and return the timer.

        To cancel the call, pass the timer to `forget`.
        """
        alarm = Timer(self.time() + seconds, function)
        self.begin(alarm)
        return alarm

    def begin(self, alarm: Timer) -> None:
        """Start the timer `alarm`.

        `alarm.ring` is called when this clock's `time()` reaches `alarm.until`.
        """
        self._waiting[alarm] = None
        if alarm.until + self._held_up < self._due:
            self._look_at(alarm.until + self._held_up)

    def forget(self, alarm: Timer) -> None:
        self._waiting.pop(alarm, None)

    def _look_at(self, due: float) -> None:
        """Schedule the next check for expired timers at `due`, but at most `STEP` seconds away."""
        loop = asyncio.get_running_loop()
        if self._timer is not None:
            self._timer.cancel()
        self._due = min(due, loop.time() + STEP)
        self._timer, self._now = loop.call_at(self._due, self._look), loop.time

    def _read_first(self, now: float) -> None:
        """Subtract the time that the event loop spent blocked from this clock, to extend timeouts.

        The next check of the timers is delayed, so that the loop can first read the responses that
        have arrived in the meantime.
        """
        self._held_up += now - self._due
        self._is_reading = True
        self._look_at(now + READING)

    def _look(self) -> None:
        """Fire the timers that are due.

        If this callback runs late because the event loop was blocked, no timer fires yet. Instead,
        the callback is rescheduled (see `_read_first`), so that the loop first reads any responses
        that arrived in the meantime. The rescheduled callback fires the due timers even if it is
        late again.
        """
        loop = asyncio.get_running_loop()
        now = loop.time()
        if now > self._due + LATE:
            if not self._is_reading:
                self._read_first(now)
                return
            # Fire anyway; otherwise requests on a repeatedly blocked loop would never time out.
            self._held_up += now - self._due
        self._is_reading = False
        self._due, self._timer, self._now = inf, None, _loop_time
        # Use the same sum as below, because rounding in a subtraction could make the next check due
        # immediately.
        for alarm in [each for each in self._waiting if each.until + self._held_up <= now]:
            del self._waiting[alarm]
            loop.call_soon(alarm.ring)  # after the tasks whose responses just arrived
        if self._waiting:
            self._look_at(min(each.until for each in self._waiting) + self._held_up)


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


class Timer:
    """A function call that is scheduled on a `DeadlineClock`."""

    __slots__ = ("ring", "until")

    def __init__(self, until: float, ring: Callable[[], None]) -> None:
        self.until = until
        self.ring = ring


class Limit(Timer):
    """A context manager like `asyncio.timeout_at` that measures time with a `DeadlineClock`."""

    __slots__ = ("_cancelling", "_clock", "_has_ended", "_task")

    def __init__(self, clock: DeadlineClock, until: float) -> None:
        self.until = until
        self._clock = clock
        self._task: asyncio.Task[object] | None = None
        self._cancelling = 0
        self._has_ended = False

    def _end(self) -> None:
        """Handle the timeout: cancel the task if it is still inside this `Limit`'s `with` block."""
        if self._task is not None:
            self._has_ended = True
            self._task.cancel()

    def __enter__(self) -> None:
        self._task = task = asyncio.current_task()
        assert task is not None
        self._cancelling = task.cancelling()
        self.ring = self._end
        self._clock.begin(self)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._clock.forget(self)
        del self.ring  # a reference cycle, which only the garbage collector could free
        task, self._task = self._task, None
        if self._has_ended:
            assert task is not None
            if task.uncancel() <= self._cancelling and kind is asyncio.CancelledError:
                raise TimeoutError from error


class MovingLimit(Limit):
    """A `Limit` at `deadline()`, a value of `time.monotonic` that any thread may move later."""

    __slots__ = ("_deadline", "_known")

    def __init__(self, clock: DeadlineClock, deadline: Callable[[], float]) -> None:
        self._deadline, self._known = deadline, deadline()
        super().__init__(clock, clock.time() + self._known - monotonic())

    def _end(self) -> None:
        before, self._known = self._known, self._deadline()
        if self._known == before:
            super()._end()
        elif self._task is not None and self._known < inf:
            self.until += self._known - before
            self._clock.begin(self)
