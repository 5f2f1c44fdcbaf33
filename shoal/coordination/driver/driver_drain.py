"""Decides what becomes of the holds of a `DriverCoordinator` or an HTTPS client; runs its stop.

A request, a subprocess or a thread can outlast an interrupted block, so its hold must not pass on
at once. `DriverDrain.decide` applies the first of these rules that matches. Each rule has a test
with its name in `tests/shoal/coordination/test_driver_rules.py`.

1. Unfinished. A hold that is still in use at the end of the grace period expires.
2. Interrupted. During the stop, a block that ends by a cancellation or `NotRunning` expires.
3. Exit. The release is delayed if `KeyboardInterrupt` or `SystemExit` has ended the work.
4. All tasks. It is delayed if the holder was cancelled with all tasks, as `asyncio.run` does.
5. Worker. It is delayed if `work` has cancelled the holder at the end of its grace period.
6. Main task. It is delayed if the holder was cancelled with the main task, as by Ctrl-C, for as
   long as neither cancellation is withdrawn. `asyncio.timeout` withdraws its own.
7. Finished. Any other hold is released.

Rules 3 to 6 spare a job whose block has ended normally: a delay could make it run again.

A delayed hold expires if the coordinator stops first. A job of `Queue.work` neither waits nor
expires: it goes back to its queue with the same delay.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Coroutine, Hashable, Iterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from math import inf
from typing import Any, Final, TypeVar

from shoal.base.engine.latch import Latch
from shoal.coordination.backends.drain import Drain, Outcome
from shoal.coordination.holds.acquisition import RELEASE_TIMEOUT, STOPPED, Acquisition
from shoal.coordination.holds.signals import MainTasks, find_exit_in
from shoal.coordination.holds.worker import WORKER
from shoal.errors import NotRunning

_T = TypeVar("_T")

LOGGER = logging.getLogger("shoal.node")

#: The default grace period in seconds.
GRACE: Final = 5.0

#: Maximum seconds after the grace period for the cancelled blocks to exit, and for the releases.
CLEANUP_TIME: Final = 1.0

#: Maximum seconds for the releases after the last holder has finished.
RELEASE_TIME: Final = 5.0

_POLL_INTERVAL: Final = 0.01

#: The `ended` latches of the innermost holds under which the caller works. Tasks inherit them,
#: and so do threads on free-threaded Python. A latch that is set no longer counts.
ENCLOSING: Final = ContextVar[tuple[Latch, ...]]("enclosing_holds", default=())
_ENCLOSING_MAX: Final = 32


class DriverDrain(Drain[Acquisition]):
    """Tracks the waiters, the holds and the releases of one coordinator.

    Attributes:
        callers: The tasks and threads that wait for the stop, and so cannot finish their blocks.
        deadline: The end of the grace period.
    """

    _sentinel: asyncio.Task[None]
    _main: MainTasks

    def __init__(self, name: str, grace: float | None) -> None:
        super().__init__()
        self.callers: set[Hashable] = set()
        self.deadline = inf
        self._name, self._grace = name, GRACE if grace is None else grace
        self._waiters: dict[Latch, tuple[Latch, ...]] = {}  # each with its enclosing holds
        self._holds: dict[Latch, Acquisition] = {}  # by `ended`
        self._releases: dict[asyncio.Task[bool | None], Acquisition] = {}
        self._steps = self._stop()  # Concurrent calls of `run` share it.
        # For rule 6:
        self._past: dict[Acquisition, int] = {}  # the main tasks' cancellations before each hold
        self._undecided: dict[Acquisition, float] = {}  # each with the end of its delay
        self._withdrawn: set[Acquisition] = set()  # until their releases have finished
        self._timer: asyncio.Handle | None = None

    def start(self, sentinel: asyncio.Task[None]) -> None:
        """`sentinel` is a task that only a cancellation of all tasks ends before the stop."""
        self._sentinel, self._main = sentinel, MainTasks()

    # --- waiters and holds

    @asynccontextmanager
    async def acquiring(self) -> AsyncIterator[None]:
        if self._undecided or self._withdrawn:  # A retry after a timeout must find its lock free.
            self._review()
            if releases := [task for task, it in self._releases.items() if it in self._withdrawn]:
                await asyncio.wait(releases, timeout=RELEASE_TIMEOUT)
        refused, enclosing = Latch(), ENCLOSING.get()
        if self.is_stopping and not any(map(self._is_working, enclosing)):
            await asyncio.sleep(0)  # A caller that retries at once must not block the loop.
            raise NotRunning(STOPPED)
        self._waiters[refused] = enclosing
        try:
            async with refused.interrupting():
                yield
        finally:
            del self._waiters[refused]
        if refused.is_set:
            raise NotRunning(STOPPED)

    def add(self, hold: Acquisition) -> None:
        self._holds[hold.ended] = hold
        self._past[hold] = self._main.past_cancellations()
        # A shutdown's cleanup can take holds, and any task may turn out to be the holder.
        if hold.tasks and not hold.is_block:
            hold.earlier_exit = hold.earlier_exit or find_exit_in(self._main.tasks)
        if self._is_ending(hold) or self._is_main_cancelled(hold):
            hold.earlier_cancellations = _cancelled_tasks() | hold.earlier_cancellations

    def enter(self, hold: Acquisition) -> None:
        outer = [each for each in ENCLOSING.get() if not each.is_set]
        ENCLOSING.set((*outer, hold.ended)[-_ENCLOSING_MAX:])

    def discard(self, hold: Acquisition, release: asyncio.Task[bool | None] | None) -> None:
        self._holds.pop(hold.ended, None)
        self._past.pop(hold, None)
        if release is None:
            self._withdrawn.discard(hold)
        else:
            self._releases[release] = hold
            release.add_done_callback(
                lambda _: self._withdrawn.discard(self._releases.pop(release))
            )

    # --- the end of a hold

    def decide(self, hold: Acquisition, error: BaseException | None = None) -> Outcome:
        if not hold.is_released:  # rule 1
            return Outcome.EXPIRE
        if self.is_stopping and _is_interruption(error):  # rule 2
            return Outcome.EXPIRE
        if not hold.is_held:  # nothing to keep
            return Outcome.RELEASE
        if hold.resource.kind == "queue" and error is None:
            return Outcome.RELEASE
        self._find_holder(hold)
        if self._is_shut_down(hold) or self._is_cancelled_with_main(hold):
            return Outcome.DELAY
        return Outcome.RELEASE

    def _find_holder(self, hold: Acquisition) -> None:
        """Complete `hold.tasks`, if one task has acquired the hold and another releases it.

        `gather`, `shield` and, on Python 3.11, `wait_for` run a call in a helper task, which no
        signal interrupts. If the task that acquired has ended, the releaser may be such a helper
        too, so any cancelled task may be the holder.
        """
        owner, releaser = hold.owner, asyncio.current_task()
        if not isinstance(owner, asyncio.Task) or releaser is None or releaser is owner:
            return
        hold.tasks.append(releaser)
        if not owner.done():
            hold.record_exit(find_exit_in([owner]))
        else:
            hold.record_exit(find_exit_in(self._main.tasks))
            if self._is_ending(hold) or self._is_main_cancelled(hold):
                hold.tasks += _cancelled_tasks().keys() - self.callers

    def _is_shut_down(self, hold: Acquisition) -> bool:
        """Apply rules 3 to 5."""
        return hold.is_exiting or (hold.is_cancelled and self._is_ending(hold))

    def _is_cancelled_with_main(self, hold: Acquisition) -> bool:
        """Apply rule 6."""
        return hold.is_cancelled and self._is_main_cancelled(hold)

    def _is_ending(self, hold: Acquisition) -> bool:
        if self._sentinel.cancelling():
            return True
        worker = WORKER.get()
        return worker is not None and worker.is_out_of_time and hold.granted_at <= worker.ended_at

    def _is_main_cancelled(self, hold: Acquisition) -> bool:
        return self._main.cancellations() > self._past[hold]

    def hand_back_delay(self, ttl: float) -> float:
        return GRACE + ttl

    def delay(self, hold: Acquisition) -> None:
        loop, delay = asyncio.get_running_loop(), self.hand_back_delay(hold.resource.ttl)
        if self._is_shut_down(hold):
            self._report_delay(hold)
            loop.call_later(delay, self._release_delayed, hold)
        else:  # A timeout looks like Ctrl-C until the block has exited, so report nothing yet.
            self._undecided[hold] = loop.time() + delay
            self._review_after(0)

    def _review_after(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = asyncio.get_running_loop().call_later(seconds, self._review)

    def _review(self) -> None:
        """Release each hold of rule 6 whose cancellation was withdrawn, or whose delay is over."""
        now = asyncio.get_running_loop().time()
        for hold, due in tuple(self._undecided.items()):
            # After Ctrl-C, `asyncio.run` withdraws the cancellation, and then cancels all tasks.
            if not (self._sentinel.cancelling() or self._is_cancelled_with_main(hold)):
                del self._undecided[hold]
                self._withdrawn.add(hold)
                hold.start_release()
            elif now >= due:
                del self._undecided[hold]
                self._report_delay(hold)
                self._release_delayed(hold)
        if self._undecided:
            self._review_after(_POLL_INTERVAL)

    def _report_delay(self, hold: Acquisition) -> None:
        hold.resource.store.metrics.lost(hold.resource.kind)
        text = "%s: delays the release of %s by %g s, because its holder was interrupted"
        LOGGER.warning(text, self._name, hold.description, self.hand_back_delay(hold.resource.ttl))

    def _release_delayed(self, hold: Acquisition) -> None:
        """Other holds may keep the session alive, so the hold might never expire."""
        assert hold.claim is not None
        if not self.finished.is_set:
            hold.start_cleanup(hold.claim)

    # --- the stop

    async def run(self) -> None:
        """Refuse the waiters, and wait for the holders. A cancellation is raised afterwards."""
        self.stopping.set()
        self.callers.add(asyncio.current_task())
        cancellation = None
        for _ in self._steps:
            try:
                await asyncio.sleep(_POLL_INTERVAL)
            except asyncio.CancelledError as error:
                cancellation = cancellation or error
        if cancellation is not None:
            raise cancellation

    def _stop(self) -> Iterator[None]:
        """Go through the phases, and yield to wait. Unlike a task, this cannot be cancelled."""
        if any(each.is_iterated for each in self._holds.values()):
            yield  # The event loop closes a generator that the stop's caller has just left.
        yield from self._wait_for_holders()
        yield from self._wait_for_releases(self._interrupt_holders())
        self._leave_to_expire()

    def _wait_for_holders(self) -> Iterator[None]:
        self.deadline = min(self.deadline, time.monotonic() + self._grace)
        while time.monotonic() < self.deadline and any(map(self._is_working, self._holds)):
            self._refuse_waiters()
            yield

    def _interrupt_holders(self) -> list[Acquisition]:
        """End the holds of all but the stop's callers, and return those of `async with` blocks."""
        holds = [each for each in self._holds.values() if each.owner not in self.callers]
        for hold in holds:
            hold.interrupt()
        self._refuse_waiters()
        return [each for each in holds if each.is_block and isinstance(each.owner, asyncio.Task)]

    def _wait_for_releases(self, blocks: list[Acquisition]) -> Iterator[None]:
        self._review()
        now = time.monotonic
        end = min(now() + RELEASE_TIME, max(now(), self.deadline) + CLEANUP_TIME)
        while now() < end and (
            self._waiters or self._releases or not all(each.is_released for each in blocks)
        ):
            yield

    def _leave_to_expire(self) -> None:
        for hold in self._undecided:
            hold.resource.store.metrics.lost(hold.resource.kind)
        self._undecided.clear()
        for hold in (*self._holds.values(), *self._releases.values()):
            if hold.claim is not None:
                hold.interrupt()
                LOGGER.warning("%s: the stop leaves %s to expire", self._name, hold.description)

    def _is_working(self, ended: Latch) -> bool:
        hold = self._holds.get(ended)
        return hold is not None and not ended.is_set and hold.owner not in self.callers

    def _refuse_waiters(self) -> None:
        """Spare the waiters inside a holder's block, which needs them to finish."""
        for refused, enclosing in self._waiters.items():
            if not any(map(self._is_working, enclosing)):
                refused.set()


async def under_holds(holds: tuple[Latch, ...], work: Coroutine[Any, Any, _T]) -> _T:
    """Await `work` on behalf of a thread whose `ENCLOSING` is `holds`."""
    ENCLOSING.set(holds)
    return await work


def _cancelled_tasks() -> dict[asyncio.Task[object], int]:
    """Count each task's cancellations. This visits all tasks, so only a shutdown calls it."""
    return {task: task.cancelling() for task in asyncio.all_tasks() if task.cancelling()}


def _is_interruption(error: BaseException | None) -> bool:
    """Return whether a cancellation or the stop's refusal has ended a block."""
    if isinstance(error, BaseExceptionGroup):
        return any(map(_is_interruption, error.exceptions))
    return isinstance(error, asyncio.CancelledError | NotRunning)
