"""`/v1/query`: prepared queries, which are stored once and executed by name or ID."""

from __future__ import annotations

import logging
import re
from typing import TYPE_CHECKING, Any, Final
from uuid import uuid4

from shoal.runtime.servers.consul.endpoints.common import near
from shoal.runtime.servers.consul.rules.records import PAIRS
from shoal.runtime.servers.consul.rules.shapes import FLAG, TEXT, Shape, any_value, number, texts
from shoal.runtime.servers.consul.state import queries
from shoal.runtime.servers.consul.web.reply import Reply
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

LOGGER = logging.getLogger("shoal.consul")

_FAILOVER: Final = Shape("QueryDatacenterOptions", {"NearestN": number, "Datacenters": texts})
_SERVICE: Final = Shape(
    "ServiceQuery",
    {
        "Service": TEXT,
        "Failover": _FAILOVER,
        "OnlyPassing": FLAG,
        "IgnoreCheckIDs": texts,
        "Near": TEXT,
        "Tags": texts,
        "NodeMeta": PAIRS,
        "ServiceMeta": PAIRS,
        "Connect": FLAG,
    },
)
_TEMPLATE: Final = Shape(
    "QueryTemplateOptions", {"Type": TEXT, "Regexp": TEXT, "RemoveEmptyTags": FLAG}
)
_QUERY: Final = Shape(
    "structs.PreparedQuery",
    {
        "ID": TEXT,
        "Name": TEXT,
        "Session": TEXT,
        "Token": TEXT,
        "Template": _TEMPLATE,
        "Service": _SERVICE,
        "DNS": Shape("QueryDNSOptions", {"TTL": TEXT}),
        "CreateIndex": any_value,
        "ModifyIndex": any_value,
    },
)


def _read(request: Request) -> dict[str, Any]:
    """Return the prepared query in the request body, with defaults for the missing fields."""
    body = request.decode(_QUERY)
    template, service = body.get("Template", {}), body.get("Service", {})
    failover = service.get("Failover", {})
    if service.get("Connect"):
        LOGGER.warning("Service.Connect of a prepared query has no effect in Shoal")
    return {
        "ID": body.get("ID", ""),
        "Name": body.get("Name", ""),
        "Session": body.get("Session", ""),
        "Token": body.get("Token", ""),
        "Template": {
            "Type": template.get("Type", ""),
            "Regexp": template.get("Regexp", ""),
            "RemoveEmptyTags": template.get("RemoveEmptyTags", False),
        },
        "Service": {
            "Service": service.get("Service", ""),
            "Failover": {
                "NearestN": failover.get("NearestN", 0),
                "Datacenters": failover.get("Datacenters"),
            },
            "OnlyPassing": service.get("OnlyPassing", False),
            "IgnoreCheckIDs": service.get("IgnoreCheckIDs"),
            "Near": service.get("Near", ""),
            "Tags": service.get("Tags"),
            "NodeMeta": service.get("NodeMeta"),
            "ServiceMeta": service.get("ServiceMeta"),
            "Connect": service.get("Connect", False),
        },
        "DNS": {"TTL": body.get("DNS", {}).get("TTL", "")},
    }


@route("GET", "/v1/query")
async def every(agent: Agent, request: Request) -> Response:
    """List the prepared queries that the request may read."""
    reply = await agent.read(request, queries.queries)
    return json_of(reply.value, headers=reply.all_headers)


@route("POST", "/v1/query")
async def create(agent: Agent, request: Request) -> Response:
    """Create a prepared query."""
    query = _read(request)
    if query["ID"]:
        refuse(500, "ID must be empty when creating a new prepared query")
    query["ID"] = str(uuid4())
    return json_of({"ID": await agent.write(request, queries.create, query)})


@route("GET", "/v1/query/")
async def get(agent: Agent, request: Request) -> Response:
    """Return a one-item list with the prepared query whose ID is in the URL path."""
    reply = await agent.read(request, queries.query, request.rest)
    return json_of(_found(reply), headers=reply.all_headers)


@route("GET", "/v1/query/*/explain")
async def explain(agent: Agent, request: Request) -> Response:
    """Return the prepared query that matches the name in the URL path.

    If the query is a template, the result has the template's variables filled in.
    """
    reply = await agent.read(request, queries.explain, request.rest)
    return json_of({"Query": _found(reply)} | _meta(reply), headers=reply.all_headers)


def _found(reply: Reply) -> Any:
    if reply.value is None:
        refuse(404, "Query not found")
    return reply.value


def _meta(reply: Reply) -> dict[str, Any]:
    return {
        "Index": 0,
        "LastContact": reply.last_contact,
        "KnownLeader": reply.knows_leader,
        "ConsistencyLevel": reply.consistency,
        "NotModified": False,
        "Backend": 0,
    }


@route("GET", "/v1/query/*/execute")
async def execute(agent: Agent, request: Request) -> Response:
    """Execute a prepared query; if no instance matches, try the query's failover datacenters."""
    limit = request.get("limit")
    if limit and not re.fullmatch(r"[-+]?[0-9]+", limit):
        refuse(500, f'Bad limit: strconv.Atoi: parsing "{limit}": invalid syntax')
    here, origin = agent.settings.node_name, near(agent, request)
    seed = agent.rng.getrandbits(32)
    reply = await agent.read(request, queries.execute, request.rest, here, origin, seed)
    query, nodes = _found(reply)
    datacenter, failovers = request.datacenter or agent.settings.datacenter, 0
    if not nodes:
        token = agent.token(request)
        datacenter, failovers, nodes = await agent.datacenters.fail_over(token, query, datacenter)
    result = {
        "Service": query["Service"]["Service"],
        "Nodes": nodes[: int(limit)] if int(limit or 0) > 0 else nodes,
        "DNS": query["DNS"],
        "Datacenter": datacenter,
        "Failovers": failovers,
    }
    return json_of(result | _meta(reply), headers=reply.all_headers)


@route("PUT", "/v1/query/")
async def update(agent: Agent, request: Request) -> Response:
    """Replace a prepared query."""
    query = _read(request) | {"ID": request.rest}
    await agent.write(request, queries.update, query)
    return empty()


@route("DELETE", "/v1/query/")
async def delete(agent: Agent, request: Request) -> Response:
    """Delete a prepared query."""
    await agent.write(request, queries.delete, request.rest)
    return empty()
