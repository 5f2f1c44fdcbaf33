"""`GroupsDriver`s on a transport in memory, in virtual time."""

import asyncio
from contextlib import AsyncExitStack, suppress

from shoal.drivers import GroupsDriver
from tests.support.raft_drivers import Disk, Total, value

ABC = ("a", "b", "c")


class Hosts(AsyncExitStack):
    """Drivers that each run in a task. They start with `groups` on a, b and c, led by a."""

    def __init__(self, code=Total, *, names=ABC, groups=("g",), **options):
        super().__init__()
        self.code, self.names, self.groups, self.options = code, names, groups, options
        self.drivers, self.applications, self.disks, self.tasks, self.stops = {}, {}, {}, {}, {}
        self.cut, self.frames, self.loses = set(), [], lambda to, data: False

    def __getitem__(self, name):
        return self.drivers[name]

    async def __aenter__(self):
        for name in self.names:
            await self.start(name)
        await asyncio.gather(*(self["a"].create(group, ABC) for group in self.groups))
        await self.ready()
        return self

    async def ready(self):
        for name in self.tasks:
            await asyncio.wait_for(self[name].ready(), 60)

    async def start(self, name, code=None):
        def send(to, data):
            self.frames.append(data)
            if not (self.cut & {name, to} or self.loses(to, data)):
                asyncio.get_running_loop().call_later(0.001, self[to].receive, data)

        def make(group):
            self.applications[name, group] = (code or self.code)()
            return self.applications[name, group]

        async def run():
            async with driver:
                started.set()
                await stop.wait()

        disk, started = self.disks.setdefault(name, Disk()), asyncio.Event()
        self.stops[name] = stop = asyncio.Event()
        self.drivers[name] = driver = GroupsDriver(make, name, disk, send=send, **self.options)
        self.tasks[name] = asyncio.create_task(run())
        self.push_async_callback(self.stop, name)
        await started.wait()
        return driver

    async def stop(self, name):
        if task := self.tasks.pop(name, None):
            self.stops[name].set()
            await task

    async def kill(self, name):
        """Stop a host without a further frame or write."""
        self.cut.add(name)
        self.disks[name].error = OSError("killed")
        with suppress(OSError):
            await self.stop(name)
        self.disks[name].error = None
        self.cut.remove(name)

    async def restart(self, name, code=None):
        await self.stop(name)
        await asyncio.wait_for((await self.start(name, code)).ready(), 60)

    async def values(self, group="g", names=ABC):
        return [await self[name].read(group, value) for name in names]

    def problems(self, name):
        return "\n".join(self[name].status().problems)


def alone(code=Total, storage=None, **options):
    return GroupsDriver(lambda _: code(), "a", storage or Disk(), **{"send": print} | options)
