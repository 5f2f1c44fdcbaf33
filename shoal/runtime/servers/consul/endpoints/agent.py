"""`/v1/agent/`: this agent, its node and its cluster."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TYPE_CHECKING, Final

from shoal.metrics import CONTENT_TYPE
from shoal.runtime.servers.consul.agent import metrics, report
from shoal.runtime.servers.consul.agent.debug import debug_config
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.journal import LEVELS, follow
from shoal.runtime.servers.consul.agent.node import VERSION, describe
from shoal.runtime.servers.consul.agent.options import node_meta
from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape
from shoal.runtime.servers.consul.state.access import READ, WRITE, Level
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of, text_of
from shoal.runtime.servers.consul.web.routes import route

_TOKEN: Final = Shape("api.AgentToken", {"Token": TEXT})

#: Maps the token names in `/v1/agent/token/NAME`, including the names before Consul 1.4, to the
#: keys of `Agent.tokens`.
TOKENS: Final = {
    "default": "default",
    "agent": "agent",
    "agent_master": "agent_master",
    "replication": "replication",
    "dns": "dns",
    "acl_token": "default",
    "acl_agent_token": "agent",
    "acl_agent_master_token": "agent_master",
    "acl_replication_token": "replication",
}

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


async def need_agent(agent: Agent, request: Request, level: Level) -> None:
    """Reject a request whose token lacks the `agent` permission at `level` for this node."""
    access = await agent.access(request)
    if not access.allows("agent", agent.settings.node_name, level):
        raise denied()


@route("GET", "/v1/agent/self")
async def self_(agent: Agent, request: Request) -> Response:
    """Return the agent's configuration, its gossip membership record and its statistics."""
    await need_agent(agent, request, READ)
    settings = agent.settings
    config = {
        "Datacenter": settings.datacenter,
        "PrimaryDatacenter": settings.primary,
        "NodeName": settings.node_name,
        "NodeID": agent.id,
        "Revision": "",
        "Server": settings.server,
        "Version": VERSION,
    }
    own = next(member for member in agent.node.core.known if member.name == settings.node_name)
    coordinate = agent.node.machine.coordinates.own
    shown = {
        "Config": config,
        "DebugConfig": debug_config(agent),
        "Coord": None if coordinate is None else coordinate.to_json(),
        "Member": describe(own),
        "Stats": await report.statistics(agent),
        "Meta": node_meta(agent.settings),
    }
    return json_of(shown)


@route("GET", "/v1/agent/members")
async def members(agent: Agent, request: Request) -> Response:
    """List the members that the token may read, from the LAN pool or (`?wan=1`) the WAN pool."""
    wan, segment = is_on(request, "wan"), request.get("segment")
    if segment and wan:
        refuse(400, "Cannot provide a segment with wan=true")
    if segment not in {"", "_all"}:
        refuse(500, "Network segments are not supported in this version of Consul")
    access = await agent.access(request)
    peers = agent.datacenters.members() if wan else [*map(describe, agent.node.core.known)]
    return json_of([member for member in peers if access.allows("node", member["Name"], READ)])


@route("PUT", "/v1/agent/join/")
async def join(agent: Agent, request: Request) -> Response:
    """Join a gossip pool by contacting the address in the path.

    The agent joins the LAN pool by default, and the WAN pool with `?wan=1`.
    """
    await need_agent(agent, request, WRITE)
    await (agent.datacenters if is_on(request, "wan") else agent).join(request.rest)
    return empty()


@route("PUT", "/v1/agent/leave")
async def leave(agent: Agent, request: Request) -> Response:
    """Make the agent leave the cluster and stop."""
    await need_agent(agent, request, WRITE)
    await agent.leave()
    return empty()


@route("PUT", "/v1/agent/force-leave/")
async def force_leave(agent: Agent, request: Request) -> Response:
    """Change the status of a failed agent to `left`."""
    access = await agent.access(request)
    if not access.allows("operator", "", WRITE):
        raise denied()
    agent.force_leave(request.rest, prune=request.has("prune"))
    return empty()


