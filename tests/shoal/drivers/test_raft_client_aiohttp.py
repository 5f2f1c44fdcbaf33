"""`RaftClient` and the guide's lock handler behind plain aiohttp routes, in virtual time."""

import asyncio
from contextlib import AsyncExitStack
from itertools import cycle

import aiohttp
import pytest
from aiohttp import web

import kvstore as kv
from raft.statemachine import Settings
from shoal import DriverCoordinator
from shoal.drivers import RaftClient
from tests.support.guide_service import GUIDE, block
from tests.support.raft_drivers import NAMES, Servers, Total, alone, value, virtual

pytestmark = pytest.mark.slow
PORTS = {"a": 8001, "b": 8002, "c": 8003}
URLS = {name: f"http://127.0.0.1:{port}" for name, port in PORTS.items()}


def executing(server):
    async def execute(request):
        return web.Response(body=await server.execute(await request.read()))

    application = web.Application()
    application.router.add_post("/execute", execute)
    return application


def appending(store):
    exec(block(GUIDE, "slots.locked()"), names := {"__name__": "guide"})
    application = web.Application()
    application[names["STORE"]] = store
    application.router.add_post("/append/{key}", names["append"])
    return application


class Fronts(AsyncExitStack):
    async def __aenter__(self):
        session = aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0))
        self.http = await self.enter_async_context(session)
        self.sites = {}
        self.calls = 0
        return self

    async def serve(self, name, application):
        site = web.AppRunner(application, shutdown_timeout=0.001, handler_cancellation=True)
        await site.setup()
        await web.TCPSite(site, "127.0.0.1", PORTS[name]).start()
        self.sites[name] = site
        self.push_async_callback(self.kill, name)

    async def serve_all(self, servers):
        for name, server in servers.items():
            await self.serve(name, executing(server))

    async def kill(self, name):
        if name in self.sites:
            await self.sites.pop(name).cleanup()

    async def post(self, name, path, data):
        async with self.http.post(f"{URLS[name]}/{path}", data=data) as response:
            return response.status, await response.read()

    def client(self, backends, **options):
        """Return a client behind a balancer that takes turns, and checks no backend's health."""
        turns = cycle(backends)

        async def call(_, data):
            self.calls += 1
            return (await self.post(next(turns), "execute", data))[1]

        return RaftClient(["balancer"], call, **options)


@pytest.mark.parametrize("is_sticky", [True, False])
@virtual
async def test_each_command_is_applied_once_although_the_leader_is_killed(cluster, is_sticky):
    async def increment():
        return [int(await client.submit(b"1")) for _ in range(10)]

    async with Servers() as servers, Fronts() as fronts:
        leader, follower, _ = await servers.form()
        await fronts.serve_all(servers.drivers)
        async with fronts.client([follower] if is_sticky else NAMES) as client:
            work = asyncio.gather(*(increment() for _ in range(5)))
            while await servers[leader].read(value, stale=True) < 15:  # noqa: ASYNC110
                await asyncio.sleep(0.001)
            servers.cut.add(leader)
            await fronts.kill(leader)
            assert not work.done()

            assert sorted(each for results in await work for each in results) == [*range(1, 51)]
        assert await servers[follower].read(value) == 50


@pytest.mark.parametrize("is_sticky", [True, False])
@virtual
async def test_a_busy_server_slows_the_client(cluster, is_sticky):
    class Slow(Total):
        delay = 0.1

    async with Servers(Slow, settings=Settings(request_timeout=2)) as servers, Fronts() as fronts:
        _, follower, _ = await servers.form()
        await fronts.serve_all(servers.drivers)
        async with fronts.client([follower] if is_sticky else NAMES, request_timeout=60) as client:
            tasks = []
            for _ in range(100):
                tasks.append(asyncio.create_task(client.submit(b"1")))
                await asyncio.sleep(0.025)

            assert sorted(map(int, await asyncio.gather(*tasks))) == [*range(1, 101)]
        assert servers[follower].status().refusals or not is_sticky
        assert 110 < fronts.calls < 210  # about 170, or 250 with a window that does not shrink


@virtual
async def test_a_fifth_concurrent_lock_request_is_refused(cluster):
    server = alone(kv.Replica())
    async with server, DriverCoordinator(server) as store, Fronts() as fronts:
        await fronts.serve("a", appending(store))
        async with store.lock("locks/k"):
            waiting = [asyncio.create_task(fronts.post("a", "append/k", b"x")) for _ in range(4)]
            await asyncio.sleep(1)
            assert (await fronts.post("a", "append/other", b"refused"))[0] == 503
            waiting.pop().cancel()
            await asyncio.sleep(1)
            assert (await fronts.post("a", "append/other", b"y"))[0] == 200
        await asyncio.gather(*waiting)

        assert [(await store.get(key)).value for key in ("k", "other")] == [b"xxx", b"y"]
