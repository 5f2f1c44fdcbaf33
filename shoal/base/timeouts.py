"""Timeouts, timers and cleanup that behave alike on each Python, on uvloop and under AnyIO.

Before Python 3.11.3, and so on Debian 12, `asyncio.timeout` and `timeout_at` raise `CancelledError`
instead of `TimeoutError` in a task that was cancelled earlier (CPython issue 102780). A main task
that cleans up after Ctrl-C is one.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType
from typing import Any, Final

#: The resolution of uvloop's clock and timers, in seconds.
_UVLOOP_TICK: Final = 0.001


class _CorrectedTimeout(asyncio.Timeout):  # type: ignore[misc]  # final only for type checkers
    async def __aenter__(self) -> asyncio.Timeout:
        self._earlier = _cancellations()
        return await super().__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await super().__aexit__(None, None, None)  # It withdraws its cancellation.
        if kind is asyncio.CancelledError and self.expired() and _cancellations() <= self._earlier:
            raise TimeoutError from error


def _cancellations() -> int:
    task = asyncio.current_task()
    return task.cancelling() if task else 0


timeout_at = asyncio.Timeout if sys.version_info >= (3, 11, 3) else _CorrectedTimeout


def timeout(delay: float | None) -> asyncio.Timeout:
    return timeout_at(None if delay is None else asyncio.get_running_loop().time() + delay)


def call_at(
    loop: asyncio.AbstractEventLoop, when: float, callback: Callable[..., object], *args: Any
) -> asyncio.Handle:
    """`loop.call_at`, for a callback that sets the timer again if it runs early.

    uvloop rounds a delay to milliseconds, and for 0 uses `call_soon`, whose handle has no `when`.
    Such a callback would run in every iteration of the loop until the clock's next tick.
    """
    handle: asyncio.Handle = loop.call_at(when, callback, *args)
    if hasattr(handle, "when") or not 0 < when - loop.time() < _UVLOOP_TICK:
        return handle
    handle.cancel()
    return loop.call_later(_UVLOOP_TICK, callback, *args)


@contextmanager
def shield_from_anyio(seconds: float | None = None) -> Iterator[None]:
    """Let cleanup wait inside a cancelled AnyIO scope, which would cancel every `await`.

    `Task.cancel` and `asyncio.timeout` still interrupt the block. Unless the block has a time limit
    of its own, pass `seconds`, after which the shield ends. The block must not contain a `yield`.
    """
    task = _task_under_anyio()
    if task is None:
        yield
        return
    scope = sys.modules["anyio"].CancelScope(shield=True).__enter__()
    timer = None
    if seconds is not None:
        timer = task.get_loop().call_later(seconds, setattr, scope, "shield", False)
    try:
        yield
    finally:
        if timer is not None:
            timer.cancel()
        # In another task, or in none, the garbage collector is closing the coroutine.
        if _task_under_anyio() is task:  # pragma: no branch - false only during an exception
            scope.__exit__(None, None, None)


def _task_under_anyio() -> asyncio.Task[Any] | None:
    """Return the current task, unless it is known to be outside all of AnyIO's scopes.

    httpx imports AnyIO in many programs that never use it, and those should not load its backend.
    """
    if (backend := sys.modules.get("anyio._backends._asyncio")) is not None:
        with suppress(RuntimeError):  # No event loop is running.
            task = asyncio.current_task()
            if task is not None and task in getattr(backend, "_task_states", [task]):
                return task
    return None
