"""`RaftDriver`s on `CallTransport`s, over a model of a network in virtual time."""

import asyncio
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from random import Random
from zlib import crc32

from shoal.drivers import CallTransport, RaftDriver
from tests.support.raft_drivers import NAMES, Disk, alone


class Blob:
    """Concatenates the commands, and returns the checksum of each."""

    def __init__(self):
        self.data = bytearray()

    def apply(self, index, command):
        self.data += command
        return checksum(command)

    def snapshot(self):
        return bytes(self.data)

    def restore(self, data):
        self.data = bytearray(data)


def checksum(data):
    return b"%d" % crc32(data)


def noise(size):
    return Random(size).randbytes(size)


async def refuse():
    raise ConnectionRefusedError("nobody listens")


async def ignore():
    """Lose a body without an exception, as a `call` that ignores an HTTP status does."""


async def cancel():
    raise asyncio.CancelledError


@asynccontextmanager
async def running(call, **options):
    """Yield a transport, and the messages that it passes to a server that never starts."""
    transport = CallTransport(call)
    server = alone(**options)
    received = []
    server.receive = received.append
    async with transport.run(server):
        yield transport, received


class Network(AsyncExitStack):
    """Each server has one uplink of `rate` bytes per second.

    A call ends in `fault()` if it exceeds `limit`, its peer is `down`, or by the chance `loss`.
    The servers in `bare` send each message as it is.
    """

    def __init__(self, *, rate=12.5e6, delay=0.01, limit=1 << 20, loss=0, fault=refuse, bare=""):
        super().__init__()
        self.rate = rate
        self.delay = delay
        self.limit = limit
        self.loss = loss
        self.fault = fault
        self.bare = bare
        self.down = set()
        self.servers, self.transports, self.disks = {}, {}, {}
        self.sent, self.busy_until = Counter(), Counter()
        self.rng = Random(1)

    async def call(self, source, to, body):
        if len(body) > self.limit or to in self.down or self.rng.random() < self.loss:
            await self.fault()
        else:
            await asyncio.sleep(self.transmit(source, to, body) + self.delay)

    def send_bare(self, source, to, message):
        if len(message) <= self.limit and to not in self.down:
            self.transmit(source, to, message)

    def transmit(self, source, to, body):
        now = time.monotonic()
        self.sent[source] += len(body)
        self.busy_until[source] = max(self.busy_until[source], now) + len(body) / self.rate
        seconds = self.busy_until[source] - now + self.delay
        asyncio.get_running_loop().call_later(seconds, self.transports[to].receive, body)
        return seconds

    def create(self, name, size_max=None, **options):
        limits = {"size_max": size_max} if size_max else {}
        transport = self.transports[name] = CallTransport(partial(self.call, name), **limits)
        send = partial(self.send_bare, name) if name in self.bare else transport.send
        disk = self.disks[name] = Disk()
        server = self.servers[name] = RaftDriver(Blob(), name, disk, send=send, **options)
        return transport, server

    async def start(self, name, **options):
        transport, server = self.create(name, **options)
        await self.enter_async_context(transport.run(server))
        return await self.enter_async_context(server)

    async def form(self, **options):
        """Start three servers, and return them, the leader first."""
        servers = [await self.start(name, initial=NAMES, **options) for name in NAMES]
        for server in servers:
            await asyncio.wait_for(server.ready(), 60)
        return sorted(servers, key=lambda server: server.name != server.leader)

    async def problems_during(self, awaitable):
        """Return the problems that any server reports meanwhile, apart from overload."""
        task = asyncio.ensure_future(awaitable)
        found = set()
        while not task.done():
            await asyncio.wait([task], timeout=1)
            found.update(*(server.status().problems for server in self.servers.values()))
        await task
        return found - {"this server is overloaded"}
