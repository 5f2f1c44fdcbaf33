"""`/v1/status/`: the leader and the voters of Raft."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.runtime.servers.consul.agent.servers import consensus
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@route("GET", "/v1/status/leader", is_public=True)
async def leader(agent: Agent, request: Request) -> Response:
    """Return the leader's address, or "" if the leader or its address is unknown."""
    return json_of((await consensus(agent, request.datacenter)).leader)


@route("GET", "/v1/status/peers", is_public=True)
async def peers(agent: Agent, request: Request) -> Response:
    """List the addresses of the voters; an unknown address is listed as ""."""
    return json_of((await consensus(agent, request.datacenter)).voters)
