"""Responses for Consul features that Shoal lacks, such as the service mesh and gateways."""

from __future__ import annotations

from typing import TYPE_CHECKING

from shoal.runtime.servers.consul.endpoints.acl import with_acl
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import catalog
from shoal.runtime.servers.consul.web.reply import REFUSED
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


async def nothing(agent: Agent, request: Request) -> Response:
    """Respond with an empty list, for a Consul feature that Shoal does not implement.

    The response has the index headers that a blocking query needs.
    """
    reply = await agent.read(request, catalog.nothing)
    return json_of([], headers=reply.headers)


async def nothing_healthy(agent: Agent, request: Request) -> Response:
    """Respond to a gateway endpoint with an empty list, because Shoal has no gateways.

    The response has the index and consistency headers of a catalog read.
    """
    reply = await agent.read(request, catalog.nothing)
    return json_of([], headers=reply.all_headers)


async def unknown(agent: Agent, request: Request) -> Response:  # noqa: ARG001
    """Respond with 404 to a write for a feature that Shoal lacks.

    An error response prevents the client from assuming that the write succeeded.
    """
    return empty(404)


route("PUT", "/v1/config")(unknown)
route("GET", "/v1/health/ingress/")(nothing_healthy)
route("GET", "/v1/catalog/gateway-services/")(nothing_healthy)


@route("GET", "/v1/config/")
async def configuration(agent: Agent, request: Request) -> Response:
    """Serve a read of Consul's config entries, which Shoal does not implement.

    A request for a list gets an empty list. A request for a single entry gets status 404.
    """
    kind, slash, name = request.rest.partition("/")
    if slash:
        raise ConsulError(404, f'Config entry not found for "{kind}" / "{name}"')
    return await nothing(agent, request)


@route("GET", "/v1/connect/")
async def connect(agent: Agent, request: Request) -> Response:  # noqa: ARG001
    """Reject the request, because Shoal does not implement the service mesh (Consul Connect)."""
    raise ConsulError(500, "Connect must be enabled in order to use this endpoint", REFUSED)


@route("GET", "/debug/pprof/")
@with_acl
async def profile(agent: Agent, request: Request) -> Response:  # noqa: ARG001
    """Respond with status 404, because Shoal has no pprof profiles.

    If ACLs are disabled, the decorator `with_acl` responds with status 401 instead.
    """
    return empty(404)
