"""An event loop in virtual time that several simulated processes share.

A callback that a process schedules belongs to that process, so one process can be paused, blocked
or killed while the others continue. The loop uses asyncio's real implementations of transports,
servers and TLS, on top of simulated sockets.
"""

from __future__ import annotations

import asyncio
import socket
from asyncio import all_tasks
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import Context, copy_context
from functools import partial
from heapq import heapify, heappop, heappush
from itertools import count
from math import inf
from random import Random
from threading import get_ident
from types import BuiltinMethodType, MethodType
from typing import Any, NoReturn, TypeVar

from shoal.base.engine.backend import CHOSEN
from shoal.base.engine.executor import Threads
from shoal.base.engine.loop import BaseLoop
from shoal.testing.errors import Stuck, is_operational, refuse
from shoal.testing.sim.calls import record_origin
from shoal.testing.sim.network import Network
from shoal.testing.sim.process import HERE, SCOPE, Part, Process, Tasks, detached, program
from shoal.testing.sim.sockets import READ, WRITE, Endpoint, Sockets

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

_T = TypeVar("_T")

#: The maximum virtual time, in seconds, for cancelled tasks to finish after the test has ended.
SHUTDOWN_TIMEOUT = 100.0

#: After `TURNS` event-loop iterations without any advance of virtual time, each further iteration
#: takes `TURN` seconds. Otherwise time would never pass for a program that polls with
#: `asyncio.sleep(0)`.
TURNS, TURN = 1000, 0.01

#: The coroutines of Shoal's frequent background tasks. These tasks only send requests to the store,
#: so they run without a switch to their process.
_HOUSEKEEPING = frozenset({"Lease._keep_alive", "LeasePool._open", "_NodeStore._sweep"})


def _is_step(handle: asyncio.Handle) -> bool:
    """Return whether a callback resumes a task, unlike other methods such as `task.cancel`."""
    callback = handle._callback  # type: ignore[attr-defined]  # noqa: SLF001
    if isinstance(callback, BuiltinMethodType):  # the C implementation of tasks
        return callback.__name__ == "task_wakeup"
    if isinstance(callback, MethodType) and callback.__name__ not in {"__step", "__wakeup"}:
        return False
    return isinstance(getattr(callback, "__self__", None), asyncio.Task)


def _needs_process(handle: asyncio.Handle) -> bool:
    """Return whether the simulator must switch to a callback's process to run the callback.

    `handle` is a callback on Shoal's simulated I/O thread. The result is True if the callback
    resumes a task, because a task might use the process's modules or files. The background tasks in
    `_HOUSEKEEPING` are exempt, because they only send requests to the store.
    """
    task = getattr(handle._callback, "__self__", None)  # type: ignore[attr-defined]  # noqa: SLF001
    return (
        isinstance(task, asyncio.Task)
        and getattr(task.get_coro(), "__qualname__", "") not in _HOUSEKEEPING
    )


class Handle(asyncio.Handle):
    """A handle that is quick to create, because it records no traceback for the debug mode."""

    __slots__ = ()

    def __init__(self, callback: Any, args: Any, loop: Loop, context: Context) -> None:
        self._callback = callback
        self._args = args
        self._loop = loop
        self._context = context
        self._cancelled = False
        self._repr = self._source_traceback = None


class TimerHandle(asyncio.TimerHandle):
    """A timer that is quick to create and to cancel, because it ignores asyncio's debug mode."""

    __slots__ = ()

    def __init__(self, when: float, callback: Any, args: Any, loop: Loop, context: Context) -> None:
        self._when = when
        self._callback = callback
        self._args = args
        self._loop = loop
        self._context = context
        self._cancelled = self._scheduled = False
        self._repr = self._source_traceback = None

    def cancel(self) -> None:
        """Cancel the timer, and release the callback and its arguments."""
        self._cancelled = True
        self._callback = self._args = None  # type: ignore[assignment]


class _Task(asyncio.Task[Any]):
    """A task whose hash is its serial number, so that a set of tasks has a repeatable order."""

    def __init__(self, number: int, *args: Any, **options: Any) -> None:
        self._number = number
        super().__init__(*args, **options)

    def __hash__(self) -> int:
        return self._number


