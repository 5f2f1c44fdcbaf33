"""`/v1/coordinate/`: network coordinates, which estimate round-trip times."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from shoal.runtime.servers.consul.rules.records import COORDINATE
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape
from shoal.runtime.servers.consul.state import coordinates
from shoal.runtime.servers.consul.state.tree import Record
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

_UPDATE: Final = Shape(
    "structs.CoordinateUpdateRequest",
    {"Datacenter": TEXT, "Node": TEXT, "Segment": TEXT, "Coord": COORDINATE},
)


@route("GET", "/v1/coordinate/datacenters", is_public=True)
async def datacenters(agent: Agent, _: Request) -> Response:
    """Return the coordinates of the servers of each datacenter."""
    return json_of(await agent.datacenters.coordinates())


@route("GET", "/v1/coordinate/nodes")
async def nodes(agent: Agent, request: Request) -> Response:
    """Return the coordinates of the nodes that the request may read."""
    reply = await agent.read_json(request, partial(_in_segment, request), coordinates.nodes, "")
    return json_of(reply.value, headers=reply.headers)


@route("GET", "/v1/coordinate/node/")
async def node(agent: Agent, request: Request) -> Response:
    """Return the coordinates of a node."""
    reply = await agent.read_json(
        request, partial(_in_segment, request), coordinates.node, request.rest
    )
    return json_of(reply.value, headers=reply.headers) if reply.value else empty(404)


def _in_segment(request: Request, entries: list[Record]) -> list[Record]:
    """Return the coordinates in the network segment `?segment=`, or all if none is requested."""
    wanted = request.get("segment")
    return [entry for entry in entries if not wanted or entry["Segment"] == wanted]


@route("PUT", "/v1/coordinate/update")
async def update(agent: Agent, request: Request) -> Response:
    """Store the network coordinate of a node."""
    body = request.decode(_UPDATE)
    request = request.at(body.get("Datacenter", ""))
    if "Coord" not in body:
        refuse(400, "Request decode failed: missing Coord")
    node, segment = body.get("Node", ""), body.get("Segment", "")
    await agent.write(request, coordinates.update, node, segment, body["Coord"])
    return empty()
