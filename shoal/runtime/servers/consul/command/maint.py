"""`shoal consul maint`: controls maintenance mode for a node or service."""

from __future__ import annotations

from typing import Any, Final

from shoal.base.parsing.text import printable
from shoal.runtime.servers.consul.agent.local import NODE_MAINTENANCE, SERVICE_MAINTENANCE
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option


def maint(line: Line) -> int:
    """Enable or disable maintenance mode for the agent's node or one of its services.

    Without `-enable` or `-disable`, list the node and services that are in maintenance mode.
    """
    begins, ends = line.has("enable"), line.has("disable")
    service, reason = line.get("service"), line.get("reason")
    if begins and ends:
        raise CommandError("Only one of -enable or -disable may be provided")
    if not begins and not ends:
        if service or reason:
            reason = "-service and -reason need -enable or -disable"
            raise CommandError(reason, shows_usage=True)
        return _list(line)
    options = {"enable": str(begins).lower()} | ({"reason": reason} if reason else {})
    word = "enabled" if begins else "disabled"
    if service:
        line.client.put(f"/v1/agent/service/maintenance/{service}", **options)
        print(f'Service maintenance is now {word} for "{service}"')
    else:
        line.client.put("/v1/agent/maintenance", **options)
        print(f"Node maintenance is now {word}")
    return 0


def _list(line: Line) -> int:
    name = line.client.get("/v1/agent/self")["Config"]["NodeName"]
    checks: dict[str, dict[str, Any]] = line.client.get("/v1/agent/checks")
    for id_, check in sorted(checks.items()):
        if id_ == NODE_MAINTENANCE:
            print(f"Node:\n  Name:   {name}\n  Reason: {printable(check['Notes'])}\n")
        elif id_.startswith(SERVICE_MAINTENANCE):
            service, reason = printable(check["ServiceID"]), printable(check["Notes"])
            print(f"Service:\n  ID:     {service}\n  Reason: {reason}\n")
    return 0


COMMAND: Final = Command(
    run=maint,
    about="Enables or disables maintenance mode for the agent's node or one of its services, which "
    "DNS and health queries then treat as failed. Without options, lists what is in maintenance.",
    options=(
        Option("disable", "Disable maintenance mode."),
        Option("enable", "Enable maintenance mode."),
        Option("reason", "A human-readable reason for the maintenance.", "text"),
        Option("service", "Apply to the service with this ID instead of the whole node.", "id"),
    ),
)
