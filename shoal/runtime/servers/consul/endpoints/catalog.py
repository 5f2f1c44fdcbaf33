"""`/v1/catalog/`: the nodes and services of the whole datacenter."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from shoal.runtime.servers.consul.endpoints.common import filtered, near, node_meta
from shoal.runtime.servers.consul.rules.definitions import Invalid, check_meta
from shoal.runtime.servers.consul.rules.records import (
    DEREGISTRATION,
    INSTANCE_FIELDS,
    NODE_FIELDS,
    REGISTRATION,
    SERVICE_FIELDS,
)
from shoal.runtime.servers.consul.state import catalog
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@route("PUT", "/v1/catalog/register")
async def register(agent: Agent, request: Request) -> Response:
    """Register a node, a service and checks."""
    body = request.decode(REGISTRATION)
    _check_meta(body)
    request = request.at(body.pop("Datacenter", ""))
    home = request.datacenter or agent.settings.datacenter
    return json_of(await agent.write(request, catalog.register, body, home))


def _check_meta(body: dict[str, Any]) -> None:
    """Reject a service with invalid `Meta`."""
    service = body.get("Service", {})
    id_ = service.get("ID") or service.get("Service", "")
    what = f"Service Meta for node {body.get('Node', '')} and serviceID {id_}"
    try:
        check_meta(service.get("Meta", {}), what, may_be_consuls=False)
    except Invalid as error:
        refuse(500, f"failed inserting service: {error}")


@route("PUT", "/v1/catalog/deregister")
async def deregister(agent: Agent, request: Request) -> Response:
    """Deregister a service, a check, or a node with all its services and checks."""
    body = request.decode(DEREGISTRATION)
    request = request.at(body.get("Datacenter", ""))
    names = [body.get(name, "") for name in ("Node", "ServiceID", "CheckID")]
    return json_of(await agent.write(request, catalog.deregister, *names))


@route("GET", "/v1/catalog/datacenters", is_public=True)
async def datacenters(agent: Agent, _: Request) -> Response:
    """List the local datacenter and all reachable remote datacenters, nearest first."""
    return json_of(await agent.datacenters.names())


@route("GET", "/v1/catalog/nodes")
async def nodes(agent: Agent, request: Request) -> Response:
    """List the catalog nodes that the request's ACL token may read."""
    render, origin = partial(filtered, request, NODE_FIELDS), near(agent, request)
    reply = await agent.read_json(request, render, catalog.nodes, node_meta(request), origin)
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/catalog/services")
async def services(agent: Agent, request: Request) -> Response:
    """List the names and tags of the services that the request's ACL token may read."""
    reply = await agent.read_json(request, None, catalog.services, node_meta(request))
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/catalog/service/")
async def service(agent: Agent, request: Request) -> Response:
    """List the instances of a service."""
    name = request.named("Missing service name")
    tags, meta = request.all("tag"), node_meta(request)
    render, origin = partial(filtered, request, INSTANCE_FIELDS), near(agent, request)
    reply = await agent.read_json(request, render, catalog.service, name, tags, meta, origin)
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/catalog/connect/")
async def connect(agent: Agent, request: Request) -> Response:
    """Return an empty list, because Shoal has no service mesh proxies."""
    request.named("Missing service name")
    reply = await agent.read(request, catalog.service, "", [], {}, "")
    return json_of([], headers=reply.all_headers)


@route("GET", "/v1/catalog/node/")
async def node(agent: Agent, request: Request) -> Response:
    """Return a node and its services, which are keyed by service ID."""

    def render(value: Any) -> Any:
        if value is None:
            return None
        services = filtered(request, SERVICE_FIELDS, value[1])
        return {"Node": value[0], "Services": {service["ID"]: service for service in services}}

    reply = await agent.read_json(request, render, catalog.node, request.named("Missing node name"))
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/catalog/node-services/")
async def node_services(agent: Agent, request: Request) -> Response:
    """Return a node, and a list of the node's services."""

    def render(value: Any) -> Any:
        record, found = value or (None, None)
        services = None if found is None else filtered(request, SERVICE_FIELDS, found)
        return {"Node": record, "Services": services}

    reply = await agent.read_json(request, render, catalog.node, request.named("Missing node name"))
    return json_of(reply.value, headers=reply.all_headers)