class _NoSelector:
    """A stub for the event loop's I/O selector, which simulated sockets do not need."""

    def get_key(self, descriptor: int) -> NoReturn:
        raise KeyError(descriptor)

    def close(self) -> None:
        """Do nothing."""


class _Interest:
    """An `add_reader` or `add_writer` callback, which runs repeatedly while its socket is ready."""

    def __init__(self, loop: Loop, endpoint: Endpoint, event: int, handle: Any) -> None:
        self._loop, self._endpoint, self._event, self._handle = loop, endpoint, event, handle
        self._is_scheduled = False

    def __call__(self) -> None:
        if not self._is_scheduled and self._endpoint.events & self._event:
            self._is_scheduled = True
            self._loop.call_soon(self._dispatch, context=self._handle._context)  # noqa: SLF001

    def cancel(self) -> None:
        """Cancel the callback's `asyncio.Handle`, whose state asyncio's `sock_*` methods check."""
        self._handle.cancel()

    def _dispatch(self) -> None:
        self._is_scheduled = False
        endpoint = self._endpoint
        if endpoint.watchers.get(self._event) is self and endpoint.events & self._event:
            self._handle._callback(*self._handle._args)  # noqa: SLF001
            if endpoint.watchers.get(self._event) is self:
                self()


class Loop(BaseLoop):
    """The event loop of a whole simulation.

    Attributes:
        enter: A callback that runs whenever the loop switches to another simulated process. The
            argument is the process that is about to run.
        is_ending: Whether the test has ended and the remaining tasks are being cancelled.
    """

    def __init__(self, network: Network, sockets: Sockets, rng: Random) -> None:
        super().__init__(_NoSelector())  # type: ignore[arg-type]
        self._network = network
        self._sockets = sockets
        self._rng = rng
        self._ready: deque[asyncio.Handle]
        self._closed: bool
        self._debug: bool
        # (time, counter, timer): tuples compare much faster than timers.
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._count = self._turns = 0
        self._task_numbers = count()
        self._failure: BaseException | None = None
        self.is_ending = False
        self._running: Process | None = None
        self._context = detached()
        self._thread = get_ident()
        self.enter: Callable[[Process], object] = bool
        #: The functions to call whenever virtual time is about to advance, as an ordered set.
        self.idle_callbacks: dict[Callable[[], None], None] = {}
        self._lost: list[asyncio.Handle] = []
        self._ghosts: set[asyncio.Task[Any]] = set()
        self._spawned: set[asyncio.Task[Any]] = set()
        self.set_exception_handler(self._handle_exception)

    def time(self) -> float:
        """Return the virtual time in seconds, as the calling code sees it.

        A call that blocks the event loop, such as `time.sleep`, returns immediately in the
        simulation. The code that made the call nevertheless sees the clock advance, at least to the
        time at which the real call would have returned. The returned time can therefore be later
        than the simulated network's time.
        """
        here = HERE.get()
        now: float = self._network.now
        return now if here is None or here.busy_until <= now else here.busy_until

    # --- scheduling

    def adopt(self, context: Context | None) -> Context:
        """Return a `contextvars.Context` that is associated with a simulated process.

        The context variable `HERE` identifies the process. If `context` already sets `HERE`, even
        to None, return `context`. Otherwise return a copy that is associated with the currently
        running process. The copy is needed because servers such as uvicorn start each request in an
        empty context.
        """
        if context is None:
            context = copy_context()
        if HERE not in context:
            context = context.copy()
            for variable in (HERE, CHOSEN, SCOPE):
                context.run(variable.set, self._context.get(variable))  # type: ignore[arg-type]
        return context

    def running_part(self) -> Part | None:
        """Return the `Part` of a simulated process to which the running callback belongs.

        A simulated process has two parts: the application, and Shoal's I/O thread.

        Return None if the caller is not on the event loop's own thread.
        """
        return self._context.get(HERE) if get_ident() == self._thread else None

    def switch(self, process: Process | None) -> Process | None:
        """Switch to the modules, loggers and working directory of `process`.

        Return the previously running process. If `process` is None, nothing is switched.
        """
        previous = self._running
        if process is not previous and process is not None:
            self._running = process
            self.enter(process)
        return previous

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Schedule a callback for the next iteration of the event loop."""
        if self._closed or self._debug:  # asyncio checks the call
            return super().call_soon(callback, *args, context=context)
        if context is None:
            context = copy_context()
        handle = Handle(callback, args, self, context if HERE in context else self.adopt(context))
        self._ready.append(handle)
        return handle

    def _call_soon(
        self, callback: Callable[..., object], args: Any, context: Context | None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, self.adopt(context))
        self._ready.append(handle)
        return handle

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Schedule a callback.

        Callbacks for the same time run in scheduling order, except that adjacent callbacks that are
        methods of tasks, such as `task.cancel`, may be shuffled.
        """
        if self._closed:
            raise RuntimeError("Event loop is closed")
        if context is None:
            context = copy_context()
        if HERE not in context:
            context = self.adopt(context)
        timer = TimerHandle(when, callback, args, self, context)
        self._count += 1
        heappush(self._timers, (when, self._count, timer))
        return timer

    def create_task(  # type: ignore[override]
        self, coro: Coroutine[Any, Any, _T], *, context: Context | None = None, **options: Any
    ) -> asyncio.Task[_T]:
        """Create a task.

        If the program under test creates the task, also record the task as belonging to the
        program's simulated process.
        """
        is_shared = context is not None
        context = self.adopt(context)
        part = context.get(HERE)
        if part is None or part is not part.process.application:
            return super().create_task(coro, context=context, **options)
        if not is_shared:
            record_origin(coro, context)
        task: asyncio.Task[_T]
        if self.get_task_factory() is None:
            self._check_closed()  # type: ignore[attr-defined]
            task = _Task(next(self._task_numbers), coro, loop=self, context=context, **options)
        else:
            task = super().create_task(coro, context=context, **options)
        tasks = context.get(SCOPE)
        tasks = part.process.tasks if tasks is None else tasks
        tasks[task] = None
        task.add_done_callback(partial(self._finish, part.process, tasks), context=context)
        return task

    def _finish(self, process: Process, tasks: Tasks, task: asyncio.Task[Any]) -> None:
        del tasks[task]
        if task._log_traceback:  # noqa: SLF001 - `exception()` would mark the error as retrieved
            process.failed_tasks.append((task, self._network.now))

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Start an internal task of the simulator in the current simulated process.

        The program under test does not see the task in `asyncio.all_tasks`.
        """
        context = self.adopt(None)
        context.run(SCOPE.set, None)
        task = asyncio.Task(work, loop=self, context=context)
        self._spawned.add(task)
        task.add_done_callback(self._spawned.discard)
        return task

    def wake(self, part: Part) -> None:
        """Schedule the callbacks that were deferred while `part` was paused or blocked.

        `part` is either the application or the I/O thread of a simulated process.
        """
        self._ready.extendleft(reversed(part.waiting))  # ahead of newer callbacks
        part.waiting.clear()

    def delay(self, part: Part, seconds: float) -> None:
        """Postpone all timers of `part` by `seconds`.

        A simulated process has two parts: its application code and Shoal's I/O thread. `part` is
        one of the two.
        """
        for at, (when, number, timer) in enumerate(self._timers):
            if timer._context.get(HERE) is part:  # type: ignore[attr-defined]  # noqa: SLF001
                timer._when = when + seconds  # type: ignore[attr-defined]  # noqa: SLF001
                self._timers[at] = when + seconds, number, timer
        heapify(self._timers)

    # --- failures, and the end

    def fail(self, error: BaseException) -> None:
        """Make the simulation end with `error`.

        The call has no effect if the simulation has already failed or is shutting down.
        """
        if not self.is_ending:
            self._failure = self._failure or error

    def keep(self) -> None:
        """Hold references to all current tasks, to prevent their garbage collection.

        A killed process must run no more code, but garbage collection would run the `finally`
        blocks of its tasks.
        """
        self._ghosts |= all_tasks(self)

    def end(self) -> None:
        """Cancel all tasks, including those of killed processes, and close the loop."""
        self.is_ending = True
        self._failure = None
        self._ready.extend(filter(_is_step, self._lost))
        left = {task for task in self._ghosts | all_tasks(self) if not task.done()}
        until = self._network.now + SHUTDOWN_TIMEOUT
        self.call_at(until, self.stop, context=detached())
        while left and self._network.now < until:
            for task in left:
                task.cancel()
            with suppress(BaseException):
                self.run_until_complete(asyncio.wait(left, timeout=SHUTDOWN_TIMEOUT / 4))
            left = {task for task in left | all_tasks(self) if not task.done()}
        for task in left:  # they ignore cancellation
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # noqa: SLF001
        for task in self._ghosts:  # until collected, they would slow down `all_tasks` in later runs
            asyncio._unregister_task(task)  # noqa: SLF001 - documented in "Extending asyncio"
        self._forget_transports()
        with suppress(BaseException):
            self.run_until_complete(self.shutdown_asyncgens())
        self.close()

    def _forget_transports(self) -> None:
        """Mark the open transports as closed, so that they cause no `ResourceWarning` later."""
        for transport in list(self._transports.values()):  # type: ignore[attr-defined]
            transport._closing, transport._sock = True, None  # noqa: SLF001
            if (tls := getattr(transport.get_protocol(), "_app_transport", None)) is not None:
                tls._closed = True  # noqa: SLF001

    def _handle_exception(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Fail the test if a callback or a protocol raises an unexpected error.

        If the program has set its own exception handler, that handler receives the error instead.
        Otherwise, the program's callbacks may raise errors that an injected fault can cause, such
        as `OSError`; those errors are ignored. The `Supervisor`, not this method, handles
        exceptions in tasks.
        """
        error, handle = context.get("exception"), context.get("handle")
        if not isinstance(error, BaseException) or "future" in context:
            return
        owner = self._context if handle is None else handle._context  # noqa: SLF001
        part = owner.get(HERE)
        if part is not None and part.process.is_dead:
            return
        if part is not None and part.process.handler is not None:
            owner.copy().run(part.process.handler, self, context)
        elif part is None or part is part.process.engine or not is_operational(error):
            self.fail(error)

    # --- called by `BaseEventLoop`

    def _run_once(self) -> None:
        """Run one event-loop iteration; advance the simulated time if no callback is ready."""
        ready = self._ready
        self._turns += 1
        if not ready:
            self._pass_time()
            self._turns = 0
        elif self._turns > TURNS:
            self._call_idle_callbacks()
            until = self._network.now + TURN
            while self._network.step(until):
                pass
        timers, now = self._timers, self._network.now
        while timers and timers[0][0] <= now:
            ready.append(heappop(timers)[2])
        if len(ready) == 1:  # the usual case
            self._step(ready.popleft())
            if self._failure is not None:
                raise self._failure
            return
        batch = self._mix(ready)
        ready.clear()
        for at, handle in enumerate(batch, 1):
            self._step(handle)
            if self._failure is not None:
                self._ready.extendleft(reversed(batch[at:]))  # `end` cancels them
                raise self._failure

    def _call_idle_callbacks(self) -> None:
        for callback in list(self.idle_callbacks):
            callback()

    def _pass_time(self) -> None:
        """Advance the time until a callback is ready or a timer is due."""
        timers, ready, network = self._timers, self._ready, self._network
        if self.idle_callbacks:
            self._call_idle_callbacks()
        while not ready:
            while timers and timers[0][2]._cancelled:  # noqa: SLF001
                heappop(timers)
            due = timers[0][0] if timers else inf
            if not network.step(due):
                if due == inf:
                    raise Stuck("deadlock: every task is waiting, and no timer is pending")
                return

    def _mix(self, batch: deque[asyncio.Handle]) -> list[asyncio.Handle]:
        """Return the callbacks in `batch`, with tasks resumed in a random order.

        Only adjacent callbacks that resume tasks are shuffled. All other callbacks keep
        their positions, and no task moves past one of them. Libraries rely on that order, for
        example to handle a request before handling the loss of the request's connection.
        """
        mixed: list[asyncio.Handle] = []
        steps: list[asyncio.Handle] = []
        for handle in batch:
            if _is_step(handle):
                steps.append(handle)
                continue
            if steps:
                if len(steps) > 1:
                    self._rng.shuffle(steps)
                mixed += steps
                steps = []
            mixed.append(handle)
        if len(steps) > 1:
            self._rng.shuffle(steps)
        return mixed + steps

    def _step(self, handle: asyncio.Handle) -> None:
        if handle._cancelled:  # noqa: SLF001
            return
        context = handle._context  # type: ignore[attr-defined]  # noqa: SLF001
        part = context.get(HERE)
        if part is not None and not self.is_ending:
            process = part.process
            if process.is_dead or process.has_ended:
                self._lost.append(handle)
                return
            if process.is_paused:
                part.waiting.append(handle)
                return
            if part.busy_until > self._network.now:
                if not part.waiting:
                    self.call_at(part.busy_until, self.wake, part, context=detached())
                part.waiting.append(handle)
                return
        # A switch is expensive, and Shoal's own timers and callbacks do not depend on the process.
        if (
            part is not None
            and part.process is not self._running
            and (part is not part.process.engine or _needs_process(handle))
        ):
            self.switch(part.process)
        self._context = context
        try:
            handle._run()  # noqa: SLF001
        except SystemExit as error:  # a real event loop passes it on to the program's main thread
            if part is None or part.process.is_test:
                raise
            part.process.interrupt(error)

    def _write_to_self(self) -> None:
        """Do nothing.

        asyncio calls this method to wake the event loop from another thread. The simulator needs no
        wake-up, because only one thread runs at a time.
        """

    _check_thread = _make_self_pipe = _close_self_pipe = _write_to_self

    def run_in_executor(  # type: ignore[override]
        self, executor: Executor | None, function: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Call a blocking function in `executor`, or in a simulated thread if that is None."""
        return asyncio.wrap_future((executor or Threads()).submit(function, *args), loop=self)

    # --- sockets

    def _watch(
        self,
        event: int,
        file: Any,
        callback: Callable[..., object],
        args: tuple[Any, ...],
        context: Context | None,
    ) -> Any:
        endpoint = self._sockets.find(file)
        if endpoint is None:
            refuse("a real file descriptor", self)
        handle = asyncio.Handle(callback, args, self, self.adopt(context))
        self._unwatch(event, file)
        interest = endpoint.watchers[event] = _Interest(self, endpoint, event, handle)
        interest()
        return handle

    def _unwatch(self, event: int, file: Any) -> bool:
        endpoint = self._sockets.find(file)
        interest = None if endpoint is None else endpoint.watchers.pop(event, None)
        if isinstance(interest, _Interest):
            interest.cancel()
        return interest is not None

    def _add_reader(
        self, file: Any, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Any:
        return self._watch(READ, file, callback, args, context)

    def _add_writer(
        self, file: Any, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> Any:
        return self._watch(WRITE, file, callback, args, context)

    def _remove_reader(self, file: Any) -> bool:
        return self._unwatch(READ, file)

    def _remove_writer(self, file: Any) -> bool:
        return self._unwatch(WRITE, file)

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """Resolve the name of a simulated host."""
        return socket.getaddrinfo(host, port, **options)

    async def getnameinfo(self, sockaddr: Any, flags: int = 0) -> Any:
        """Return the name of a simulated host, and the port."""
        return socket.getnameinfo(sockaddr, flags)

    # --- signals

    def add_signal_handler(self, sig: int, callback: Callable[..., object], *args: Any) -> None:  # type: ignore[override]
        """Set the handler for the signal `sig` in the running simulated process."""
        if (process := program()) is not None:
            process.loop_signal_handlers[sig] = partial(self.adopt(None).run, callback, *args)

    def remove_signal_handler(self, sig: int) -> bool:
        """Remove the running process's handler for a signal; return whether a handler was set."""
        process = program()
        return process is not None and process.loop_signal_handlers.pop(sig, None) is not None

    # --- not simulated

    async def create_unix_connection(self, *_: Any, **__: Any) -> NoReturn:
        """Raise `CannotSimulate`."""
        refuse("a Unix socket", self)

    create_unix_server = create_unix_connection

    async def connect_read_pipe(self, *_: Any, **__: Any) -> NoReturn:
        """Raise `CannotSimulate`."""
        refuse("a real file descriptor", self)

    connect_write_pipe = connect_read_pipe

    async def subprocess_exec(self, *_: Any, **__: Any) -> NoReturn:
        """Raise `CannotSimulate`."""
        refuse("a subprocess", self)

    subprocess_shell = subprocess_exec
