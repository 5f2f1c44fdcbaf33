"""`/v1/agent/service`: the services that this agent registers, and their health."""

from __future__ import annotations

import asyncio
from hashlib import sha256
from typing import TYPE_CHECKING, Any

from shoal.runtime.servers.consul.agent.local import check_ids
from shoal.runtime.servers.consul.endpoints.agent import is_on, read_enable
from shoal.runtime.servers.consul.endpoints.agent_checks import log_ignored, need_replaced
from shoal.runtime.servers.consul.endpoints.common import filtered
from shoal.runtime.servers.consul.errors import denied
from shoal.runtime.servers.consul.rules.definitions import (
    SERVICE,
    Definition,
    Invalid,
    check_meta,
    read_service,
)
from shoal.runtime.servers.consul.rules.records import SERVICE_FIELDS
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.web.request import Request, refuse
from shoal.runtime.servers.consul.web.response import Response, empty, json_of, text_of, write_json
from shoal.runtime.servers.consul.web.routes import route

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent

#: Maps the worst status among a service's checks to an HTTP status code.
_STATUSES = {"passing": 200, "warning": 429, "critical": 503, "maintenance": 503}


@route("PUT", "/v1/agent/service/register")
async def register(agent: Agent, request: Request) -> Response:
    """Register a service with its checks."""
    definition = request.decode(SERVICE)
    try:
        service, checks = read_service(definition)
        check_meta(definition.get("Meta") or {}, may_be_consuls=False)
    except Invalid as error:
        refuse(400, str(error))
    await need_service(agent, request, service["Service"])
    known = agent.local.services.get(service["ID"])
    if known is not None:
        await need_service(agent, request, known.record["Service"])
    await need_replaced(agent, request, check_ids(service["ID"], checks))
    agent.check_scripts(checks)
    replaces = is_on(request, "replace-existing-checks")
    token = definition.get("Token") or request.token
    agent.local.add_service(service, checks, token, replaces_checks=replaces)
    log_ignored(definition)
    await agent.sync.catch_up()
    return empty()


async def need_service(agent: Agent, request: Request, name: str) -> None:
    """Reject the request unless its token has write permission on the service `name`."""
    access = await agent.access(request)
    if not access.allows("service", name, WRITE):
        raise denied(f"Missing service:write on {name}")


async def may_change(agent: Agent, request: Request, id_: str) -> bool:
    """Authorise a change to the service `id_`; return whether this agent has that service.

    Raise `ConsulError` if the request's token lacks write permission for the service. If this agent
    does not have the service and ACLs are enabled, raise `ConsulError` instead of returning False.
    """
    known = agent.local.services.get(id_)
    if known is not None:
        await need_service(agent, request, known.record["Service"])
    elif agent.settings.acl_enabled:
        await agent.access(request)
        refuse(500, f'Unknown service "{id_}"')
    return known is not None


@route("PUT", "/v1/agent/service/deregister/")
async def deregister(agent: Agent, request: Request) -> Response:
    """Deregister a service with its checks."""
    id_ = request.rest
    if not id_:
        refuse(500, "ServiceID missing")
    if await may_change(agent, request, id_):
        agent.local.remove_service(id_)
    await agent.sync.catch_up()
    return empty()


@route("PUT", "/v1/agent/service/maintenance/")
async def maintenance(agent: Agent, request: Request) -> Response:
    """Enable or disable maintenance mode for a service."""
    id_ = request.named("Missing service ID")
    is_enabled = read_enable(request)
    if not await may_change(agent, request, id_):
        refuse(404, f'No service registered with ID "{id_}"')
    agent.local.maintain(id_, request.get("reason"), request.token, enabled=is_enabled)
    await agent.sync.catch_up()
    return empty()


@route("GET", "/v1/agent/services")
async def services(agent: Agent, request: Request) -> Response:
    """Return this agent's services that the token may read, keyed by service ID."""
    access = await agent.access(request)
    found = [
        service.record
        for service in agent.local.services.values()
        if access.allows("service", service.record["Service"], READ)
    ]
    kept = filtered(request, SERVICE_FIELDS, found)
    return json_of({service["ID"]: describe(agent, service) for service in kept})


@route("GET", "/v1/agent/service/")
async def service(agent: Agent, request: Request) -> Response:
    """Return the local service whose ID is in the path.

    With `?hash=`, first wait until the service's content hash differs from the given hash, or until
    the wait time has elapsed.
    """
    loop = asyncio.get_running_loop()
    until = loop.time() + request.reading().wait
    has_waited = False
    while True:
        access = await agent.access(request, afresh=has_waited)
        known = agent.local.services.get(request.rest)
        if known is None:
            refuse(404, f"unknown service ID: {request.rest}")
        if not access.allows("service", known.record["Service"], READ):
            raise denied()
        shown = describe(agent, known.record)
        content = sha256(write_json(shown)).hexdigest()[:16]
        left = until - loop.time()
        if request.get("hash") != content or left <= 0:
            break
        await agent.sync.news(left)
        has_waited = True
    shown["ContentHash"] = content
    return json_of(shown, headers={"X-Consul-ContentHash": content})


