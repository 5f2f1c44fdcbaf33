"""`RaftDriver`s on `TcpTransport`s, proxies that model their links, and peers that send bytes."""

import asyncio
import time
from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

from memberlist import Keyring
from raft.statemachine import Settings
from shoal.drivers import RaftDriver, TcpTransport
from shoal.drivers.tcp_transport.frames import Greeting
from tests.support.call_transports import Blob
from tests.support.raft_drivers import NAMES, Disk

HOST = "127.0.0.1"
A, B, C = ((HOST, port) for port in (7001, 7002, 7003))
KEY, OTHER_KEY = b"k" * 32, b"o" * 32
PLAINTEXT = {"plaintext": True}


def keyed(*keys):
    return {"keyring": Keyring(keys or [KEY])}


async def until(condition, seconds=30):
    """Wait for a condition, and return how long that took."""
    start = time.monotonic()
    while not condition():
        assert time.monotonic() < start + seconds
        await asyncio.sleep(0.01)
    return time.monotonic() - start


def warnings(caplog, name):
    """Return the warnings of one server, without its name."""
    texts = (each.getMessage() for each in caplog.records if each.levelname == "WARNING")
    return [text.removeprefix(f"{name}: ") for text in texts if text.startswith(f"{name}: ")]


@asynccontextmanager
async def running(name, addresses=None, config=None, **options):
    """Yield a transport, whose `received` lists the messages for a server that never starts."""
    addresses = {"a": A, "b": B} if addresses is None else addresses
    if not options.keys() & {"keyring", "tls"}:
        options |= PLAINTEXT
    transport = TcpTransport(addresses, **options)
    settings = {"config": config} if config else {}
    server = RaftDriver(Blob(), name, Disk(), send=transport.send, initial=[name], **settings)
    transport.received = []
    transport.server, server.receive = server, transport.received.append
    async with transport.run(server):
        yield transport


async def deliver(sender, receiver, message=b"hello", to="b"):
    """Send like Raft's heartbeats until the message arrives, and return how long that took."""
    start = time.monotonic()
    while message not in receiver.received:
        assert time.monotonic() < start + 30
        sender.send(to, message)
        await asyncio.sleep(0.1)
    return time.monotonic() - start


async def attempt(sender, seconds=3):
    for _ in range(int(10 * seconds)):
        sender.send("b", b"hello")
        await asyncio.sleep(0.1)


class Raw(asyncio.Protocol):
    """A connection on which the test writes bytes."""

    def __init__(self):
        self.data, self.is_closed = b"", False

    def connection_made(self, transport):
        self.stream = transport

    def data_received(self, data):
        self.data += data

    def connection_lost(self, exc):
        self.is_closed = True


async def connect(data=b"", *, name=None, address=B):
    """Open a connection to "b", and greet it if `name` is given."""
    stream, raw = await asyncio.get_running_loop().create_connection(Raw, *address)
    stream.write((Greeting(name, "b").encode() if name else b"") + data)
    return raw


@asynccontextmanager
async def impostor(response):
    """Listen at the address of "b", and send `response` on each connection."""

    class Responder(Raw):
        def connection_made(self, transport):
            super().connection_made(transport)
            connections.append(self)
            transport.write(response)

    connections = []
    with closing(await asyncio.get_running_loop().create_server(Responder, *B)):
        yield connections
        for each in connections:
            each.stream.abort()


class Proxies(AsyncExitStack):
    """Relays with unlimited buffers. Each source has one uplink of `rate` bytes per second.

    Attributes:
        frozen: The names whose data is held back, in both directions.
    """

    def __init__(self, rate=1e10, delay=0.001):
        super().__init__()
        self.rate, self.delay = rate, delay
        self.frozen = set()
        self._busy_until, self._tasks, self._born, self._dead_before = Counter(), set(), 0, 0
        self.callback(lambda: [task.cancel() for task in self._tasks])

    def forget_connections(self):
        """Keep the present connections open, but relay nothing more on them."""
        self._dead_before = self._born

    async def relay(self, source, to, address):
        """Return the address at which `source` reaches `to`."""

        async def serve(reader, writer):
            self._tasks.add(asyncio.current_task())
            number, self._born = self._born, self._born + 1
            with closing(writer), suppress(OSError, asyncio.CancelledError):
                far_reader, far_writer = await asyncio.open_connection(*address)
                with closing(far_writer):
                    await asyncio.gather(
                        self._copy(reader, far_writer, source, to, number),
                        self._copy(far_reader, writer, to, source, number),
                    )

        server = await asyncio.start_server(serve, HOST, 0)
        self.callback(server.close)
        return server.sockets[0].getsockname()

    async def _copy(self, reader, writer, source, to, number):
        async def write():
            while True:
                due, data = await queue.get()
                await asyncio.sleep(due - time.monotonic())
                await until(lambda: not self.frozen & {source, to}, 1000)
                if number >= self._dead_before:
                    if not data or writer.is_closing():
                        return writer.close()
                    writer.write(data)

        queue, data = asyncio.Queue(), True
        self._tasks.add(writing := asyncio.create_task(write()))
        while data:
            try:
                data = await reader.read(max(int(self.rate / 100), 1000))
            except OSError:
                data = b""
            start = max(self._busy_until[source], time.monotonic())
            self._busy_until[source] = start + len(data) / self.rate
            queue.put_nowait((self._busy_until[source] + self.delay, data))
        await writing


class Cluster(Proxies):
    """Servers that each run in a task. With a `rate` or `delay`, proxies connect them."""

    def __init__(self, security=keyed, **link):
        super().__init__(**link)
        self.security, self.has_proxies = security, bool(link)
        self.addresses = dict(zip(NAMES, (A, B, C), strict=True))
        self.servers, self.transports, self.disks, self._runs = {}, {}, {}, {}

    def driver(self, name, send, **options):
        options = {"initial": NAMES, "settings": Settings(request_timeout=60)} | options
        return RaftDriver(Blob(), name, self.disks.setdefault(name, Disk()), send=send, **options)

    async def start(self, name, **options):
        async def run():
            async with transport.run(server), server:
                started.set()
                await stop.wait()

        addresses = self.addresses
        if self.has_proxies:
            addresses = {to: await self.relay(name, to, at) for to, at in addresses.items()}
            addresses[name] = self.addresses[name]
        transport = self.transports[name] = TcpTransport(addresses, **self.security())
        server = self.servers[name] = self.driver(name, transport.send, **options)
        started, stop = asyncio.Event(), asyncio.Event()
        task = asyncio.create_task(run())
        self._runs[name] = stop, task
        self.push_async_callback(self.stop, name)
        await until(lambda: started.is_set() or (task.done() and task.result()))
        return server

    async def stop(self, name):
        if name in self._runs:
            stop, task = self._runs.pop(name)
            stop.set()
            await task

    async def form(self, **options):
        """Start three servers, and return them, the leader first."""
        servers = [await self.start(name, **options) for name in NAMES]
        for server in servers:
            await asyncio.wait_for(server.ready(), 60)
        return sorted(servers, key=lambda server: server.name != server.leader)
