"""The worker behind `Queue.work`."""

from __future__ import annotations

import asyncio
import inspect
import logging
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from contextvars import ContextVar
from math import inf
from typing import Any, Final, Generic, Protocol, TypeVar

from shoal import timeouts
from shoal.coordination.acquisition import RELEASE_TIMEOUT
from shoal.coordination.arguments import check_timeout
from shoal.errors import NotRunning, Refused, ShoalError
from shoal.parsing.arguments import check_count

LOGGER = logging.getLogger("shoal.node")

#: The default grace period in seconds, which ends before Kubernetes kills a pod.
GRACE: Final = 25.0

#: Seconds after the grace period for cancelled handlers to end, and for their jobs to be released.
HAND_BACK_TIME: Final = 4 * RELEASE_TIMEOUT

#: Seconds between the attempts to take a job during an outage, and between the warnings about it.
OUTAGE_PAUSE, WARNING_INTERVAL = 0.5, 60.0

#: The worker whose handler is the calling task, or has started it. A task or thread that inherits
#: this variable can outlive the worker.
WORKER: Final[ContextVar[Worker[Any] | None]] = ContextVar("worker", default=None)


class _Job(Protocol):
    @property
    def id(self) -> str: ...
    @property
    def attempt(self) -> int: ...
    @property
    def is_held(self) -> bool: ...
    def _hand_back(self, *, is_interrupted: bool = False) -> None: ...


_J = TypeVar("_J", bound=_Job)


class WrongHandler(TypeError):
    """The handler is of the wrong kind for the API, so no job can succeed."""


class Worker(Generic[_J]):
    """Runs jobs in `concurrency` tasks.

    Attributes:
        is_out_of_time: Whether the grace period has ended.
        ended_at: The value of `time.monotonic` at the end of `run`.
    """

    def __init__(
        self,
        take: Callable[[], AbstractAsyncContextManager[_J]],
        label: str,
        concurrency: int,
        grace: float | None,
        is_stop_set: Callable[[], bool],
    ) -> None:
        self.concurrency = check_count("concurrency", concurrency, 1)
        self.is_out_of_time, self.ended_at = False, inf
        self._take, self._label, self._is_stop_set = take, label, is_stop_set
        self._grace = check_timeout(grace, "grace")
        self._is_stopping = False
        self._warned = -inf
        self._idle: dict[asyncio.Task[object], None] = {}
        self._handlers: dict[asyncio.Task[object], None] = {}

    @property
    def _is_stopped(self) -> bool:
        return self._is_stopping or self._is_stop_set()

    async def run(
        self, handler: Callable[[_J], Awaitable[object]], stopped: Callable[[], Awaitable[object]]
    ) -> None:
        """Run jobs until `stopped()` returns, a task fails, or this call is cancelled."""
        tasks = [asyncio.create_task(self._serve(handler)) for _ in range(self.concurrency)]
        stop = asyncio.ensure_future(stopped())
        try:
            await asyncio.wait([stop, *tasks], return_when=asyncio.FIRST_COMPLETED)
        finally:
            stop.cancel()
            self._is_stopping = True
            for task in self._idle:
                task.cancel()
            # Only a second cancellation ends the grace period, but AnyIO repeats the first.
            is_cancelled = isinstance(sys.exception(), asyncio.CancelledError)
            try:
                with timeouts.shield_from_anyio() if is_cancelled else nullcontext():
                    await asyncio.wait(tasks, timeout=self._grace)
            finally:
                with timeouts.shield_from_anyio():
                    outcomes = await self._end(tasks)
                    self.ended_at = time.monotonic()
        if not stop.cancelled() and stop.done():
            stop.result()
        for outcome in outcomes:
            if isinstance(outcome, NotRunning) and self._is_stop_set():
                continue
            if outcome is not None and not isinstance(outcome, asyncio.CancelledError):
                raise outcome

    async def _end(self, tasks: list[asyncio.Task[None]]) -> list[BaseException | None]:
        self.is_out_of_time = True
        for handler in self._handlers:
            handler.cancel()
        try:
            await asyncio.wait(tasks, timeout=HAND_BACK_TIME)
        finally:
            for task in tasks:  # during an outage, a release would take the queue's `ttl`
                task.cancel()
        return await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve(self, handler: Callable[[_J], Awaitable[object]]) -> None:
        task = asyncio.current_task()
        assert task is not None
        while not self._is_stopped:
            self._idle[task] = None
            try:
                async with self._take() as job:
                    del self._idle[task]
                    await self._handle(handler, job, task)
            except WrongHandler:
                raise
            except Exception as error:
                if task not in self._idle:  # a failed or lost job, which is already logged
                    continue
                if not isinstance(error, ShoalError) or isinstance(error, NotRunning | Refused):
                    raise
                await self._outlast(error)
            except asyncio.CancelledError:
                if task.cancelling():  # otherwise the handler has awaited a cancelled task
                    raise
            finally:
                self._idle.pop(task, None)

    async def _handle(
        self, handler: Callable[[_J], Awaitable[object]], job: _J, task: asyncio.Task[object]
    ) -> None:
        if self._is_stopped:
            job._hand_back()  # noqa: SLF001 - same package
            return
        # In a separate task, a handler cannot leave its context or a cancellation to the next.
        call = asyncio.create_task(_call(self, handler, job))
        self._handlers[call] = None
        try:
            await call
        except (Exception, asyncio.CancelledError) as error:
            is_interrupted = self.is_out_of_time or task.cancelling() > 0
            if not is_interrupted and not isinstance(error, WrongHandler):
                text = "%s: job %s failed in attempt %d"
                LOGGER.warning(text, self._label, job.id, job.attempt, exc_info=error)
            elif job.is_held:
                job._hand_back(is_interrupted=is_interrupted)  # noqa: SLF001
                if self.is_out_of_time and not task.cancelling():
                    return  # a normal exit waits longer for the store
            raise
        finally:
            del self._handlers[call], call

    async def _outlast(self, error: ShoalError) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._warned + WARNING_INTERVAL:
            self._warned = now
            LOGGER.warning("%s: cannot take a job, and keeps trying: %s", self._label, error)
        await asyncio.sleep(OUTAGE_PAUSE)


async def _call(worker: Worker[_J], handler: Callable[[_J], Awaitable[object]], job: _J) -> None:
    WORKER.set(worker)
    if not inspect.isawaitable(result := handler(job)):
        raise WrongHandler("handler must be an async function; shoal.sync runs blocking ones")
    await result


def check_handler(handler: object) -> None:
    """Raise `TypeError` unless `handler` can be called with a job."""
    if not callable(handler):
        raise TypeError(f"handler must be a function that takes a job, not {handler!r}")
    with suppress(ValueError):  # a built-in function may have no signature
        try:
            inspect.signature(handler, follow_wrapped=False).bind(None)
        except TypeError as error:
            raise TypeError(f"handler must take the job as its only argument: {error}") from None