def describe(agent: Agent, record: Definition) -> dict[str, Any]:
    """Return a service in the response format of the agent endpoints."""
    shown = {"Kind": record["Kind"]} if record.get("Kind") else {}
    shown |= {
        "ID": record["ID"],
        "Service": record["Service"],
        "Tags": record["Tags"] or [],
        "Meta": record["Meta"] or {},
        "Port": record["Port"],
        "Address": record["Address"],
        "SocketPath": record["SocketPath"],
    }
    if record["TaggedAddresses"]:
        shown["TaggedAddresses"] = record["TaggedAddresses"]
    return shown | {
        "Weights": record["Weights"],
        "EnableTagOverride": record["EnableTagOverride"],
        "Datacenter": agent.settings.datacenter,
    }


# --- health


@route("GET", "/v1/agent/health/service/id/")
async def health_by_id(agent: Agent, request: Request) -> Response:
    """Return the health of a local service instance; the HTTP status code reflects the health."""
    access = await agent.access(request)
    if not request.rest:
        refuse(500, "Bad request: Missing serviceID")
    known = agent.local.services.get(request.rest)
    if known is None:
        text = f"ServiceId {request.rest} not found"
        return _health(request, 404, text, health_of(agent, None), kind="application/json")
    if not access.allows("service", known.record["Service"], READ):
        raise denied()
    health = health_of(agent, known.record)
    status = health["AggregatedStatus"]
    return _health(request, _STATUSES[status], status, health)


@route("GET", "/v1/agent/health/service/name/")
async def health_by_name(agent: Agent, request: Request) -> Response:
    """Return the health of a service's local instances.

    The HTTP status code reflects the health of the least healthy instance.
    """
    access = await agent.access(request)
    if not request.rest:
        refuse(500, "Bad request: Missing service Name")
    if not access.allows("service", request.rest, READ):
        raise denied()
    found = [
        health_of(agent, instance.record)
        for instance in agent.local.services.values()
        if instance.record["Service"] == request.rest
    ]
    if not found:
        return _health(request, 404, f"ServiceName {request.rest} Not Found", found)
    worst = worst_of([instance["AggregatedStatus"] for instance in found])
    return _health(request, _STATUSES[worst], worst, found)


def _health(
    request: Request, status: int, text: str, health: Any, kind: str = "text/plain"
) -> Response:
    headers = {"X-Consul-Reason": text}
    is_text = request.headers.get("accept", "").startswith("text/plain")
    if is_text or request.get("format") == "text":
        return text_of(text, status, headers=headers, kind=kind)
    return json_of(health, headers=headers, status=status)


def worst_of(statuses: list[str]) -> str:
    """Return the worst of several check statuses.

    >>> worst_of(["passing", "warning"]), worst_of([])
    ('warning', 'passing')
    """
    order = ("maintenance", "critical", "warning")
    return next((status for status in order if status in statuses), "passing")


def health_of(agent: Agent, record: Definition | None) -> dict[str, Any]:
    """Return a service, its health checks, and the worst status among those checks.

    The result includes the node's checks as well as the service's checks. `record` is the service's
    definition, or None for an unknown service, whose status is "critical".
    """
    if record is None:
        return {"AggregatedStatus": "critical", "Service": None, "Checks": None}
    concerned = [*agent.local.checks_of(""), *agent.local.checks_of(record["ID"])]
    checks = [check.record for check in concerned]
    statuses = [
        "maintenance" if check["Type"] == "maintenance" else check["Status"] for check in checks
    ]
    return {
        "AggregatedStatus": worst_of(statuses),
        "Service": describe(agent, record),
        "Checks": [
            {name: value for name, value in check.items() if name != "ExposedPort"} | _PLAIN
            for check in checks
        ],
    }


#: The fields that Consul's health responses add to or override in a check, with their values.
_PLAIN = {
    "ServiceTags": None,
    "Type": "",
    "Definition": {
        "Interval": "0s",
        "Timeout": "0s",
        "DeregisterCriticalServiceAfter": "0s",
        "HTTP": "",
        "Header": None,
        "Method": "",
        "Body": "",
        "TLSServerName": "",
        "TLSSkipVerify": False,
        "TCP": "",
    },
    "CreateIndex": 0,
    "ModifyIndex": 0,
}
