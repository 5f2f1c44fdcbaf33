"""Summaries of the catalog for the web UI: `/v1/internal/ui`."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.state.access import READ
from shoal.runtime.servers.consul.state.health import readable
from shoal.runtime.servers.consul.state.inventory import (
    checks_by_service,
    checks_of,
    describe_service,
    find_node,
    services_of,
)
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.tree import Record

_TABLES: Final = ("nodes", "services", "checks")


def nodes(state: Reader) -> Found:
    """Return each node that the request may read, with its readable services and checks."""
    shown = [
        _whole(state, node)
        for node in state.records("nodes")
        if state.access.allows("node", node["Node"], READ)
    ]
    return state.found(shown, *_TABLES)


def node(state: Reader, name: str) -> Found:
    """Return a catalog node with its services and checks, filtered by the request's ACL token.

    The result's value is None if the node is unknown, or if the token has no permission to read the
    node.
    """
    record = find_node(state, name)
    if record is None or not state.access.allows("node", record["Node"], READ):
        return state.found(None, *_TABLES)
    return state.found(_whole(state, record), *_TABLES)


def _whole(state: Reader, record: Record) -> Record:
    """Return a catalog node with those services and checks that the caller's ACL token may read."""
    services = [
        describe_service(service)
        for service in services_of(state, record["Node"])
        if state.access.allows("service", service["Service"], READ)
    ]
    checks = [*readable(state, checks_of(state, record["Node"]))]
    names = ("ID", "Node", "Address", "TaggedAddresses", "Meta")
    return {name: record[name] for name in names} | {"Services": services, "Checks": checks}


def services(state: Reader, datacenter: str) -> Found:
    """Return a summary of each service that the request may read.

    A summary includes the numbers of passing, warning and critical checks. Instances on nodes that
    the request may not read are skipped.
    """
    shown: dict[str, Record] = {}
    for node in state.records("nodes"):
        if not state.access.allows("node", node["Node"], READ):
            continue
        checks = checks_by_service(state, node["Node"])
        for service in services_of(state, node["Node"]):
            if state.access.allows("service", service["Service"], READ):
                name = service["Service"]
                summary = shown.setdefault(name, _summary(name, datacenter))
                related = checks.get("", []) + checks.get(service["ID"], [])
                _count(summary, node["Node"], service, related)
    found = [shown[name] for name in sorted(shown)]
    for summary in found:
        summary["Tags"] = sorted(summary["Tags"]) or None
    return state.found(found, *_TABLES)


def _summary(name: str, datacenter: str) -> Record:
    return {
        "Name": name,
        "Datacenter": datacenter,
        "Tags": set(),
        "Nodes": [],
        "ExternalSources": None,
        "InstanceCount": 0,
        "ChecksPassing": 0,
        "ChecksWarning": 0,
        "ChecksCritical": 0,
        "GatewayConfig": {},
        "TransparentProxy": False,
        "ConnectedWithProxy": False,
        "ConnectedWithGateway": False,
    }


def _count(summary: Record, node: str, service: Record, checks: list[Record]) -> None:
    """Update a service's `summary` with the node, tags and check statuses of one instance."""
    summary["InstanceCount"] += 1
    if node not in summary["Nodes"][-1:]:  # instances are sorted by node
        summary["Nodes"].append(node)
    summary["Tags"].update(service["Tags"] or ())
    for check in checks:
        field = f"Checks{check['Status'].capitalize()}"
        if field in summary:
            summary[field] += 1


CALLS: Final = (nodes, node, services)
