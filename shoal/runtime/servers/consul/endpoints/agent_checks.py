"""`/v1/agent/check`: the checks that this agent runs, and TTL checks that clients update."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from shoal.runtime.servers.consul.errors import denied
from shoal.runtime.servers.consul.rules.checks import output_max
from shoal.runtime.servers.consul.rules.definitions import (
    CHECK,
    STATUSES,
    Definition,
    Invalid,
    ignored_fields,
    validate_check,
)
from shoal.runtime.servers.consul.rules.filters import FilterError, select
from shoal.runtime.servers.consul.rules.records import CHECK_FIELDS
from shoal.runtime.servers.consul.rules.shapes import TEXT, Shape
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.state.inventory import tagged
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent
    from shoal.runtime.servers.consul.agent.local import LocalCheck

LOGGER = logging.getLogger("shoal.consul")

_UPDATE: Final = Shape("checkUpdate", {"Status": TEXT, "Output": TEXT})


@route("GET", "/v1/agent/checks")
async def checks(agent: Agent, request: Request) -> Response:
    """Return this agent's health checks that the token may read, keyed by check ID."""
    access = await agent.access(request)
    found = [
        check.record
        for check in agent.local.checks.values()
        if (
            access.allows("service", check.record["ServiceName"], READ)
            if check.record["ServiceName"]
            else access.allows("node", agent.settings.node_name, READ)
        )
    ]
    try:
        kept = select(request.get("filter"), CHECK_FIELDS, found)
    except FilterError as error:
        refuse(500, str(error))
    shown = {
        check["CheckID"]: tagged(check) | {"CreateIndex": 0, "ModifyIndex": 0} for check in kept
    }
    return json_of(shown)


@route("PUT", "/v1/agent/check/register")
async def register(agent: Agent, request: Request) -> Response:
    """Register a check."""
    definition = request.decode(CHECK)
    if not definition.get("Name"):
        refuse(400, "Missing check name")
    if definition.get("Status", "") not in ("", *STATUSES):
        refuse(400, "Bad check status")
    try:
        validate_check(definition)
    except Invalid as error:
        refuse(400, str(error))
    service = agent.local.services.get(definition.get("ServiceID", ""))
    await _need(agent, request, "" if service is None else service.record["Service"])
    await need_replaced(agent, request, [definition.get("CheckID") or definition["Name"]])
    agent.check_scripts([definition])
    agent.local.add_check(definition, definition.get("Token") or request.token)
    log_ignored(definition)
    await agent.sync.catch_up()
    return empty()


def log_ignored(definition: Definition) -> None:
    if names := ", ".join(ignored_fields(definition)):
        LOGGER.warning("These fields of %r have no effect in Shoal: %s", definition["Name"], names)


@route("PUT", "/v1/agent/check/deregister/")
async def deregister(agent: Agent, request: Request) -> Response:
    """Deregister a check."""
    check_id = request.rest
    if not check_id:
        refuse(500, "CheckID missing")
    check = agent.local.checks.get(check_id)
    if check is not None:
        await _need(agent, request, check.record["ServiceName"])
        agent.local.remove_check(check_id)
    elif agent.settings.acl_enabled:
        await agent.access(request)
        refuse(500, f'Unknown check "{check_id}"')
    await agent.sync.catch_up()
    return empty()


@route("PUT", "/v1/agent/check/pass/")
async def passing(agent: Agent, request: Request) -> Response:
    """Set a TTL check's status to passing."""
    return await _report(agent, request, "passing", request.get("note"))


@route("PUT", "/v1/agent/check/warn/")
async def warning(agent: Agent, request: Request) -> Response:
    """Set a TTL check's status to warning."""
    return await _report(agent, request, "warning", request.get("note"))


@route("PUT", "/v1/agent/check/fail/")
async def failing(agent: Agent, request: Request) -> Response:
    """Set a TTL check's status to critical."""
    return await _report(agent, request, "critical", request.get("note"))


@route("PUT", "/v1/agent/check/update/")
async def update(agent: Agent, request: Request) -> Response:
    """Set a TTL check's status and output from the request body."""
    body = request.decode(_UPDATE)
    status, output = body.get("Status", ""), body.get("Output", "")
    if status not in STATUSES:
        refuse(400, f"Invalid check status: '{status}'")
    return await _report(agent, request, status, output)


async def _report(agent: Agent, request: Request, status: str, output: str) -> Response:
    """Store the status that a client reports for a TTL check."""
    check = agent.local.checks.get(request.rest)
    if check is not None:
        await _need(agent, request, check.record["ServiceName"])
    elif agent.settings.acl_enabled:
        await agent.access(request)
        refuse(500, f'Unknown check "{request.rest}"')
    if check is None or check.record["Type"] != "ttl":
        refuse(500, f'CheckID "{request.rest}" does not have associated TTL')
    agent.update_ttl(check, status, cut_output(check, output, agent.settings.check_output_max_size))
    await agent.sync.catch_up()
    return empty()


def cut_output(check: LocalCheck, output: str, most: int) -> str:
    """Return `output`, truncated to the check's size limit or to `most` bytes if that is lower.

    A truncated output ends with a note that gives the original size.
    """
    limit = output_max(check.definition, most)
    size = len(output.encode())
    if size <= limit:
        return output
    kept = output.encode()[:limit].decode(errors="ignore")
    return f"{kept} ... (captured {limit} of {size} bytes)"


async def need_replaced(agent: Agent, request: Request, ids: Iterable[str]) -> None:
    """Reject the request if its token may not overwrite the existing health checks in `ids`.

    Shoal is stricter than Consul here. In Consul, a client that registers a service can replace the
    checks of other services by reusing their IDs.
    """
    for id_ in ids:
        if (check := agent.local.checks.get(id_)) is not None:
            await _need(agent, request, check.record["ServiceName"])


async def _need(agent: Agent, request: Request, service: str) -> None:
    """Reject the request unless its token has write permission on `service`.

    If `service` is "", the token needs write permission on this agent's node instead.
    """
    access = await agent.access(request)
    if service:
        if not access.allows("service", service, WRITE):
            raise denied(f"Missing service:write on {service}")
    elif not access.allows("node", agent.settings.node_name, WRITE):
        raise denied(f"Missing node:write on {agent.settings.node_name}")
