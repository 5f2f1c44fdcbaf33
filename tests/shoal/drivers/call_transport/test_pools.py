"""`CallTransport` on the connection pools of aiohttp and httpx, between regions in virtual time."""

import asyncio
import re
import time
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from functools import partial
from statistics import median

import aiohttp
import httpx
import pytest

from raft.statemachine import MemoryStorage
from shoal.drivers import CallTransport, RaftDriver, RequestError
from tests.support.call_transports import running
from tests.support.raft_drivers import NAMES, Total, virtual

pytestmark = pytest.mark.slow

ROUND_TRIP = 0.1


@asynccontextmanager
async def over_aiohttp(urls):
    async def call(name, body):
        async with session.post(urls[name], data=body) as response:
            response.raise_for_status()

    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0)) as session:
        yield call


@asynccontextmanager
async def over_httpx(urls):
    async def call(name, body):
        (await client.post(urls[name], content=body)).raise_for_status()

    advised = re.search(r"limits=(httpx.Limits\(.*\))", CallTransport.__doc__)[1]
    limits = eval(advised)
    async with httpx.AsyncClient(limits=limits, trust_env=False, verify=False) as client:
        yield call


class Network(AsyncExitStack):
    """HTTP endpoints behind a NAT, which passes only the connections in `known`."""

    def __init__(self):
        super().__init__()
        self.urls, self.known, self.opened = {}, set(), 0

    async def listen(self, name, receive):
        port = 8000 + len(self.urls)
        self.callback((await asyncio.start_server(partial(self.serve, receive), port=port)).close)
        self.urls[name] = f"http://127.0.0.1:{port}/raft"

    async def serve(self, receive, reader, writer):
        self.opened += 1
        self.known.add(writer)
        await asyncio.sleep(2 * ROUND_TRIP)  # the handshakes of TCP and TLS
        with closing(writer), suppress(EOFError, OSError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                body = await reader.readexactly(int(re.search(rb"Length: (\d+)", head)[1]))
                if writer in self.known:
                    await asyncio.sleep(ROUND_TRIP / 2)
                    receive(body)
                    await asyncio.sleep(ROUND_TRIP / 2)
                    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.mark.parametrize("client", [over_aiohttp, over_httpx])
@virtual
async def test_a_busy_sender_keeps_its_connections(cluster, client):
    def receive(body):
        before = len(received)
        transport.receive(body)
        delays.extend(time.monotonic() - float(message[3:]) for message in received[before:])

    async def stream(seconds):
        for _ in range(round(seconds / 0.008)):
            for name in network.urls:
                transport.send(name, b"abc%f" % time.monotonic())
            await asyncio.sleep(0.008)

    delays = []
    async with Network() as network, client(network.urls) as call:
        for name in "bc":
            await network.listen(name, receive)
        async with running(call) as (transport, received):
            await stream(2.5)
            opened = network.opened
            delays.clear()
            await stream(0.5)

    assert 20 < opened <= network.opened <= opened + 2
    assert median(delays) < 0.7 * ROUND_TRIP


@pytest.mark.parametrize("client", [over_aiohttp, over_httpx])
@virtual
async def test_servers_write_soon_after_a_nat_has_forgotten_their_connections(cluster, client):
    async def write(server):
        while True:
            with suppress(RequestError, TimeoutError):
                return await asyncio.wait_for(server.submit(b"1"), 1)
            await asyncio.sleep(0.05)

    async with Network() as network:
        servers = {}
        for name in NAMES:
            transport = CallTransport(await network.enter_async_context(client(network.urls)))
            await network.listen(name, transport.receive)
            server = RaftDriver(Total(), name, MemoryStorage(), send=transport.send, initial=NAMES)
            await network.enter_async_context(transport.run(server))
            servers[name] = await network.enter_async_context(server)
        await asyncio.gather(*(each.ready() for each in servers.values()))
        writes = []
        for _ in range(250):
            writes.append(asyncio.create_task(write(servers[server.leader])))
            await asyncio.sleep(0.008)
        await asyncio.gather(*writes)
        assert len(network.known) > 40

        network.known.clear()
        start = time.monotonic()
        await asyncio.gather(*map(write, servers.values()))

        assert time.monotonic() - start < 6
