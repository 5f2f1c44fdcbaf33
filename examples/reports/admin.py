"""The operator's commands, as HTTP on a Unix socket in the log's directory."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web

from shoal.drivers import GossipDiscovery, RaftDriver, RequestError


@asynccontextmanager
async def serve_admin(
    server: RaftDriver[Any], gossip: GossipDiscovery, directory: Path
) -> AsyncIterator[None]:
    async def handle(request: web.BaseRequest) -> web.Response:
        try:
            match [request.method, *request.path.split("/")[1:]]:
                case "GET", "status":
                    return web.Response(text=f"{server.status()}\n")
                case "GET", "backup":
                    return web.Response(body=await server.backup(local="local" in request.query))
                case "POST", "retire":
                    gossip.retire()
                case "POST", "remove", name:
                    await server.remove_server(name)
                case "POST", "versions", ("hold" | "release") as action:
                    await server.hold_versions(action == "hold")
                case _:
                    return web.Response(status=404, text="unknown request\n")
        except (RequestError, ValueError) as error:
            return web.Response(status=503, text=f"{error}\n")
        return web.Response(text="ok\n")

    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=1)
    await runner.setup()
    try:
        await web.UnixSite(runner, directory / "admin.sock").start()
        yield
    finally:
        await runner.cleanup()
