"""Runs a coroutine on the calling thread, on behalf of the blocking API.

This avoids the four thread switches that a call through the background I/O thread costs.

While the coroutine runs on the calling thread, `is_inline()` returns True, and the coroutine uses
blocking I/O. When the coroutine needs an event loop, for example after a failure, it awaits
`move_to_loop()`. The background I/O thread then runs the rest of the coroutine.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Sequence
from contextlib import closing
from contextvars import ContextVar
from threading import get_ident
from types import coroutine
from typing import Any, TypeVar

_T = TypeVar("_T")

#: Holds the caller's thread ID until the coroutine suspends. Other threads can inherit the list.
_inline: ContextVar[Sequence[int]] = ContextVar("inline", default=())


def is_inline() -> bool:
    return get_ident() in _inline.get()


@coroutine
def move_to_loop() -> Generator[None, None, None]:
    """Suspend the calling coroutine, so that `run_inline` continues it on an event loop.

    `run_inline` starts a coroutine directly on its caller's thread. If the coroutine is not running
    in that way, this function does nothing.
    """
    if is_inline():
        yield


def run_inline(
    work: Coroutine[Any, Any, _T], finish: Callable[[Coroutine[Any, Any, _T]], _T]
) -> _T:
    """Start a coroutine on this thread, and return its result.

    If the coroutine suspends, `finish` runs the rest of the coroutine on an event loop.
    """
    token = _inline.set(caller := [get_ident()])
    try:
        work.send(None)
    except StopIteration as done:
        result: _T = done.value
        return result
    finally:
        caller.clear()
        _inline.reset(token)
    return finish(_resume(work))


async def _resume(work: Coroutine[Any, Any, _T]) -> _T:
    with closing(work):
        return await _delegate(work)


@coroutine
def _delegate(work: Coroutine[Any, Any, _T]) -> Generator[Any, None, _T]:
    return (yield from work.__await__())  # `await` rejects a coroutine that has started
