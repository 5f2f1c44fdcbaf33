"""`/v1/internal/ui/`: summaries of the catalog for the built-in web UI."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.runtime.servers.consul.state import overview
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@route("GET", "/v1/internal/ui/nodes")
async def nodes(agent: Agent, request: Request) -> Response:
    """List the nodes that the request's ACL token may read, with their services and checks."""
    reply = await agent.read_json(request, None, overview.nodes)
    return json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/internal/ui/node/")
async def node(agent: Agent, request: Request) -> Response:
    """Return a node with its services and checks."""
    reply = await agent.read_json(request, None, overview.node, request.named("Missing node name"))
    if not reply.value:
        return empty(404, headers=reply.headers)
    return json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/internal/ui/services")
async def services(agent: Agent, request: Request) -> Response:
    """List the services that the request's ACL token may read, with their health check statuses."""
    reply = await agent.read_json(request, None, overview.services, agent.settings.datacenter)
    return json_of(reply.value, headers=reply.headers)
