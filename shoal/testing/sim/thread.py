"""Simulated threads: real threads that take turns with each other and with the event loop.

One thread runs at a time. The running thread yields where the program blocks, and the loop decides
which thread or task continues. Thread scheduling is therefore deterministic, and a program
can be killed wherever it blocks.
"""

from __future__ import annotations

import asyncio
import ctypes
import sys
import threading
import time
from _thread import allocate_lock
from collections.abc import Callable, Coroutine
from concurrent import futures
from contextvars import Context
from time import process_time
from types import FrameType
from typing import Any, Final, Generic, NoReturn, TypeVar

from shoal.base.engine.backend import CHOSEN
from shoal.testing.errors import refuse
from shoal.testing.sim.process import HERE, outside

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

_T = TypeVar("_T")

_CLOCK_GETTIME: Final[Any] = getattr(time, "clock_gettime", None)

#: The number of times that a killed program may catch `Killed`, for example to release locks,
#: before the simulator forces its thread to exit.
CATCHES_MAX: Final = 100

#: After `CATCHES_MAX` catches, the maximum number of lines that a program may run before `Killed`
#: is raised again.
LINES: Final = 50

#: The interval, in real seconds, at which a running thread's CPU time is checked. A thread that
#: uses almost no CPU between two checks is blocked outside the simulation, which fails the test.
STUCK = 5.0

#: Real seconds to wait for a stuck thread to exit; it may be waiting for a thread that exits later.
JOIN_TIMEOUT: Final = 1.0


class Killed(BaseException):
    """Raised in a simulated thread to end it, after its process was killed or the test ended."""


