"""Cancels a block, and tells that cancellation from one that comes from outside."""

from __future__ import annotations

import asyncio
import gc
from collections.abc import Iterator
from typing import Any, Final
from weakref import WeakKeyDictionary

#: Turns of the loop in which a task receives an earlier cancellation, also through `gather`.
_DELIVERY_TURNS: Final = 2

#: For each task, the cancellations that an `Interruption` has yet to withdraw.
_OUTSTANDING: Final[WeakKeyDictionary[asyncio.Task[Any], int]] = WeakKeyDictionary()


class _Reason(str):
    """The message of an `Interruption`'s cancellation."""

    __slots__ = ()


class Interruption:
    """Cancels a task's block at most once. Create it when the block begins.

    `asyncio.timeout` compares `Task.cancelling()` with its value at the block's entry. But before
    Python 3.13, a failed `TaskGroup` can leave that count too high. If the count rose before this
    object cancelled, the `CancelledError` is therefore still its own if all of these are true:

    - The exception has the message of an `Interruption`.
    - No other cancellation was being handled, which this one would have replaced.
    - The count has not risen since.
    """

    __slots__ = ("_at_entry", "_at_request", "_has_cancelled", "_is_active", "task")

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self.task = task
        self._has_cancelled = False
        self._is_active = True
        # Counts of cancellations. With at most `_at_request`, the message decides.
        self._at_entry = self._at_request = task.cancelling()

    def request(self, reason: str) -> None:
        """Cancel the task unless the block has ended. Call it on the task's loop."""
        if not self._is_active:
            return
        others = self.task.cancelling() - _OUTSTANDING.get(self.task, 0)
        if others > self._at_entry:
            self._at_request = others
            self._cancel_later(reason, _DELIVERY_TURNS)
        else:
            self._cancel(reason)

    def _cancel_later(self, reason: str, turns: int) -> None:
        """Wait, because `Task.cancel` overwrites the message of a cancellation that is pending."""
        if not self._is_active:
            return
        loop = self.task.get_loop()
        if turns:
            loop.call_soon(self._cancel_later, reason, turns - 1)
            return
        counts = {task: task.cancelling() for task in asyncio.all_tasks(loop) if task.cancelling()}
        self._cancel(reason)
        # The cancellation has also reached the tasks that the block awaits.
        reached = (task for task, count in counts.items() if task.cancelling() > count)
        if any(_is_from_outside(each) for task in reached for each in handled_exceptions(task)):
            self._at_request = self._at_entry

    def _cancel(self, reason: str) -> None:
        self._is_active, self._has_cancelled = False, self.task.cancel(_Reason(reason))
        _OUTSTANDING[self.task] = _OUTSTANDING.get(self.task, 0) + self._has_cancelled

    def disarm(self) -> bool:
        """Do not cancel the task from now on. Return whether that has already happened."""
        self._is_active = False
        return self._has_cancelled

    def end(self, error: BaseException | None) -> bool:
        """Withdraw the cancellation. Return whether `error`, which ends the block, is only that."""
        if not self.disarm():
            return False
        _OUTSTANDING[self.task] -= 1
        count = self.task.uncancel()
        if not isinstance(error, asyncio.CancelledError):
            return False
        return count <= (self._at_entry if _is_from_outside(error) else self._at_request)


def _is_from_outside(error: BaseException) -> bool:
    is_cancellation = isinstance(error, asyncio.CancelledError)
    return is_cancellation and not any(isinstance(each, _Reason) for each in error.args)


def handled_exceptions(task: asyncio.Task[Any]) -> Iterator[BaseException]:
    """Yield the exceptions for which a suspended task is in a `finally`, `except` or `__aexit__`.

    Only the garbage collector shows the exception that a suspended coroutine is handling. The next
    exception's `__context__` is no substitute: an enclosing handler replaces it, and `gather` can
    drop it.
    """
    awaitable: object = task.get_coro()
    while awaitable is not None:
        # `isinstance` would evaluate a lazy proxy among the coroutine's variables.
        yield from (it for it in gc.get_referents(awaitable) if issubclass(type(it), BaseException))
        awaitable = _awaited_by(awaitable)


def _awaited_by(awaitable: object) -> object:
    """Return the next link in a suspended task's chain of `await`s, or None."""
    for name in ("cr_await", "ag_await", "gi_yieldfrom"):
        if hasattr(awaitable, name):
            return getattr(awaitable, name)
    # `async for`, `anext` and a coroutine's `__await__` use wrappers that have no such attribute.
    is_wrapper = type(awaitable).__module__ == "builtins" and hasattr(awaitable, "throw")
    return gc.get_referents(awaitable)[0] if is_wrapper else None
