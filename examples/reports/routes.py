"""The routes for remote clients, on HTTPS with a certificate on both sides."""

import os
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from shoal.drivers import RaftDriver, RequestError

FOLDER = Path(os.getenv("CREDENTIALS_DIRECTORY", ""))


@asynccontextmanager
async def serve_clients(server: RaftDriver[Any], host: str, port: int) -> AsyncIterator[None]:
    async def execute(request: web.Request) -> web.Response:
        return web.Response(body=await server.execute(await request.read()))

    async def query(request: web.Request) -> web.Response:
        try:
            return web.Response(body=await server.query(await request.read()))
        except RequestError as error:
            return web.Response(status=503, text=str(error))

    trusted = (FOLDER / "client.crt").resolve(strict=True)  # `ssl` does not name a missing file.
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=trusted)
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.load_cert_chain(FOLDER / "server.crt", FOLDER / "server.key")
    app = web.Application()
    app.add_routes([web.post("/execute", execute), web.post("/query", query)])
    # Without the cancellation, an overloaded server would work for clients that have left.
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=1, handler_cancellation=True)
    await runner.setup()
    try:
        # With the default backlog, a crowd's TLS handshakes can keep everyone from being served.
        await web.TCPSite(runner, host, port, ssl_context=tls, backlog=8).start()
        yield
    finally:
        await runner.cleanup()
