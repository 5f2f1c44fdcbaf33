"""An event loop in virtual time, for several processes at once.

Every callback belongs to the process whose code scheduled it. So one process can be paused, blocked
or killed in the middle of its work, while the others go on.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import Executor
from contextlib import suppress
from contextvars import Context, ContextVar
from heapq import heapify, heappop, heappush
from math import inf
from random import Random
from threading import Thread
from types import ModuleType
from typing import Any, NoReturn

from shoal.engine.executor import Threads
from shoal.engine.mailbox import Mailbox
from shoal.testing.errors import Stuck, refuse
from shoal.testing.sim.network import Network


class Process:
    """One life of a program on a host.

    Attributes:
        host: The name of its host.
        life: The number of the life, from 1.
        is_dead: Whether it was killed: nothing of it runs any more.
        is_paused: Whether it stands still, as if the machine slept.
        is_test: Whether it is the test itself, which nothing happens to.
        has_ended: Whether its program is done.
        clock: Seconds by which `time.time()` is ahead on this host.
        exits: What the program has registered by `atexit`.
        threads: Those that the program has started.
        held: Called at its end, to close what the system would.
        handler: Called with the errors of its callbacks, if it wants that.
        stops: Set for threads that run an event loop until it is stopped.
        modules: Its copies of the program's own modules.
        names: What names of the test's module mean to it, where that is something else.
        leave: Ends it at once, with an exit code.
    """

    def __init__(self, host: str, life: int, clock: float) -> None:
        self.host = host
        self.life = life
        self.clock = clock
        self.is_dead = self.is_paused = self.is_test = self.has_ended = False
        self.exits: list[tuple[Callable[..., object], tuple[Any, ...], dict[str, Any]]] = []
        self.threads: list[Thread] = []
        self.held: list[Callable[[], object]] = []
        self.handler: Callable[..., object] | None = None
        self.stops: list[asyncio.Future[None]] = []
        self.modules: dict[str, ModuleType] = {}
        self.names: dict[str, object] = {}
        self.leave: Callable[[int], None] = lambda _: None
        self.application = Part(self)
        #: Shoal's own thread: it goes on while the application blocks its event loop.
        self.engine = Part(self)

    def close(self) -> None:
        """Give back what the process has of the real system."""
        while self.held:
            self.held.pop()()

    def exit(self) -> None:
        """Do what the program has registered for its end."""
        while self.exits:
            function, args, options = self.exits.pop()
            function(*args, **options)


class Part:
    """What runs on one thread of a process.

    Attributes:
        process: The process.
        busy_until: Until when a call without `await` keeps the thread.
        waiting: Callbacks that are due, and can't run now.
        looked_at: What the clock said when the program looked last.
        looks: How often it has said so.
        mailbox: What others hand to it.
    """

    def __init__(self, process: Process) -> None:
        self.process = process
        self.busy_until = self.looked_at = 0.0
        self.looks = 0
        self.waiting: deque[asyncio.Handle] = deque()
        self.mailbox: Mailbox | None = None


def _is_step(handle: asyncio.Handle) -> bool:
    """Return whether a callback is a task that goes on."""
    return isinstance(getattr(handle._callback, "__self__", None), asyncio.Task)  # type: ignore[attr-defined]  # noqa: SLF001


#: Virtual seconds that tasks get to end after the test.
FAREWELL = 100.0

#: How often programs may go on at one moment before each time takes `TURN` seconds. Else one that
#: polls by `asyncio.sleep(0)` would never see the time pass.
TURNS, TURN = 1000, 0.01

#: Whose code runs; None for the test itself.
HERE: ContextVar[Part | None] = ContextVar("part", default=None)


class Loop(asyncio.BaseEventLoop):
    """The event loop of a whole simulation.

    Args:
        network: Passes the time, and has the members.
        rng: Decides the order of tasks that are ready together.

    Attributes:
        enter: Called with a process whose code runs next, after that of another.
    """

    def __init__(self, network: Network, rng: Random) -> None:
        super().__init__()
        self._network = network
        self._rng = rng
        self._ready: deque[asyncio.Handle]
        # (time, counter, timer): by themselves timers would be compared in Python.
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._count = self._turns = 0
        self._failure: BaseException | None = None
        self._is_ending = False
        self._running: Process | None = None
        self.enter: Callable[[Process], object] = bool
        self._lost: list[asyncio.Handle] = []
        self._ghosts: set[asyncio.Task[Any]] = set()
        self.set_exception_handler(self._note)

    def time(self) -> float:
        """Return the time, as the running code has it."""
        here = HERE.get()
        now: float = self._network.now
        return now if here is None or here.busy_until <= now else here.busy_until

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Call a function at a time; those of one time in order."""
        self._check_closed()  # type: ignore[attr-defined]
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        self._count += 1
        heappush(self._timers, (when, self._count, timer))
        return timer

    def wake(self, part: Part) -> None:
        """Let the callbacks run that waited for a thread."""
        self._ready.extend(part.waiting)
        part.waiting.clear()

    def delay(self, part: Part, seconds: float) -> None:
        """Have everything later that a thread waits for."""
        for at, (when, number, timer) in enumerate(self._timers):
            if timer._context.get(HERE) is part:  # type: ignore[attr-defined]  # noqa: SLF001
                timer._when = when + seconds  # type: ignore[attr-defined]  # noqa: SLF001
                self._timers[at] = when + seconds, number, timer
        heapify(self._timers)

    def fail(self, error: BaseException) -> None:
        """End the simulation with an error, unless it ends already."""
        if not self._is_ending:
            self._failure = self._failure or error

    def keep(self) -> None:
        """Keep the tasks of a process that is killed: Python would run their last lines."""
        self._ghosts |= asyncio.all_tasks(self)

    def end(self) -> None:
        """End all tasks, those of killed processes too, and close."""
        self._is_ending = True
        self._failure = None
        self._ready.extend(filter(_is_step, self._lost))
        left = {task for task in self._ghosts | asyncio.all_tasks(self) if not task.done()}
        until = self._network.now + FAREWELL
        self.call_at(until, self.stop, context=Context())
        while left and self._network.now < until:
            for task in left:
                task.cancel()
            with suppress(BaseException):
                self.run_until_complete(asyncio.wait(left, timeout=FAREWELL / 4))
            left = {task for task in left if not task.done()}
        for task in left:  # they refuse to end
            task._log_destroy_pending = False  # type: ignore[attr-defined]  # noqa: SLF001
        with suppress(BaseException):
            self.run_until_complete(self.shutdown_asyncgens())
        self.close()

    def _note(self, _: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Fail with the error of a callback; a task's that nobody awaits is the program's."""
        error, handle = context.get("exception"), context.get("handle")
        if handle is None or not isinstance(error, BaseException):
            return
        part = handle._context.get(HERE)  # noqa: SLF001
        if part is None or part.process.handler is None:
            self.fail(error)
        else:
            handle._context.copy().run(part.process.handler, self, context)  # noqa: SLF001

    # --- what `BaseEventLoop` calls

    def _run_once(self) -> None:
        """Run everything that is ready, after passing the time if nothing is."""
        self._turns += 1
        if not self._ready:
            self._pass_time()
            self._turns = 0
        elif self._turns > TURNS:
            until = self._network.now + TURN
            while self._network.step(until):
                pass
        timers, now = self._timers, self._network.now
        while timers and timers[0][0] <= now:
            self._ready.append(heappop(timers)[2])
        batch = list(self._ready)
        self._ready.clear()
        if len(batch) > 1:
            self._mix(batch)
        for at, handle in enumerate(batch, 1):
            self._step(handle)
            if self._failure is not None:
                self._ready.extendleft(reversed(batch[at:]))  # they end with the others
                raise self._failure

    def _pass_time(self) -> None:
        """Pass the time until something is ready or a timer is due."""
        timers, ready, network = self._timers, self._ready, self._network
        while not ready:
            while timers and timers[0][2]._cancelled:  # noqa: SLF001
                heappop(timers)
            due = timers[0][0] if timers else inf
            if not network.step(due):
                if due == inf:
                    raise Stuck("nothing will ever happen: all tasks wait for each other")
                return

    def _mix(self, batch: list[asyncio.Handle]) -> None:
        """Exchange the places of tasks. Other callbacks keep theirs, as asyncio promises."""
        places = [at for at, handle in enumerate(batch) if _is_step(handle)]
        if len(places) > 1:
            tasks = [batch[at] for at in places]
            self._rng.shuffle(tasks)
            for at, handle in zip(places, tasks, strict=True):
                batch[at] = handle

    def _step(self, handle: asyncio.Handle) -> None:
        if handle._cancelled:  # noqa: SLF001
            return
        part = handle._context.get(HERE)  # type: ignore[attr-defined]  # noqa: SLF001
        if part is not None and not self._is_ending:
            process = part.process
            if process.is_dead:
                self._lost.append(handle)
                return
            if process.is_paused:
                part.waiting.append(handle)
                return
            if part.busy_until > self._network.now:
                if not part.waiting:
                    self.call_at(part.busy_until, self.wake, part, context=Context())
                part.waiting.append(handle)
                return
        if part is not None and part.process is not self._running:
            self._running = part.process
            self.enter(part.process)
        handle._run()  # noqa: SLF001

    def _write_to_self(self) -> None:
        """Do nothing: one thread runs at a time."""

    _check_thread = _write_to_self

    def _process_events(self, event_list: object) -> None:
        """Do nothing: there are no sockets."""

    def run_in_executor(  # type: ignore[override]
        self, executor: Executor | None, function: Callable[..., Any], *args: Any
    ) -> asyncio.Future[Any]:
        """Call a blocking function in a thread of the process."""
        return asyncio.wrap_future((executor or Threads()).submit(function, *args), loop=self)

    # --- what can't be simulated

    async def getaddrinfo(self, *_: Any, **__: Any) -> NoReturn:
        """Refuse."""
        refuse("the network")

    async def _connect(self, *_: Any, **__: Any) -> NoReturn:
        """Refuse."""
        refuse("the network")

    create_connection = create_server = create_datagram_endpoint = _connect
    create_unix_connection = create_unix_server = _connect
    connect_read_pipe = connect_write_pipe = _connect
    sock_accept = sock_connect = sock_recv = sock_sendall = _connect

    def add_reader(self, *_: Any) -> NoReturn:  # type: ignore[override]
        """Refuse."""
        refuse("the network")

    add_writer = add_reader  # type: ignore[assignment]

    def add_signal_handler(self, *_: Any) -> None:  # type: ignore[override]
        """Do nothing: simulated processes are killed without notice."""

    async def subprocess_exec(self, *_: Any, **__: Any) -> NoReturn:
        """Refuse."""
        refuse("a subprocess")

    async def subprocess_shell(self, *_: Any, **__: Any) -> NoReturn:
        """Refuse."""
        refuse("a subprocess")
