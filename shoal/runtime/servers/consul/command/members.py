"""`shoal consul members`: lists the members of a cluster."""

from __future__ import annotations

import re
from typing import Any, Final

from shoal.runtime.servers.consul.command.columns import columns
from shoal.runtime.servers.consul.command.line import Command, CommandError, Line, Option

_STATUSES: Final = {0: "none", 1: "alive", 2: "leaving", 3: "left", 4: "failed"}
_TYPES: Final = {"node": "client", "consul": "server"}

#: The exit code if no member has the requested status.
_NONE: Final = 2


def members(line: Line) -> int:
    """List the members of the LAN gossip pool, or of the WAN gossip pool with `-wan`."""
    options = {"wan": "1"} if line.has("wan") else {"segment": line.get("segment", "_all")}
    found = line.client.get("/v1/agent/members", **options)
    try:
        wanted = re.compile(line.get("status", ".*"))
    except re.error as error:
        raise CommandError(f"Failed to compile status regexp: {error}") from None
    found = [peer for peer in found if wanted.fullmatch(_STATUSES.get(peer["Status"], "unknown"))]
    if not found:
        return _NONE
    found.sort(key=lambda member: (member["Tags"].get("dc", ""), _segment(member), member["Name"]))
    heads = ("Node", "Address", "Status")
    if line.has("detailed"):
        detailed = [(*_place(member), _tags(member)) for member in found]
        print(columns([(*heads, "Tags"), *detailed]))
    else:
        rows = [(*_place(member), *_kind(member)) for member in found]
        print(columns([(*heads, "Type", "Build", "Protocol", "DC", "Segment"), *rows]))
    return 0


def _place(member: dict[str, Any]) -> tuple[str, str, str]:
    host = f"[{member['Addr']}]" if ":" in member["Addr"] else member["Addr"]
    return member["Name"], f"{host}:{member['Port']}", _STATUSES.get(member["Status"], "unknown")


def _kind(member: dict[str, Any]) -> tuple[str, str, str, str, str]:
    tags = member["Tags"]
    build = tags.get("build", "").partition(":")[0] or "<unknown>"
    kind = _TYPES.get(tags.get("role", ""), "unknown")
    return kind, build, tags.get("vsn", ""), tags.get("dc", ""), _segment(member)


def _segment(member: dict[str, Any]) -> str:
    tags = member["Tags"]
    return "<all>" if tags.get("role") == "consul" else tags.get("segment") or "<default>"


def _tags(member: dict[str, Any]) -> str:
    tags = member["Tags"] | {"segment": _segment(member)}
    return ",".join(f"{name}={tags[name]}" for name in sorted(tags))


COMMAND: Final = Command(
    run=members,
    failed="Error retrieving members:",
    about="Lists the cluster members that the agent knows of.",
    options=(
        Option("detailed", "Show all tags."),
        Option("segment", "Network segments are not supported; only _all is accepted.", "name"),
        Option(
            "status", "List only members whose status matches this regular expression.", "regexp"
        ),
        Option("wan", "List the servers of all datacenters; the agent must be a server."),
    ),
)
