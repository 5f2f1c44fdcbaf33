"""A thread for each call that blocks.

Python's own executors take no more work once the main thread has ended, though others still run,
and so do handlers of `atexit`.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from threading import Thread
from typing import ParamSpec, TypeVar

_P = ParamSpec("_P")
_T = TypeVar("_T")


def in_thread(function: Callable[_P, _T], /, *args: _P.args, **options: _P.kwargs) -> Future[_T]:
    """Call a function in a thread of its own, which the end of the program doesn't wait for."""
    future: Future[_T] = Future()

    def work() -> None:
        if not future.set_running_or_notify_cancel():
            return
        try:
            result = function(*args, **options)
        except BaseException as error:  # noqa: BLE001 - it is the caller's
            future.set_exception(error)
        else:
            future.set_result(result)

    try:
        Thread(target=work, name="shoal-call", daemon=True).start()
    except RuntimeError:  # Python 3.12 starts none at the exit of a program
        work()
    return future


class Threads(ThreadPoolExecutor):
    """`in_thread` as the executor of an event loop."""

    def submit(
        self, function: Callable[_P, _T], /, *args: _P.args, **options: _P.kwargs
    ) -> Future[_T]:
        """Call a function in a thread."""
        return in_thread(function, *args, **options)
