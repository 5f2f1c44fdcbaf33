"""`/v1/event/`: user events, which are broadcast by gossip to the agents of a datacenter."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from shoal.runtime.servers.consul.agent.events import encode_event, index_of
from shoal.runtime.servers.consul.endpoints.common import access_there
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.expressions import BadExpression, compile_expression
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@route("PUT", "/v1/event/fire/")
async def fire(agent: Agent, request: Request) -> Response:
    """Fire a user event in the requested datacenter.

    Agents that do not match the event's filters ignore the event.
    """
    event: dict[str, Any] = {
        "ID": str(uuid4()),
        "Name": request.named("Missing name"),
        "Payload": request.body or None,
        "NodeFilter": request.get("node"),
        "ServiceFilter": request.get("service"),
        "TagFilter": request.get("tag"),
        "Version": 1,
        "LTime": 0,
    }
    for what in ("node", "service", "tag"):
        try:
            compile_expression(request.get(what))
        except BadExpression as error:
            refuse(500, f"Invalid {what} filter: {error}")
    if event["TagFilter"] and not event["ServiceFilter"]:
        refuse(500, "Cannot provide tag filter without service filter")
    await agent.datacenters.check(request.datacenter)
    try:
        access = await access_there(agent, request)
    except ConsulError as error:
        refuse(500, error.text)
    if not access.allows("event", event["Name"], WRITE):
        raise denied()
    if agent.datacenters.is_here(request.datacenter):
        await agent.events.fire(event)
    else:
        token, data = agent.token(request), encode_event(event)
        await agent.datacenters.fire(token, request.datacenter, event["Name"], data)
    return json_of(event)


@route("GET", "/v1/event/list")
async def every(agent: Agent, request: Request) -> Response:
    """List the events that this agent received recently; with `?index=`, wait for a new event."""
    reading = request.reading()
    until = asyncio.get_running_loop().time() + reading.wait
    has_waited = False
    while True:
        access = await agent.access(request, afresh=has_waited)
        events = [
            event
            for event in agent.events.received(request.get("name"))
            if access.allows("event", event["Name"], READ)
        ]
        index = index_of(events)
        left = until - asyncio.get_running_loop().time()
        if not reading.index or index != reading.index or left <= 0:
            return json_of(events, headers={"X-Consul-Index": str(index)})
        await agent.events.news(left)
        has_waited = True
