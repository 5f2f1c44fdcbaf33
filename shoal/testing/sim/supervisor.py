"""The process supervisor, which starts the program on each host and classifies its exit."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from inspect import isawaitable
from typing import Any, Final

from attrs import frozen

from shoal.errors import ShoalError
from shoal.testing.errors import describe, is_operational
from shoal.testing.patches.event_loops import run_main
from shoal.testing.patches.exits import deliver
from shoal.testing.patches.files import flush_files
from shoal.testing.patches.threads import join_threads
from shoal.testing.sim.host import Host
from shoal.testing.sim.process import Process
from shoal.testing.sim.program import Program
from shoal.testing.sim.thread import SimulatedThread
from shoal.testing.sim.trace import Event, Kind
from shoal.testing.sim.world import World

__tracebackhide__ = True  # pytest shows the program's frames, not the simulator's

#: Seconds after which a program that ended with an error is restarted.
RESTART: Final = 1.0

#: Seconds between SIGTERM and the kill, when a program is replaced or its host is retired.
STOP_TIMEOUT: Final = 10.0

#: The exit code with which `argparse` rejects a command line.
USAGE_ERROR: Final = 2

#: A program is in a crash loop if it fails this many times in a row while no fault is active.
CRASH_LOOP: Final = 3

#: The minimum age, in seconds, at which a task's unretrieved exception is reported. The first value
#: applies when a process is killed, and the second when the test ends.
RETRIEVAL_BEFORE_KILL: Final = 5.0
RETRIEVAL_BEFORE_END: Final = 1.0

#: The maximum time, in seconds, for which the simulation continues after the end of a test, so that
#: a process can retrieve a more recent exception; and the interval between checks during that time.
GRACE_PERIOD: Final = 5.0
GRACE_INTERVAL: Final = 0.1

_PEER_ERRORS: Final = (ShoalError, ConnectionError, TimeoutError)

#: A process, one of its tasks that has raised an exception, and the time of the exception.
FailedTask = tuple[Process, asyncio.Task[Any], float]


def _fails_test(process: Process, error: BaseException | None) -> bool:
    """Return whether `error` fails the test if a task of `process` raises it and is not awaited."""
    return isinstance(error, Exception) and (process.is_test or not is_operational(error))


@frozen
class _Crash:
    """The record of a simulated process that exited with an exception."""

    started: float
    event: Event
    error: BaseException


class Supervisor:
    """Runs a program on the simulated hosts, and handles the failures of its processes.

    A process is restarted if it raises an exception that an injected fault can cause, such as an
    `OSError` (see `is_operational`). Any other `Exception` fails the test. A process is also
    restarted if it exits with a nonzero exit code other than `USAGE_ERROR`.

    Attributes:
        programs: The program that each host runs from its next start, by host name.
    """

    def __init__(self, world: World, fail: Callable[[BaseException], None]) -> None:
        self._world = world
        self._fail = fail
        self._started: dict[str, float] = {}
        self._crashes: dict[str, list[_Crash]] = {}
        self.programs: dict[str, Program] = {}

    def start(self, host: Host) -> None:
        """Start the host's program, unless its process is alive or the host is retired."""
        if host.runs or host.is_retired:
            return
        world = self._world
        world.record(host.name, Kind.START)
        self._started[host.name] = world.network.now
        process, program = host.begin(), self.programs[host.name]
        process.leave = lambda code: self._end(host, f"exit code {code}" if code else "")
        process.held.append(lambda: self.check_tasks(process, RETRIEVAL_BEFORE_KILL))

        def spawn() -> None:
            process.main_task = world.loop.spawn(self._live(host, program))

        world.inside(host, spawn, process.application)

    def stop(self, host: Host) -> None:
        """Stop a host's program so that another program can replace it."""
        if not host.process.has_ended:
            self._world.record(host.name, Kind.KILL)
        self._crashes.pop(host.name, None)
        self._world.kill(host)

    async def replace(self, host: Host, program: Program) -> None:
        """Stop the host's process cleanly, and start `program`.

        A host that is down because of a fault starts `program` when the fault ends.
        """
        if host.is_retired:
            return
        name = getattr(program.function, "__qualname__", "main")
        text = f"gets the program {program.function.__module__}.{name}"
        self._world.record(host.name, Kind.NOTE, text)
        self.programs[host.name] = program
        self._crashes.pop(host.name, None)
        if host.runs:
            await self._terminate(host)
            self._world.healed = max(self._world.healed, self._world.network.now)
            if not host.is_off:
                self.start(host)

    async def retire(self, host: Host) -> None:
        """Stop the host's process cleanly, and power the host off for good."""
        self._world.record(host.name, Kind.NOTE, "is retired")
        host.is_retired = True
        await self._terminate(host)
        self._crashes.pop(host.name, None)
        self._world.healed = max(self._world.healed, self._world.network.now)
        host.is_off = True

    async def _terminate(self, host: Host) -> None:
        world, process = self._world, host.process
        await self.await_retrieval(self.unretrieved([host]))
        if not (process.is_dead or process.has_ended):
            process.is_terminating = True
            world.record(host.name, Kind.NOTE, "receives SIGTERM")
            deadline = world.network.now + STOP_TIMEOUT * deliver(host, signal.SIGTERM)
            while not (process.is_dead or process.has_ended or world.network.now >= deadline):  # noqa: ASYNC110
                await asyncio.sleep(GRACE_INTERVAL)
        if not process.is_dead:
            self.stop(host)

    async def _live(self, host: Host, program: Program) -> None:
        """Run the current simulated process of `host` from its start to its exit."""
        world, process = self._world, host.process
        error = await self._outcome(host, program)
        if world.loop.is_ending or process.is_dead:
            return
        if isinstance(error, SystemExit) and error.code == USAGE_ERROR:
            error = program.usage_error(sys.argv[1:])
        if isinstance(error, Exception) and not is_operational(error):
            world.trace.marked.append(world.record(host.name, Kind.ERROR, describe(error)))
            self._fail(error)
            return
        why = "" if error is None else describe(error)
        if why and process.threads:  # threads may delay the exit for a long time
            world.record(host.name, Kind.STDERR, why)
        with suppress(asyncio.CancelledError):  # by a signal handler that raises
            await join_threads(process)
        if process.exits:
            with suppress(Exception, SystemExit):
                await SimulatedThread(process.exit).run()
        flush_files(process)
        self.check_tasks(process, 0.0)
        if error is None:
            self._crashes.pop(host.name, None)
            world.record(host.name, Kind.EXIT)
            world.release(host)
            process.has_ended = True
        else:
            crash = _Crash(self._started[host.name], self._end(host, why), error)
            self._crashes.setdefault(host.name, []).append(crash)

    def _end(self, host: Host, why: str) -> Event:
        """End the host's process, and return the trace event that records the exit.

        `why` describes the failure, or is "" for a successful exit. A failed process is restarted
        after `RESTART` seconds.
        """
        event = self._world.record(host.name, Kind.ERROR if why else Kind.EXIT, why)
        if why:
            self._world.later(RESTART, self.start, host)
        self._world.kill(host)
        return event

    async def _outcome(self, host: Host, program: Program) -> BaseException | None:
        """Run the program, and return the exception that ended it, or None if it succeeded."""
        process = host.process
        try:
            await self._run(host, program)
        except asyncio.CancelledError as cancelled:
            if self._world.loop.is_ending or process.is_dead:
                raise
            while process.main_task is not None and process.main_task.uncancel():
                pass
            error = process.interruption or cancelled
        except KeyboardInterrupt as interrupt:
            if not process.is_terminating:  # the user pressed Ctrl-C
                raise
            error = interrupt
        except (Exception, SystemExit) as raised:  # noqa: BLE001 - the caller classifies it
            error = raised
        else:
            return None
        return None if isinstance(error, SystemExit) and not error.code else error

    async def _run(self, host: Host, program: Program) -> None:
        """Run the program: on the event loop if it is async, and otherwise in a thread."""
        if program.is_async:
            await run_main(program.call(host))
            return
        thread = host.process.main_thread = SimulatedThread(lambda: program.call(host))
        result: Awaitable[Any] | object = await thread.run()
        if isawaitable(result):
            host.process.main_thread = None
            await run_main(result)

    # --- failures that the program does not report itself

    def check_tasks(self, process: Process, age: float) -> None:
        """Report each task exception that the process has not retrieved within `age` seconds.

        The exception is recorded in the trace, and normally fails the test. An error that injected
        faults can cause is tolerated in a program's tasks, but not in the test's own tasks. Nothing
        is reported if the process is paused, or has set an exception handler on its event loop.
        """
        world = self._world
        if not self._is_checked(process):
            return
        failed, process.failed_tasks = process.failed_tasks, []
        for task, at in failed:
            if not task._log_traceback:  # noqa: SLF001 - the exception was retrieved
                continue
            if world.network.now - at < age:
                process.failed_tasks.append((task, at))
                if process.is_test:
                    # A test usually cancels its clients after a run. On a finished task, `cancel`
                    # has only one effect: it marks the task's exception as retrieved.
                    task.cancel = lambda *_, **__: False  # type: ignore[method-assign]
            else:
                self._report(process, task, at)

    def _is_checked(self, process: Process) -> bool:
        return not (self._world.loop.is_ending or process.is_paused or process.handler is not None)

    def _report(self, process: Process, task: asyncio.Task[Any], at: float) -> None:
        """Report the unretrieved exception of a task that failed at the time `at`."""
        if not isinstance(error := task.exception(), Exception):
            return
        world, name = self._world, getattr(task.get_coro(), "__qualname__", "a task")
        text = f"never awaits the task {name}(), which raises {describe(error)}"
        event = world.trace.add(Event(at, process.host, Kind.NOTE, text))
        if _fails_test(process, error):
            error.add_note(f"Raised on {process.host} by {name}(), which nothing awaits.")
            world.trace.marked.append(event)
            self._fail(error)
        else:
            world.dead_tasks += 1

    def check_all_tasks(self) -> None:
        """Report the unretrieved task exceptions of the test and of each running process.

        An exception is reported only if it is at least `RETRIEVAL_BEFORE_END` seconds old; see
        `check_tasks`. `await_retrieval` handles the more recent exceptions.
        """
        for host in self._world.hosts.values():
            if host.runs:
                self.check_tasks(host.process, RETRIEVAL_BEFORE_END)

    def unretrieved(self, hosts: Iterable[Host]) -> list[FailedTask]:
        """Return the tasks on `hosts` whose exceptions fail the test unless they are retrieved."""
        return [
            (host.process, task, at)
            for host in hosts
            if host.runs and self._is_checked(host.process)
            for task, at in host.process.failed_tasks
            # `exception()` would mark the exception as retrieved.
            if task._log_traceback and _fails_test(host.process, task._exception)  # noqa: SLF001
        ]

    async def await_retrieval(self, failed: list[FailedTask]) -> None:
        """Wait up to `GRACE_PERIOD` seconds for the retrieval of the exceptions of `failed`.

        Then report each exception that has not been retrieved.
        """
        network = self._world.network
        deadline = network.now + GRACE_PERIOD
        while failed and network.now < deadline:
            await asyncio.sleep(GRACE_INTERVAL)
            failed = [each for each in failed if each[1]._log_traceback]  # noqa: SLF001
        for process, task, at in failed:
            self._report(process, task, at)

    def check_crash_loops(self, since: float) -> None:
        """Raise `AssertionError` if a host is in a crash loop.

        A host is in a crash loop if its program crashed at least `CRASH_LOOP` times, always with
        the same type of error, and the last crash was recent. Only processes that started at or
        after the time `since` count.

        Once any host's program has finished, crashes from `ConnectionError`, `TimeoutError` and
        `ShoalError` are ignored. The crashing program may have depended on the finished program.
        """
        world = self._world
        has_finished = any(host.process.has_ended for host in world.programs())
        for name, every in self._crashes.items():
            crashes = [crash for crash in every if crash.started >= since]
            if len(crashes) < CRASH_LOOP or len({type(crash.error) for crash in crashes}) > 1:
                continue
            if has_finished and isinstance(crashes[-1].error, _PEER_ERRORS):
                continue  # the peers that it needs have finished their work and exited
            longest = max(crash.event.at - crash.started for crash in crashes)
            if world.network.now - crashes[-1].event.at <= longest + 2 * RESTART:
                world.trace.marked.append(crashes[-1].event)
                error = crashes[-1].error
                failure = AssertionError(
                    f"the program on {name} is in a crash loop: its last {len(crashes)} starts, "
                    f"without any fault, all ended with {describe(error)}"
                )
                failure.__cause__ = error
                raise failure
