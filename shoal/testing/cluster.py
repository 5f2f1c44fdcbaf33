"""The `Cluster` that a simulation test receives: simulated hosts that run a program."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from functools import wraps
from inspect import CORO_CLOSED, CORO_CREATED, getcoroutinestate
from itertools import count
from math import isfinite
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary

from attrs import evolve

from shoal.testing.checks import Checks
from shoal.testing.patches.event_loops import LoopLocals
from shoal.testing.patches.files import enter_directory
from shoal.testing.patches.imports import Modules
from shoal.testing.sim.fault_plan import CALM, Fault
from shoal.testing.sim.host import Host, current
from shoal.testing.sim.process import Part, Process
from shoal.testing.sim.program import Program
from shoal.testing.sim.supervisor import Supervisor
from shoal.testing.sim.thread import current as current_thread
from shoal.testing.sim.trace import Kind
from shoal.testing.sim.world import World

#: The names of the `Cluster` methods that fail the test if they are called without `await`.
_COROUTINES = ("run", "deploy", "retire_host", "check_kept", "check_copies", "check_progress")


def _seconds(virtual_minutes: float) -> float:
    if not isfinite(virtual_minutes) or virtual_minutes < 0:
        raise ValueError(f"virtual_minutes must be finite and at least 0, not {virtual_minutes}")
    return 60 * virtual_minutes


class Cluster(Checks):
    """Simulated hosts that run a program while faults are injected.

    `shoal.testing.faults` creates a new cluster for each seed and passes it to the test.

    Attributes:
        printed: The lines that the programs wrote to standard output, in order. With
            `merge_stderr`, the lines on standard error are included.
        story: The event log, with the time, host and text of each event. Events include faults,
            lines of output, and process starts and exits.
        hosts: The names of the hosts that have not been retired: "n1", "n2" and so on.
        faults: The faults that `run` and `deploy` have scheduled so far.
        has_run: Whether `run` has been called.
    """

    has_run = False

    def __init__(
        self, world: World, faults: Callable[[float], Sequence[Fault]], test_module: str
    ) -> None:
        super().__init__(world)
        self.hosts = tuple(host.name for host in world.programs())
        self.faults: list[Fault] = []
        self._plan = faults
        self._test_module = test_module
        self._supervisor = Supervisor(world, self._fail_test)
        self._modules: Modules | None = None
        self._program: Program | None = None
        self._loop_locals = LoopLocals()
        self._test: Process | None = None
        self._merges_stderr = False
        self._finished: asyncio.Future[None] | None = None
        self._speakers: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        self._numbers = count()
        self._coroutines: list[Coroutine[Any, Any, None]] = []
        for name in _COROUTINES:
            setattr(self, name, self._tracked(getattr(self, name)))

    @property
    def now(self) -> float:
        """Virtual seconds since the start of the simulation."""
        return self._world.network.now

    def directory(self, host: str) -> Path:
        """Return a host's private directory, the initial working directory of its processes.

        The test can put files there before `run`, and read the program's files afterwards. The
        directory is deleted when the test function returns.

        A copied file has the simulation's start time, and a file that a power cut changes has the
        time of the cut. A change by C code other than SQLite is dated when Python first sees it.
        Reads do not update `st_atime`, nor `os.chmod` and `os.rename` `st_ctime`. Timestamps are
        real outside the hosts' directories, in `st_birthtime`, and in `DirEntry.stat`, whose
        `st_mtime` is virtual only until the file changes after `os.scandir`.

        SQLite retries only the statement that found the database locked, which may repeat
        user-defined functions and trace callbacks. It does not wait in `PRAGMA wal_checkpoint`, in
        the commits caused by `isolation_level`, `autocommit` or fetching `RETURNING` rows, or on a
        cursor from `sqlite3.Cursor(connection)` or a factory that is not a class.
        `Connection.backup`, and a connection whose factory is not a class, wait in real time while
        the holder cannot run.

        Raises:
            ValueError: There is no host with this name.
        """
        known = self._world.hosts.get(host)
        return (known if known is not None and known.is_retired else self._host(host)).directory

    def _host(self, name: str) -> Host:
        if name not in self.hosts:
            raise ValueError(f"there is no host {name!r}; the hosts are {', '.join(self.hosts)}")
        return self._world.hosts[name]

    async def run(
        self,
        main: Callable[..., object],
        *,
        virtual_minutes: float = 10.0,
        arguments: Callable[[Any], Sequence[Any]] | None = None,
        environment: Callable[[Any], Mapping[str, object]] | None = None,
        merge_stderr: bool = False,
    ) -> None:
        """Run a program on every host for `virtual_minutes`, while faults are injected.

        A process is restarted if it is killed. It is also restarted, after one second, if it exits
        with a non-zero code, or raises an error that a fault can cause. Those errors are
        `ShoalError`, `OSError` (which includes `TimeoutError`), `CancelledError`, and the
        connection errors of asyncio, `http.client`, aiohttp, AnyIO, HTTPX and websockets, and
        exception groups of these. In an unawaited task, such an error ends only the task, and the
        summary counts it.

        Any other `Exception` from `main` fails the test, as does `SystemExit(2)`, which signals a
        rejected command line. On a loop without an exception handler, so does such an exception in
        a callback, or in an unawaited task whose process is not killed within five seconds.

        A crash loop fails the test too: three failures with one type of error after the last fault.
        Once `main` has returned on a host, `ShoalError`, `ConnectionError` and `TimeoutError` do
        not count towards it.

        When `main` returns, its tasks are cancelled. It runs again after a fault restarts its host,
        or at the next `run` or `deploy`. The other processes keep running after this method has
        returned.

        If the test calls `run` again with the same program, that program keeps running. If the test
        passes a different program, it replaces the running one on all hosts at once; see `deploy`.
        The same function with different arguments counts as the same program.

        Args:
            main: An async or blocking function. Each process imports its own copy of the program's
                modules. However, the processes share one copy if `main` cannot be imported from
                those modules, for example because `main` is defined in the test's module.
            virtual_minutes: The duration of the run, in minutes of virtual time. The last 30
                seconds have no faults.
            arguments: A function that takes a host and returns the arguments of `main` on that
                host. The host has a `name`, an IP `address`, a `directory`, `peers` (the names of
                the other hosts) and `others` (the other hosts' addresses, for a `Node` to join).
                The arguments are also put in `sys.argv`. If `main` has the signature `main(argv)`,
                it receives string arguments as one list. If `arguments` is omitted, the parameter
                names of `main` determine the arguments. A parameter called `name` receives the
                host's name. `address` or `bind` receives the host's address as `IP:7946`. `others`
                or `join` receives the other hosts' addresses. If an optional parameter's name is
                not recognised, that parameter and all later parameters keep their defaults.
            environment: A function that takes a host and returns additional environment variables
                for the host's processes.
            merge_stderr: Whether to add the lines on standard error to `printed`, like the lines on
                standard output. By default, `logging` writes to standard error.

        Raises:
            AssertionError: A crash loop is detected at the end of the run.
            ValueError: `virtual_minutes` is negative or not finite.
        """
        seconds = _seconds(virtual_minutes)
        world, supervisor = self._world, self._supervisor
        if self._modules is None:
            self._test = current().process
            self._modules = Modules(self._test, self._test_module)
            self._loop_locals.enter(self._test)
            world.loop.enter = self._enter
        program = Program(main, self._modules, arguments, environment)
        self._modules.include(program.function)
        replaced = [
            host
            for host in world.programs()
            if supervisor.programs.get(host.name, program).function != program.function
        ]
        if replaced:
            await supervisor.await_retrieval(supervisor.unretrieved(replaced))
        self._program, self.has_run, self._merges_stderr = program, True, merge_stderr
        supervisor.programs = dict.fromkeys(self.hosts, program)
        finished = self._finished = world.loop.create_future()
        for host in world.programs():
            if host.runs and (host in replaced or host.process.has_ended):
                supervisor.stop(host)
            supervisor.start(host)
        self._inject(finished, seconds)
        await finished
        self._in_time = len(self.printed)

    async def deploy(
        self,
        main: Callable[..., object],
        *,
        virtual_minutes: float = 2.0,
        hosts: Iterable[str] | None = None,
        arguments: Callable[[Any], Sequence[Any]] | None = None,
        environment: Callable[[Any], Mapping[str, object]] | None = None,
    ) -> None:
        """Replace the running program with `main`, host by host, while faults are injected.

        Each process receives SIGTERM, and is killed if it has no handler or is still running after
        ten seconds. `main` then starts on the same disk. To roll back, deploy the old program.

        Args:
            main: The new program, as for `run`.
            virtual_minutes: The duration. The replacements are spread evenly over the period with
                faults, which excludes the last 30 seconds.
            hosts: The hosts to update, in order; all by default. The others keep their program.
            arguments: As for `run`; by default, the same as for the previous program.
            environment: As for `run`; by default, the same as for the previous program.

        Raises:
            AssertionError: A crash loop is detected at the end.
            RuntimeError: No program has been started, or `run` or `deploy` is in progress.
            ValueError: A host is unknown, or `virtual_minutes` is negative or not finite.
        """
        seconds = _seconds(virtual_minutes)
        names = self.hosts if hosts is None else [hosts] if isinstance(hosts, str) else hosts
        chosen = list(map(self._host, names))
        if self._program is None or (self._finished is not None and not self._finished.done()):
            raise RuntimeError("call `deploy` after `await cluster.run(main)` has returned")
        old, supervisor = self._program, self._supervisor
        program = Program(
            main, old.modules, arguments or old.arguments, environment or old.environment
        )
        old.modules.include(program.function)
        self._program, began = program, self.now
        finished = self._finished = self._world.loop.create_future()
        self._inject(finished, seconds)
        step = max(seconds - CALM[1], seconds / 2) / (len(chosen) + 1)
        for number, host in enumerate(chosen, 1):
            await asyncio.wait([finished], timeout=max(0.0, began + number * step - self.now))
            if finished.done():
                finished.result()
            await supervisor.replace(host, program)
        await finished
        self._in_time = len(self.printed)

    def add_host(self) -> str:
        """Add a host with an empty disk, start the latest program on it, and return its name.

        The host gets its own faults from the next `run` or `deploy` on.
        """
        host = self._world.add_host()
        self.hosts += (host.name,)
        if self._program is not None:
            self._supervisor.programs[host.name] = self._program
            self._supervisor.start(host)
        return host.name

    async def retire_host(self, host: str) -> None:
        """Stop a host's process as `deploy` does, and never start it again.

        A `Node` server remains a voter until it leaves the cluster or is replaced.

        Raises:
            ValueError: The host is unknown, or is the last one.
        """
        retired = self._host(host)
        if len(self.hosts) == 1:
            raise ValueError(f"{host} is the last host, and cannot be retired")
        self.hosts = tuple(name for name in self.hosts if name != host)
        await self._supervisor.retire(retired)

    def throttle(self, host: str, rate: float | None) -> None:
        """Limit a host's sockets and gossip to `rate` bytes per second in each direction.

        None removes the limit. The link queues 256 KiB, and drops datagrams beyond that.

        Raises:
            ValueError: The host is unknown, or `rate` is not positive.
        """
        self._world.network.limit(self._host(host).name, rate)

    def _inject(self, finished: asyncio.Future[None], seconds: float) -> None:
        """Schedule the faults of the next `seconds`, and resolve `finished` afterwards."""
        world, began = self._world, self.now
        world.calm = began + seconds - CALM[1]
        for fault in self._plan(seconds):
            self.faults.append(evolve(fault, at=began + fault.at))
            world.fault_times.append(began + fault.at)
            world.later(fault.at, self.faults[-1].happen, world, self._supervisor.start)
        world.later(seconds, self._finish, finished, began)

    def _finish(self, finished: asyncio.Future[None], began: float) -> None:
        self._supervisor.check_all_tasks()
        if not finished.done():
            try:
                self._supervisor.check_crash_loops(max(began, self._world.healed))
            except AssertionError as error:
                finished.set_exception(error)
            else:
                finished.set_result(None)

    def _fail_test(self, error: BaseException) -> None:
        """Fail the test with an error that the program raised.

        This method also works after `Cluster.run` has returned.
        """
        finished = self._finished
        if finished is not None and not finished.done():
            finished.set_exception(error)
        elif finished is None or finished.cancelled() or finished.exception() is None:
            self._world.loop.fail(error)

    def _enter(self, process: Process) -> None:
        """Switch to the imported modules, event-loop state and working directory of `process`."""
        assert self._modules is not None
        self._modules.enter(process)
        self._loop_locals.enter(process)
        enter_directory(process)

    def _tracked(self, method: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., Any]:
        @wraps(method)
        def tracked(*args: Any, **options: Any) -> Coroutine[Any, Any, None]:
            self._coroutines.append(method(*args, **options))
            return self._coroutines[-1]

        return tracked

    # --- used by the runner

    def _verify(self) -> None:
        """Fail the test if it ran no program, or omitted `await` on an async `Cluster` method."""
        for work in self._coroutines:
            name, state = work.__name__, getcoroutinestate(work)  # type: ignore[attr-defined]
            if state == CORO_CREATED or (state != CORO_CLOSED and name != "run"):
                self._fail(f"`cluster.{name}(...)` was never awaited: put `await` in front of it")
        if not self.has_run:
            self._fail("no program ran: the test needs `await cluster.run(main)`")
        self._supervisor.check_all_tasks()

    def _check_recent_tasks(self) -> None:
        """Fail the test if a task failed just before the test returned, and is never awaited.

        The event loop must not be running. The loop runs again only if there is such a task.
        """
        if failed := self._supervisor.unretrieved(self._world.hosts.values()):
            self._world.loop.run_until_complete(self._supervisor.await_retrieval(failed))

    def _close(self) -> None:
        """Stop all programs, and discard their output and log records during the shutdown."""
        level = logging.root.manager.disable
        logging.disable()
        try:
            self._world.end()
        finally:
            logging.disable(level)
            if self._modules is not None and self._test is not None:
                self._modules.close()
                enter_directory(self._test)
            for work in self._coroutines:
                if getcoroutinestate(work) == CORO_CREATED:
                    work.close()

    def _capture(self, part: Part, text: str, is_error: bool, speaker: int | None = None) -> None:
        """Add a program's output to the trace, one event per line."""
        world = self._world
        speaker = self._speaker() if speaker is None else speaker
        # the output appears after the blocking call, unless the process dies
        if part.busy_until > self.now:
            world.later(part.busy_until - self.now, self._capture, part, text, is_error, speaker)
        elif not world.loop.is_ending and not part.process.is_dead:
            kind = Kind.STDERR if is_error and not self._merges_stderr else Kind.STDOUT
            for line in text.splitlines() or [""]:
                world.record(part.process.host, kind, line).speaker = speaker

    def _speaker(self) -> int | None:
        """Return a unique ID of the current simulated thread or asyncio task, if there is one."""
        who = current_thread() or asyncio.current_task(self._world.loop)
        if who is not None and who not in self._speakers:
            self._speakers[who] = next(self._numbers)
        return None if who is None else self._speakers[who]
