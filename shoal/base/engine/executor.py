"""Runs each blocking call in a new thread.

The standard executors are not used, because they reject work once the main thread has exited. Other
threads and `atexit` handlers may still need to make blocking calls after the main thread has
exited.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from threading import Thread
from typing import ParamSpec, TypeVar

_P = ParamSpec("_P")
_T = TypeVar("_T")


def in_thread(function: Callable[_P, _T], /, *args: _P.args, **options: _P.kwargs) -> Future[_T]:
    """Call a function in a new daemon thread, which does not delay the program's exit.

    If no thread can be started, as during interpreter shutdown, the function runs in the calling
    thread.
    """
    future: Future[_T] = Future()

    def work() -> None:
        if not future.set_running_or_notify_cancel():
            return
        try:
            result = function(*args, **options)
        except BaseException as error:  # noqa: BLE001 - passed to the caller
            future.set_exception(error)
        else:
            future.set_result(result)

    try:
        Thread(target=work, name="shoal-call", daemon=True).start()
    except RuntimeError:  # Python 3.12 cannot start threads during interpreter shutdown
        work()
    return future


class Threads(ThreadPoolExecutor):
    """An event-loop executor that runs each call in a new daemon thread; see `in_thread`."""

    def submit(
        self, function: Callable[_P, _T], /, *args: _P.args, **options: _P.kwargs
    ) -> Future[_T]:
        """Call a function in a thread."""
        return in_thread(function, *args, **options)