@route("PUT", "/v1/agent/reload")
async def reload(agent: Agent, request: Request) -> Response:
    """Reload the configuration."""
    await need_agent(agent, request, WRITE)
    try:
        agent.reload()
    except ConfigurationError as error:
        refuse(500, str(error))
    return empty()


@route("PUT", "/v1/agent/maintenance")
async def maintenance(agent: Agent, request: Request) -> Response:
    """Enable or disable maintenance mode for the node."""
    is_enabled = read_enable(request)
    access = await agent.access(request)
    if not access.allows("node", agent.settings.node_name, WRITE):
        raise denied()
    agent.local.maintain("", request.get("reason"), request.token, enabled=is_enabled)
    return empty()


def is_on(request: Request, option: str) -> bool:
    """Return whether a query parameter has a value other than "", "0", "f" or "false"."""
    return request.get(option) not in {"", "0", "f", "false"}


def read_enable(request: Request) -> bool:
    """Return the value of `?enable=`.

    Raises:
        ConsulError: The parameter is missing, or is neither true nor false.
    """
    if not request.has("enable"):
        refuse(400, "Missing value for enable")
    text = request.get("enable")
    if text not in {
        "1",
        "t",
        "T",
        "true",
        "True",
        "TRUE",
        "0",
        "f",
        "F",
        "false",
        "False",
        "FALSE",
    }:
        refuse(400, f'Invalid value for enable: "{text}"')
    return text[:1] in "1tT"


@route("GET", "/v1/agent/host")
async def host(agent: Agent, request: Request) -> Response:
    """Return information about the host on which this agent runs."""
    access = await agent.access(request)
    if not access.allows("operator", "", READ):
        raise denied()
    return json_of(report.host())


@route("GET", "/v1/agent/metrics")
async def figures(agent: Agent, request: Request) -> Response:
    """Return the agent's metrics."""
    await need_agent(agent, request, READ)
    if request.get("format") != "prometheus":
        return json_of(await metrics.as_json(agent))
    if agent.settings.prometheus_retention_time <= 0:
        refuse(415, "Prometheus is not enabled since its retention time is not positive")
    return text_of(await metrics.as_text(agent), kind=CONTENT_TYPE)


@route("GET", "/v1/agent/monitor")
async def monitor(agent: Agent, request: Request) -> Response:
    """Stream the agent's log until the client disconnects or loses permission to read it."""
    await need_agent(agent, request, READ)
    level = request.get("loglevel").upper() or "INFO"
    if level not in LEVELS:
        refuse(400, f"Bad request: Unknown log level: {request.get('loglevel')}")

    async def lines() -> AsyncGenerator[bytes]:
        async with aclosing(follow(LEVELS[level])) as log:
            async for line in log:
                try:
                    await need_agent(agent, request, READ)
                except ConsulError:  # the token has been deleted
                    return
                yield line

    return Response(stream=lines(), kind="text/plain; charset=utf-8")


@route("PUT", "/v1/agent/token/")
async def token(agent: Agent, request: Request) -> Response:
    """Set one of the agent's ACL tokens.

    The URL path ends with the token's name, such as `default`.
    """
    if not agent.settings.acl_enabled:
        refuse(401, "ACL support disabled")
    await need_agent(agent, request, WRITE)
    if request.rest not in TOKENS:
        refuse(404, f'Token "{request.rest}" is unknown')
    agent.set_token(TOKENS[request.rest], request.decode(_TOKEN).get("Token", ""))
    return empty()


@route("GET", "/v1/agent/connect/ca/roots")
async def connect_roots(agent: Agent, request: Request) -> Response:  # noqa: ARG001
    """Reject the request, because Shoal does not implement the service mesh (Consul Connect)."""
    raise ConsulError(500, "Connect must be enabled in order to use this endpoint")
