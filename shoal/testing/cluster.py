"""The cluster as a test has it: programs on hosts, and what they printed."""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from inspect import isawaitable, iscoroutinefunction
from typing import Any

from attrs import evolve

from shoal.errors import ShoalError
from shoal.testing.checks import Checks
from shoal.testing.holders import ENDS, FAILS, PRINTS, STARTS
from shoal.testing.patches.imports import Modules
from shoal.testing.patches.threads import last
from shoal.testing.sim.fault_plan import CALM, Fault
from shoal.testing.sim.host import Host, current
from shoal.testing.sim.loop import Part
from shoal.testing.sim.program import arguments as find_arguments
from shoal.testing.sim.program import call, fresh
from shoal.testing.sim.thread import SimulatedThread
from shoal.testing.sim.world import World

Program = Callable[..., object]

#: Seconds after which a program that ended with an error is started again.
RESTART = 1.0


#: The exit code of a program that was called in a wrong way, as `argparse` has it.
MISUSED = 2

HOW = (
    ': pass `arguments=lambda host: [host.name, "--bind", host.address, "--join", *host.others]`, '
    "or what it takes"
)


class Cluster(Checks):
    """Hosts that run a program, and fail.

    Attributes:
        printed: The lines that the programs printed, in order.
        story: What happened, each with its time and host: faults, lines, starts, ends.
        hosts: The names of the hosts.
        faults: What failed.
        now: Virtual seconds since the beginning.
        has_run: Whether any program has begun.
    """

    has_run = False

    def __init__(
        self, world: World, faults: Callable[[float], Sequence[Fault]], test_module: str
    ) -> None:
        super().__init__(world)
        self.hosts = tuple(name for name, host in world.hosts.items() if not host.process.is_test)
        world.tell = self.tell
        self._plan = faults
        self._test_module = test_module
        self._modules: Modules | None = None
        self.faults: list[Fault] = []
        self._is_over = False
        self._main: Program
        self._arguments: Callable[[Any], Sequence[Any]] | None
        self._environment: Callable[[Any], Mapping[str, object]] | None
        self._over: asyncio.Future[None]

    @property
    def now(self) -> float:
        """Virtual seconds since the beginning."""
        return self._world.network.now

    async def run(
        self,
        main: Program,
        *,
        virtual_minutes: float = 10.0,
        arguments: Callable[[Any], Sequence[Any]] | None = None,
        environment: Callable[[Any], Mapping[str, object]] | None = None,
    ) -> None:
        """Run a program on every host, while everything fails that can; return when time is over.

        A program that is killed, or ends with an error of `shoal`, is started again. Any other
        error fails the test.

        Called again, it lets the program go on where it runs; another one takes its place.

        Args:
            main: A function, async or blocking. Each process has copies of its modules.
            virtual_minutes: How long. The last half minute is without faults.
            arguments: Returns what `main` gets on a host, which has `name`, `address` and
                `others`, the addresses to join. A `main` that takes no such arguments finds them in
                `sys.argv`, and one with `argv` gets them as a list. By default its parameters tell:
                `name`, `address` and `others`, or `bind` and `join`.
            environment: Returns variables that `os.environ` has on a host beside the test's.
        """
        is_new = self.has_run and _function(main) != _function(self._main)
        world, self.has_run = self._world, True
        self._main, self._arguments, self._environment = main, arguments, environment
        if self._modules is None:
            self._modules = Modules(current().process, self._test_module)
            world.loop.enter = self._modules.enter
        over = self._over = world.loop.create_future()
        for name in self.hosts:
            host = world.hosts[name]
            if host.runs and (is_new or host.process.has_ended):
                self._replace(host)
            self._start(host)
        world.calm = self.now + 60 * virtual_minutes - CALM[1]
        for fault in self._plan(60 * virtual_minutes):
            self.faults.append(evolve(fault, at=self.now + fault.at))
            world.later(fault.at, self._hurt, self.faults[-1])
        world.later(60 * virtual_minutes, self._finish, over)
        await over
        self._in_time = len(self.printed)

    def _replace(self, host: Host) -> None:
        """End a host's program for the next one."""
        if not host.process.has_ended:
            self.tell(host.name, ENDS)
        self._world.kill(host)

    def _finish(self, over: asyncio.Future[None]) -> None:
        if not over.done():
            over.set_result(None)

    def _fail(self, error: Exception) -> None:
        """Fail the test by a program's error, also while the test looks at its work."""
        self.moments.append(self.now)
        if not self._over.done():
            self._over.set_exception(error)
        elif self._over.exception() is None:
            self._world.loop.fail(error)

    def _start(self, host: Host) -> None:
        """Start the program on a host, unless it runs."""
        if not host.runs:
            self.tell(host.name, STARTS)
            process = host.begin()
            process.leave = lambda code: self._end(host, f"exit code {code}" if code else "")
            world = self._world
            world.inside(host, lambda: world.spawn(self._live(host)), process.application)

    async def _live(self, host: Host) -> None:
        """Be a process."""
        process = host.process
        error = await self._outcome(host)
        if isinstance(error, SystemExit) and error.code == MISUSED:
            how = HOW if self._arguments is None else ""
            error = ValueError(f"{self._main.__module__} doesn't take {sys.argv[1:]}{how}")
        if isinstance(error, Exception) and not _is_expected(error):
            if not self._is_over:
                self.tell(host.name, f"{FAILS} {_named(error)}")
                self._fail(error)
            return
        what = "" if error is None else _named(error)
        if what and process.threads:  # which may go on for long
            self.tell(host.name, f"reports {what}")
        await last(process)
        if process.exits:
            await _outcome(SimulatedThread(process.exit).run())
        if what:
            self._end(host, what)
        else:
            process.has_ended = True
            self.tell(host.name, "has ended")

    def _end(self, host: Host, why: str) -> None:
        """End a process that gives up, and start it again if it says why."""
        self.tell(host.name, f"{FAILS} {why}" if why else "has ended")
        if why:
            self._world.later(RESTART, self._start, host)
        self._world.kill(host)

    async def _outcome(self, host: Host) -> BaseException | None:
        """Run the program; return the error that it ends with, if any."""
        try:
            return await _outcome(self._run(host))
        except asyncio.CancelledError as error:
            if self._is_over or host.process.is_dead:
                raise
            task = asyncio.current_task()
            while task is not None and task.uncancel():
                pass
            return error

    async def _run(self, host: Host) -> None:
        """Run the program, which has a thread if it is no async function."""
        if iscoroutinefunction(self._main):
            await self._call(host)
        else:
            result = await SimulatedThread(lambda: self._call(host)).run()
            if isawaitable(result):
                await result

    def _call(self, host: Host) -> Any:
        """Call the program as a new process does."""
        if self._environment is not None:
            for name, value in self._environment(host).items():
                os.environ[name] = str(value)
        if self._arguments is None:
            given: Sequence[Any] = find_arguments(self._main, host)
        else:
            given = self._arguments(host)
        sys.argv = [self._main.__module__, *map(str, given)]  # before `def main(argv=sys.argv)`
        assert self._modules is not None
        main = fresh(self._main, self._modules)
        return call(main, [self._modules.copied(value) for value in given])

    def tell(self, host: str, what: str) -> None:
        """Add to the story."""
        self.story.append((self.now, host, what))

    def close(self) -> None:
        """End all programs; what they still print or log is not heard."""
        self._is_over = True
        level = logging.root.manager.disable
        logging.disable()
        try:
            self._world.end()
        finally:
            logging.disable(level)
            if self._modules is not None:
                self._modules.close()

    def heard(self, part: Part, text: str, is_error: bool, speaker: int | None = None) -> None:
        """Note what a program prints; errors are no part of its output."""
        speaker = self._speaker() if speaker is None else speaker
        if part.busy_until > self.now:  # after `time.sleep`, if it still lives then
            self._world.later(part.busy_until - self.now, self.heard, part, text, is_error, speaker)
        elif not self._is_over and not part.process.is_dead:
            for line in text.splitlines() or [""]:
                if not is_error:
                    self.printed.append(line)
                    if speaker is not None:
                        self._speakers[len(self.story)] = speaker
                self.tell(part.process.host, f"{'reports ' if is_error else PRINTS}{line}")

    def _hurt(self, fault: Fault) -> None:
        self.tell("fault:", str(fault))
        fault.happen(self._world, self._start)


def _function(main: Program) -> Program:
    """Return the function itself, without what the test gives it."""
    return _function(main.func) if isinstance(main, partial) else main


def _is_expected(error: BaseException) -> bool:
    """Return whether a program may end with it, and is started again; a `TaskGroup` has several."""
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_expected, error.exceptions))
    return isinstance(error, ShoalError | OSError | TimeoutError)


def _named(error: BaseException) -> str:
    """Return the first line of an error, or those of a group."""
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(dict.fromkeys(map(_named, error.exceptions)))
    return f"{type(error).__name__}: {error}".partition("\n")[0]


async def _outcome(work: Awaitable[object]) -> Exception | SystemExit | None:
    """Return the error that a program ends with, if any."""
    try:
        await work
    except SystemExit as error:
        return error if error.code else None
    except Exception as error:  # noqa: BLE001 - the test raises what is not expected
        return error
    return None
