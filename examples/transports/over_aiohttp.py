"""Raft over HTTP POSTs. Add TLS and authentication, because Raft trusts every message."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

from aiohttp import ClientSession, TCPConnector, web

from shoal.drivers import CallTransport


@asynccontextmanager
async def open_transport(own: str, addresses: Mapping[str, str]) -> AsyncIterator[CallTransport]:
    """Serve the endpoint of the server `own`. Each address is `host:port`."""

    async def call(name: str, body: bytes) -> None:
        async with session.post(f"http://{addresses[name]}/raft", data=body) as response:
            response.raise_for_status()

    async def handle(request: web.Request) -> web.Response:
        transport.receive(await request.read())
        return web.Response()

    transport = CallTransport(call)
    app = web.Application()
    app.router.add_post("/raft", handle)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1)
    await runner.setup()
    try:
        host, _, port = addresses[own].rpartition(":")
        await web.TCPSite(runner, host, int(port)).start()
        # Raft needs a client of its own. Without a limit, silent peers cannot exhaust its pool.
        async with ClientSession(connector=TCPConnector(limit=0)) as session:
            yield transport
    finally:
        await runner.cleanup()
