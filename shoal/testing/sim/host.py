"""A simulated host: its address, its clock, its disks, and the members of its process."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from contextlib import closing
from contextvars import Context
from random import Random
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast

from raft import Persist, Stored
from raft.testing import Disk
from shoal.engine.backend import CHOSEN
from shoal.node.cluster.bootstrap import BootstrapState
from shoal.testing.errors import refuse
from shoal.testing.sim.loop import HERE, Process
from shoal.testing.sim.thread import current as current_strand

if TYPE_CHECKING:
    from shoal.member.core import MemberCore

_T = TypeVar("_T")

#: Where a program can be hit.
BEFORE: Final = "before a call"
AFTER: Final = "between a call and its result"

#: Least and greatest seconds that a sync takes.
SYNC = (0.0005, 0.01)


class Directory:
    """What a host's disk has in one directory; it outlives processes.

    Attributes:
        disk: The log.
        memory: The server's cluster and pledges.
        was_there: Whether an earlier process left them.
    """

    def __init__(self, id_: str) -> None:
        self.disk = Disk(trailing=1000)
        self.memory = BootstrapState(id_)
        self.was_there = False

    @property
    def stored(self) -> Stored:
        """The log as a server starts from it."""
        return self.disk.stored()

    def write(self, what: Any) -> Any:
        """Make `Persist`s or a memory durable; return the number of the last `Persist`."""
        if isinstance(what, BootstrapState):
            self.memory = what
            return None
        for persist in what:
            self.disk.write(persist)
        return self.disk.sync(len(what))


class Writer:
    """Calls functions in order, each after the time of a sync."""

    def __init__(self, host: Host, directory: Directory) -> None:
        self._host = host
        self._directory = directory
        self._work: deque[tuple[Callable[[Any], None], Any]] = deque()
        host.writers.append(self)

    def submit(self, function: Callable[[_T], None], argument: _T) -> None:
        """Have `function(argument)` called later."""
        self._work.append((function, argument))
        if len(self._work) == 1:
            self._begin()

    def _begin(self) -> None:
        host = self._host
        seconds = host.rng.uniform(*SYNC) + host.disk_delay
        asyncio.get_running_loop().call_later(seconds, self._finish)

    def _finish(self) -> None:
        function, argument = self._work[0]
        function(argument)  # it may submit what comes next
        self._work.popleft()
        if self._work:
            self._begin()

    def cut(self) -> None:
        """Lose power: of what is being written only some first part is kept."""
        for _, argument in self._work:
            if isinstance(argument, list) and argument and isinstance(argument[0], Persist):
                for persist in argument:
                    self._directory.disk.write(persist)
        self._directory.disk.crash(self._host.rng)
        self._work.clear()


class Host:
    """A host, and the engine that members and nodes of its process start on.

    Args:
        world: The `World` that it belongs to.
        name: Its name.
        number: Gives it an address.
        rng: Decides how long its disk takes, and what that loses.

    Attributes:
        world: The same.
        name: The same.
        address: Its IP.
        process: The program that runs on it, or ran last.
        clock: Seconds by which its `time.time()` is ahead.
        disk_delay: Seconds that each sync takes longer.
        directories: Its disk.
        members: The names in the network of the members that its process has.
        thread: The context of what comes to Shoal's own thread from outside.
    """

    is_forked = False

    def __init__(self, world: Any, name: str, number: int, rng: Random) -> None:
        self.world = world
        self.name = name
        self.address = f"127.0.0.{number}"  # so that nobody is warned of strangers
        self.rng = rng
        self.clock = self.disk_delay = 0.0
        self.process = Process(name, 0, 0.0)
        self.process.is_dead = True
        self.directories: dict[str, Directory] = {}
        self.members: list[str] = []
        self.writers: list[Writer] = []
        self._disks = 0
        self.thread = Context()

    @property
    def runs(self) -> bool:
        """Whether its process runs."""
        return not self.process.is_dead

    @property
    def others(self) -> list[str]:
        """The addresses of the other hosts, for a program to join."""
        hosts = [host for host in self.world.hosts.values() if not host.process.is_test]
        return [f"{host.address}:7946" for host in hosts if host is not self]

    def begin(self) -> Process:
        """Begin a new life."""
        self.process = Process(self.name, self.process.life + 1, self.clock)
        self.thread = Context()
        self.thread.run(HERE.set, self.process.engine)
        self.thread.run(CHOSEN.set, self)
        return self.process

    def directory(self, path: object) -> Directory:
        """Return what the disk has in a directory."""
        if str(path) not in self.directories:
            self._disks += 1
            self.directories[str(path)] = Directory(f"{self.name}.{self._disks:012x}")
        return self.directories[str(path)]

    def kill(self) -> None:
        """End the process at once, with its members; what was not synced may be lost."""
        self.process.is_dead = True
        self.process.close()
        for writer in self.writers:
            writer.cut()
        self.writers.clear()
        for member in self.members:
            if member in self.world.network.machines:
                self.world.network.crash(member)
        self.members.clear()

    def lose_disk(self) -> None:
        """Replace the disk by an empty one."""
        self.directories.clear()

    def pause(self) -> None:
        """Stop the process, as a machine that sleeps."""
        self.process.is_paused = True
        for member in self.members:
            self.world.network.pause(member)

    def resume(self) -> None:
        """Let the process go on."""
        self.process.is_paused = False
        for member in self.members:
            self.world.network.resume(member)
        for part in (self.process.engine, self.process.application):
            self.world.loop.wake(part)

    # --- the engine: see `shoal.engine.backend`

    @property
    def is_here(self) -> bool:
        """Whether the running code is on Shoal's own thread."""
        here = HERE.get()
        return here is None or here is here.process.engine

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        """Run a coroutine on Shoal's own thread."""
        if self.is_here:
            return await work
        try:
            await self._pass(BEFORE)
        except BaseException:
            work.close()
            raise
        token = HERE.set(self.process.engine)
        try:
            task = asyncio.get_running_loop().create_task(work)
        finally:
            HERE.reset(token)
        result = await task
        await self._pass(AFTER)
        return result

    async def _pass(self, where: str) -> None:
        """Pass a place where something may wait for the next program."""
        ambushes = self.world.ambushes
        if where in ambushes and not self.process.is_test:
            ambushes.pop(where)(self, where)
            await asyncio.sleep(0)  # what happened shows here, before the program goes on

    def wait(self, work: Coroutine[Any, Any, _T], *, until: float | None = None) -> _T:
        """Run a coroutine on Shoal's own thread, and have a blocking program wait for it."""
        strand = current_strand()
        if strand is None:
            work.close()
            refuse("a blocking call in an async function")
        asked = work if until is None else _limited(work, until)
        with closing(work), closing(asked):  # a killed process begins nothing
            return cast("_T", strand.wait(self.run(asked)))

    def ask(self, question: Callable[[], _T]) -> _T:
        """Call a function on Shoal's own thread."""
        if (strand := current_strand()) is not None:
            return cast("_T", strand.wait(self._answer(question)))
        token = HERE.set(self.process.engine)
        try:
            return question()
        finally:
            HERE.reset(token)

    look = ask

    async def _answer(self, question: Callable[[], _T]) -> _T:
        return self.ask(question)

    def core(self, kind: type[_T]) -> type[_T]:
        """Return the simulated twin of a member's or a node's core."""
        return cast("type[_T]", self.world.cores[cast("type[MemberCore]", kind)])


async def _limited(work: Coroutine[Any, Any, _T], until: float) -> _T:
    async with asyncio.timeout_at(until):
        return await work


def current() -> Host:
    """Return the host whose code runs."""
    host = CHOSEN.get()
    assert isinstance(host, Host)
    return host
