"""`/v1/health/`: checks, and service instances with their checks."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final

from shoal.runtime.servers.consul.endpoints.common import filtered, near, node_meta
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.records import CHECK_FIELDS, HEALTH_FIELDS
from shoal.runtime.servers.consul.state import health
from shoal.runtime.servers.consul.web.request import Request
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

#: The valid values of `?passing`, in lower case.
_BOOLEANS: Final = {
    **dict.fromkeys(("", "1", "t", "true"), True),
    **dict.fromkeys(("0", "f", "false"), False),
}


@route("GET", "/v1/health/node/")
async def node(agent: Agent, request: Request) -> Response:
    """List the checks of a node."""
    name, render = request.named("Missing node name"), partial(filtered, request, CHECK_FIELDS)
    reply = await agent.read_json(request, render, health.node, name)
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/health/checks/")
async def checks(agent: Agent, request: Request) -> Response:
    """List the checks of a service."""
    name, meta = request.named("Missing service name"), node_meta(request)
    render, origin = partial(filtered, request, CHECK_FIELDS), near(agent, request)
    reply = await agent.read_json(request, render, health.checks, name, meta, origin)
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/health/state/")
async def state(agent: Agent, request: Request) -> Response:
    """List the checks that have the status named in the path; "any" matches every status."""
    wanted, meta = request.named("Missing check state"), node_meta(request)
    render, origin = partial(filtered, request, CHECK_FIELDS), near(agent, request)
    reply = await agent.read_json(request, render, health.status, wanted, meta, origin)
    return json_of(reply.value, headers=reply.all_headers)


@route("GET", "/v1/health/service/")
async def service(agent: Agent, request: Request) -> Response:
    """List the instances of a service with their health."""
    name = request.named("Missing service name")
    _check_cache_control(request)
    tags, meta, origin = request.all("tag"), node_meta(request), near(agent, request)
    only_passing = request.has("passing") and _BOOLEANS.get(request.get("passing").lower())

    def render(instances: list[dict[str, Any]]) -> list[dict[str, Any]]:
        found = filtered(request, HEALTH_FIELDS, instances)
        return [*filter(is_passing, found)] if only_passing else found

    reply = await agent.read_json(request, render, health.service, name, tags, meta, origin)
    headers = reply.all_headers
    if request.has("cached") or (request.has("index") and request.reading().index):
        # Consul serves these requests through its streaming backend, which never reports a leader.
        headers["X-Consul-KnownLeader"] = "false"
    if only_passing is None:
        raise ConsulError(400, "Invalid value for ?passing", headers)
    return json_of(reply.value, headers=headers)


@route("GET", "/v1/health/connect/")
async def connect(agent: Agent, request: Request) -> Response:
    """Return an empty list, because Shoal has no service mesh proxies."""
    request.named("Missing service name")
    reply = await agent.read(request, health.service, "", [], {}, "")
    return json_of([], headers=reply.all_headers)


def is_passing(instance: dict[str, Any]) -> bool:
    """Return whether all health checks of a service instance and of its node are passing."""
    return all(check["Status"] == "passing" for check in instance["Checks"])


def _check_cache_control(request: Request) -> None:
    """Reject a `?cached` request whose `max-age` or `stale-if-error` is not a whole number.

    Both values are directives of the `Cache-Control` header.
    """
    control = request.headers.get("cache-control", "")
    for part in control.split(",") if request.has("cached") else ():
        name, _, value = part.strip().partition("=")
        if name in {"max-age", "stale-if-error"} and not value.isdecimal():
            raise ConsulError(400, "Invalid Cache-Control header.")