class SimulatedThread(Generic[_T]):
    """A thread of a simulated process.

    Args:
        function: The function that the thread runs.
        thread: The `threading.Thread` that the program created, which must not have been started
            yet. None for the program's main thread. Also None for signal handlers and `atexit`
            functions, which are simulated as running on the main thread.

    Attributes:
        has_ended: An event that is set when the function has returned or raised, or when the
            simulator has terminated the thread.
        is_stopped: Whether the thread must never be resumed, like a daemon thread after its program
            has exited.
        runs_loop: Whether the thread is inside `asyncio.run` or `run_until_complete`.
    """

    def __init__(self, function: Callable[[], _T], thread: threading.Thread | None = None) -> None:
        self._function = function
        self._thread = thread or threading.Thread(name="MainThread")
        #: The result of `asyncio.get_event_loop` in a program's main thread.
        self._loop = None if thread else asyncio.get_running_loop()
        context = Context()  # a new thread starts with an empty context
        context.run(HERE.set, HERE.get())
        context.run(CHOSEN.set, CHOSEN.get())
        # Sentry's wrapper of `Thread.start` passes the thread to `run`.
        self._thread.run = lambda *_: context.run(self._work)  # type: ignore[method-assign]
        self.has_ended, self.is_stopped = asyncio.Event(), False
        self.runs_loop = False
        self._turn, self._back = allocate_lock(), allocate_lock()
        self._turn.acquire()
        self._back.acquire()
        self._wanted: Coroutine[Any, Any, Any] | None = None
        self._result: Any = None
        self._error: BaseException | None = None
        self._is_over = self._is_busy = False
        self._deaths = 0
        self._argv = sys.argv

    # --- on the loop's thread

    async def run(self) -> _T:
        """Run the function to completion; return its result or raise its exception."""
        task = asyncio.current_task()
        assert task is not None
        self._start()
        try:
            while (wanted := self._resume()) is not None:
                self._result = self._error = None
                try:
                    self._result = await wanted
                except asyncio.CancelledError:
                    self._error = self._interruption(task)
                    if self._error is None:
                        raise
                except BaseException as error:  # noqa: BLE001 - it is the program's
                    self._error = error
                if self.is_stopped:
                    await asyncio.get_running_loop().create_future()
        finally:
            self._end()
        if self._error is not None:
            raise self._error
        result: _T = self._result
        return result

    def _interruption(self, task: asyncio.Task[Any]) -> BaseException | None:
        """Return the exception to raise in this thread after its wait was cancelled.

        `task` is the asyncio task that drives this thread. Return None if the thread must be
        terminated instead.
        """
        if not task.cancelling():
            return futures.CancelledError()
        here = HERE.get()
        if here is None or here.process.main_thread is not self or here.process.is_dead:
            return None
        error, here.process.interruption = here.process.interruption, None
        if error is not None:
            task.uncancel()
        return error

    def _start(self) -> None:
        """Start the underlying real thread as a daemon, so that it cannot block Python's exit."""
        thread: Any = self._thread
        is_daemon = thread.daemon
        with outside():
            thread._daemonic = True  # noqa: SLF001 - the program sees what it has set
            try:
                thread.start()
            finally:
                thread._daemonic = is_daemon  # noqa: SLF001

    def _resume(self) -> Coroutine[Any, Any, Any] | None:
        """Run the thread until it blocks or exits.

        A simulated thread blocks by passing a coroutine to `wait`. Return that coroutine, or None
        if the thread has exited.
        """
        self._is_busy = True
        sys.argv = self._argv
        self._turn.release()
        used = -1.0
        while not self._back.acquire(timeout=STUCK):  # Ctrl-C can interrupt this wait
            before, used = used, self._used()
            if used - before < STUCK / 1000:
                self._refuse_real_wait()
        self._is_busy, self._argv = False, sys.argv
        wanted, self._wanted = self._wanted, None
        return wanted

    def _used(self) -> float:
        """Return the thread's CPU time in seconds, or the process's on macOS and Windows."""
        ident = self._thread.ident
        if ident is None or not hasattr(time, "pthread_getcpuclockid"):
            return process_time()
        return float(_CLOCK_GETTIME(time.pthread_getcpuclockid(ident)))

    def _refuse_real_wait(self) -> NoReturn:
        """Fail the test, and report the line at which the thread blocks outside the simulation."""
        frame = sys._current_frames()[self._thread.ident or 0]  # noqa: SLF001
        where = f"{frame.f_code.co_filename}:{frame.f_lineno}"
        refuse("a wait outside of virtual time", where=where)

    def _end(self) -> None:
        """Kill the thread, wherever the thread is currently running or waiting."""
        self._is_over = True
        if self._is_busy:
            ident = ctypes.c_ulong(self._thread.ident or 0)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(ident, ctypes.py_object(Killed))
        if self._turn.locked():
            self._turn.release()
        with outside():
            self._thread.join(JOIN_TIMEOUT if self._is_busy else None)
        self.has_ended.set()

    # --- on the simulated thread

    def _work(self) -> None:
        _local.thread = self
        if self._loop is not None:
            asyncio.set_event_loop(self._loop)
        try:
            self._turn.acquire()
            self._check()
            self._result = self._function()
            self._error = None
        except BaseException as error:  # noqa: BLE001 - `run` raises it
            if self._deaths > CATCHES_MAX:
                sys.settrace(None)
            self._error = error
        self._back.release()

    def wait(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Block until a coroutine has finished on the loop's thread, and return its result."""
        if self._is_over:
            work.close()
        else:
            self._wanted = work
            self._back.release()
            self._turn.acquire()
        self._check()
        error, self._error = self._error, None
        if error is not None:
            try:
                raise error
            finally:
                del error  # its traceback references this frame
        result: _T = self._result
        return result

    def _check(self) -> None:
        """Raise `Killed` if this thread has been terminated.

        If the program keeps catching `Killed`, also install a trace function (`sys.settrace`). The
        trace function raises `Killed` again after the program has executed a few more lines. The
        number of lines varies, so that the exception is eventually raised outside the program's
        `try` block.
        """
        if self._is_over:
            if self._deaths > CATCHES_MAX:
                _raise_after(self._deaths % LINES)
            self._deaths += 1
            raise Killed


def _raise_after(lines: int) -> None:
    """Raise `Killed` in this thread after about `lines` more lines of Python.

    This function helps to terminate a program that catches every exception in a loop. The caller
    varies `lines`, so that `Killed` is eventually raised outside the loop's `try` block.
    """
    left = lines

    def trace(*_: object) -> Any:
        nonlocal left
        left -= 1
        if left < 0:
            raise Killed
        return trace

    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001 - there is no other way
    while frame is not None and frame.f_code is not SimulatedThread._work.__code__:  # noqa: SLF001
        frame.f_trace = trace
        frame = frame.f_back
    sys.settrace(trace)


class _Local(threading.local):
    thread: SimulatedThread[Any] | None = None


_local = _Local()


def current() -> SimulatedThread[Any] | None:
    return _local.thread


def halt() -> NoReturn:
    """Stop the calling code, whose simulated process has just died; never return.

    If the caller is a simulated thread, the call blocks until the simulator terminates that thread.
    If the caller runs on the event loop, the call raises `Killed` immediately.
    """
    if (thread := current()) is not None:
        thread.wait(asyncio.Event().wait())
    raise Killed
