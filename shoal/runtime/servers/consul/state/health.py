"""`/v1/health`: checks, and the instances of services with their checks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache, partial
from typing import Final

from shoal.runtime.servers.consul.state.access import READ
from shoal.runtime.servers.consul.state.coordinates import by_distance
from shoal.runtime.servers.consul.state.inventory import (
    checks_named,
    checks_of,
    describe_service,
    find_node,
    has_meta,
    has_tags,
    instances_of,
    service_index,
    tagged,
)
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.tree import Record


def node(state: Reader, name: str) -> Found:
    """Return a node's health checks, except those that the caller's ACL token may not read."""
    return state.found([*map(tagged, readable(state, checks_of(state, name)))], "checks")


def checks(state: Reader, name: str, meta: dict[str, str], near: str) -> Found:
    """Return the checks of the service `name` that the request's token may read.

    Only checks on nodes with the metadata `meta` are included.
    """
    shown = [
        tagged(check)
        for record, instance in instances_of(state, name)
        if has_meta(record, meta)
        for check in readable(state, _checks(state, record["Node"], instance["ID"]))
    ]
    shown += [
        tagged(check)
        for check in readable(state, checks_named(state, name))
        if has_meta(find_node(state, check["Node"]) or {}, meta)
    ]
    shown.sort(key=lambda check: (check["Node"].lower(), check["CheckID"].lower()))
    return state.found(by_distance(state, near, shown, _node_of), "checks")


def status(state: Reader, wanted: str, meta: dict[str, str], near: str) -> Found:
    """Return the checks with the status `wanted`; "any" matches every status.

    Checks that the request may not read are omitted.
    """
    shown = [
        tagged(check)
        for check in readable(state, state.records("checks"))
        if wanted in {"any", check["Status"]}
        and (not meta or has_meta(find_node(state, check["Node"]) or {}, meta))
    ]
    return state.found(by_distance(state, near, shown, _node_of), "checks")


def service(state: Reader, name: str, tags: list[str], meta: dict[str, str], near: str) -> Found:
    """Return a service's instances, each with its node and checks, in the response format.

    The instances are filtered by `tags`, by the node metadata `meta`, and by the request's ACL
    token. If `near` names a node that has a network coordinate, the result is sorted by distance
    from that node.
    """
    index, watch = service_index(state, name, "nodes", "services", "checks")
    shown = [
        entry | {"Service": tagged(entry["Service"]), "Checks": [*map(tagged, entry["Checks"])]}
        for entry in instances(state, name, tags, meta)
    ]
    return Found(
        by_distance(state, near, shown, lambda entry: _node_of(entry["Node"])), index, watch
    )


def instances(state: Reader, name: str, tags: list[str], meta: dict[str, str]) -> Iterator[Record]:
    """Yield the instances of the service `name`, each with its node and its health checks.

    An instance is included only if it matches `tags` and the node metadata `meta`. The request's
    ACL token must also have read permission on the node and the service. `Tags` or `ServiceTags`
    may be None in a yielded record; the function `service` replaces None with [].
    """
    checks_at = cache(partial(_checks, state))
    for record, instance in instances_of(state, name):
        if (
            has_tags(instance, tags)
            and has_meta(record, meta)
            and state.access.allows("node", record["Node"], READ)
            and state.access.allows("service", instance["Service"], READ)
        ):
            yield {
                "Node": record,
                "Service": describe_service(instance),
                "Checks": checks_at(record["Node"], "") + checks_at(record["Node"], instance["ID"]),
            }


def _checks(state: Reader, node: str, service_id: str) -> list[Record]:
    found = state.matching(service_id, "checks", node.lower())
    return [check for check in found if check["ServiceID"] == service_id]


def _node_of(record: Record) -> str:
    return str(record["Node"])


def readable(state: Reader, records: Iterable[Record]) -> Iterator[Record]:
    """Yield the checks that the request may read."""
    access = state.access
    for check in records:
        name = check["ServiceName"]
        if access.allows("node", check["Node"], READ) and (
            not name or access.allows("service", name, READ)
        ):
            yield check


CALLS: Final = (node, checks, status, service)
