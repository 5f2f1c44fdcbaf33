"""Relays remote clients' requests to the leader, so that a client needs only one address."""

from collections.abc import Mapping
from typing import Any

import aiohttp
from aiohttp import web

from shoal.drivers import RaftDriver

TIMEOUT = aiohttp.ClientTimeout(total=15)  # above the leader's `request_timeout`


def relay_routes(
    server: RaftDriver[Any], http: aiohttp.ClientSession, urls: Mapping[str, str]
) -> web.RouteTableDef:
    """Return the route for `client.py`. `urls` maps the servers' names to their own URLs."""
    routes = web.RouteTableDef()

    @routes.post("/execute")
    async def execute(request: web.Request) -> web.Response:
        data = await request.read()
        leader = server.leader or server.name
        if "relayed" in request.query or leader == server.name or leader not in urls:
            return web.Response(body=await server.execute(data))
        url = f"{urls[leader]}/execute?relayed=1"
        try:
            async with http.post(url, data=data, timeout=TIMEOUT) as response:
                return web.Response(status=response.status, body=await response.read())
        except (aiohttp.ClientError, OSError) as error:
            # The leader may have the command. A retry, or `server.execute`, could deny that.
            raise web.HTTPBadGateway(
                text=f"cannot relay to {leader}: {type(error).__name__}"
            ) from None

    return routes
