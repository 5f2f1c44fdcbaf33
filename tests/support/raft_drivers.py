"""`RaftDriver`s on a transport in memory, in virtual time."""

import asyncio
import time
from contextlib import AsyncExitStack
from functools import wraps

import pytest

import kvstore as kv
import shoal.testing
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver, RequestError

NAMES = ("a", "b", "c")


async def idle():
    await asyncio.Event().wait()


def virtual(test):
    """Run a test on the simulator's own host, which has no faults."""

    @wraps(test)
    async def run(cluster, *arguments, **named):
        await cluster.run(idle, virtual_minutes=0.01)
        await test(cluster, *arguments, **named)

    return shoal.testing.faults(servers=1, seeds=1)(run)


class Total:
    value = 0
    delay = 0
    is_broken = False

    def apply(self, index, command):
        if self.is_broken:
            raise ZeroDivisionError("a bug")
        time.sleep(self.delay)
        self.value += int(command)
        return self.snapshot()

    def query(self, query):
        return self.value // int(query)

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        time.sleep(self.delay)
        self.value = int(data)


class Versioned(Total):
    supported_versions = (1, 2)

    def apply(self, index, command, version):
        return super().apply(index, command)


class Disk(MemoryStorage):
    delay = 0
    error = None
    is_closed = False

    def write(self, persists):
        time.sleep(self.delay)
        if self.error:
            raise self.error
        return super().write(persists)

    def save_discovery(self, data):
        time.sleep(self.delay)
        super().save_discovery(data)

    def close(self):
        self.is_closed = True


class Servers(AsyncExitStack):
    """Drivers that each run in a task, as in a process of their own."""

    latency = 0.001

    def __init__(self, make=Total, *, discovered=False, **options):
        super().__init__()
        self.make, self.discovered, self.options = make, discovered, options
        self.drivers, self.applications, self.disks, self.tasks, self.stops = {}, {}, {}, {}, {}
        self.alive, self.left, self.cut, self.events = {}, {}, set(), []

    def __getitem__(self, name):
        return self.drivers[name]

    async def start(self, name, **options):
        def send(to, data):
            if to in self.drivers and not self.cut & {name, to}:
                asyncio.get_running_loop().call_later(self.latency, self.drivers[to].receive, data)

        def announce(text):
            self.alive[name] = text
            self.publish()

        async def run():
            async with driver:
                started.set()
                await stop.wait()

        how = {"expect": 3, "announce": announce} if self.discovered else {"initial": NAMES}
        self.applications[name] = application = self.make()
        self.drivers[name] = driver = RaftDriver(
            application,
            name,
            self.disks.setdefault(name, Disk()),
            send=send,
            on_event=self.events.append,
            **how | self.options | options,
        )
        started, stop = asyncio.Event(), self.stops.setdefault(name, asyncio.Event())
        self.tasks[name] = task = asyncio.create_task(run())
        task.add_done_callback(lambda _: started.set())
        self.push_async_callback(self.stop, name)
        await started.wait()
        if task.done():
            await self.stop(name)  # raises the cause
        return driver

    def publish(self):
        for driver in self.drivers.values():
            driver.discover(self.alive.values(), self.left.values())

    async def stop(self, name):
        if name in self.tasks:
            self.stops.pop(name).set()
            await self.tasks.pop(name)

    async def form(self):
        """Start three servers, and return their names, the leader's first."""
        for name in NAMES:
            await self.start(name)
        for name in NAMES:
            await asyncio.wait_for(self[name].ready(), 60)
        return sorted(NAMES, key=lambda name: name != self["a"].leader)


def value(application):
    return application.value


async def failure(request):
    with pytest.raises(RequestError) as caught:
        await request
    return caught.value.code, caught.value.indeterminate


async def longest_stall(seconds):
    """Return the longest time for which the event loop did not run."""
    end, longest = time.monotonic() + seconds, 0
    while (start := time.monotonic()) < end:
        await asyncio.sleep(0.05)
        longest = max(longest, time.monotonic() - start - 0.05)
    return longest


def alone(application=None, storage=None, **options):
    options = {"send": print, "initial": ["a"]} | options
    return RaftDriver(application or Total(), "a", storage or Disk(), **options)


def put(key):
    return kv.encode_command(kv.Put(key, b""))


async def run(server, body=idle):
    async with server:
        await body()


async def follow(server, kinds, **options):
    async with server.watch(kv.WatchSpec(key="k", **options)) as batches:
        async for batch in batches:
            kinds.append(batch.kind)
