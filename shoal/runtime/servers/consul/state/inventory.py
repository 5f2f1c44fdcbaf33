"""Looks up nodes, services and checks in the catalog, and formats them for API responses."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from typing import Any

from shoal.runtime.servers.consul.state.access import WRITE
from shoal.runtime.servers.consul.state.reader import KEY_WATCH, Reader, Watch
from shoal.runtime.servers.consul.state.tree import SERVICE, VANISHED, Record, escape, path


def node_binding(node: str) -> str:
    """Return the string that ties a session to the catalog node `node`.

    A session whose `bindings` contain this string is invalidated when the node is deregistered.
    """
    return f"node:{node.lower()}"


def check_binding(node: str, check_id: str) -> str:
    """Return the name by which a session's `bindings` refer to a node's health check.

    A session with this binding is invalidated when the check becomes critical or is deregistered.
    """
    return f"check:{escape(node.lower())}/{check_id}"


def find_node(state: Reader, node: str) -> Record | None:
    """Return a node by name, ignoring case."""
    return state.record("nodes", node.lower())


def find_service(state: Reader, node: str, service_id: str) -> Record | None:
    """Return the service instance `service_id` of `node`, or None if it is not registered."""
    return state.record("services", node.lower(), service_id)


def services_of(state: Reader, node: str) -> Iterator[Record]:
    """Yield the services of a node."""
    return state.records("services", node.lower())


def checks_of(state: Reader, node: str) -> Iterator[Record]:
    """Yield the checks of a node."""
    return state.records("checks", node.lower())


def checks_by_service(state: Reader, node: str) -> dict[str, list[Record]]:
    """Return a node's checks by service ID; the node-level checks are under ""."""
    found: dict[str, list[Record]] = {}
    for check in checks_of(state, node):
        found.setdefault(check["ServiceID"], []).append(check)
    return found


def may_change_check(state: Reader, node: str, check_id: str) -> bool:
    """Return whether the current request's token has permission to replace a health check.

    The result is True if the check does not exist.
    """
    check = state.record("checks", node.lower(), check_id)
    if check is None:
        return True
    if check["ServiceID"]:
        return state.access.allows("service", check["ServiceName"], WRITE)
    return state.access.allows("node", node, WRITE)


def instances_of(state: Reader, name: str) -> Iterator[tuple[Record, Record]]:
    """Yield the instances of a service with their nodes, sorted by node."""
    find = cache(partial(state.record, "nodes"))
    for node_name, service_id in state.names("instances", name.lower()):
        node = find(node_name)
        service = state.record("services", node_name, service_id)
        if node is not None and service is not None:
            yield node, service


def checks_named(state: Reader, name: str) -> Iterator[Record]:
    """Yield the checks that refer to the service `name` by name only, without a service ID."""
    for node_name, check_id in state.names("named", name.lower()):
        check = state.record("checks", node_name, check_id)
        if check is not None:
            yield check


def has_meta(node: Record, meta: dict[str, str]) -> bool:
    """Return whether a node's metadata contains all the pairs in `meta`."""
    known = node.get("Meta") or {}
    return all(known.get(name) == value for name, value in meta.items())


def has_tags(instance: Record, tags: list[str]) -> bool:
    """Return whether a service has all the given tags, ignoring case."""
    known = {tag.lower() for tag in instance["Tags"] or ()}
    return all(tag.lower() in known for tag in tags)


def service_index(state: Reader, name: str, *tables: str) -> tuple[int, Watch]:
    """Return the index of a service's last change, and a watch for blocking queries.

    If the service has no instances, the result is instead the index at which any service most
    recently lost its last instance. If no service has ever lost its last instance, the result is
    the index of the last change to `tables`.

    Args:
        state: The request's view of the replicated state.
        name: The name of the service.
        tables: The names of the tables that provide the fallback index.
    """
    name = name.lower()
    watch = (KEY_WATCH, path("changed", SERVICE, name))
    if state.has_any("instances", name):
        return state.touched(SERVICE, name), watch
    return state.touched(VANISHED) or state.changed(*tables), watch


# --- the format of responses


def describe_service(service: Record) -> Record:
    """Return a service in the response format of the node and health endpoints."""
    shown: dict[str, Any] = {"Kind": service["Kind"]} if service.get("Kind") else {}
    shown |= {
        "ID": service["ID"],
        "Service": service["Service"],
        "Tags": service["Tags"],
        "Address": service["Address"],
    }
    if service["TaggedAddresses"]:
        shown["TaggedAddresses"] = service["TaggedAddresses"]
    shown["Meta"] = service["Meta"]
    if service["Port"]:
        shown["Port"] = service["Port"]
    if service["SocketPath"]:
        shown["SocketPath"] = service["SocketPath"]
    return shown | {
        "Weights": service["Weights"],
        "EnableTagOverride": service["EnableTagOverride"],
        "Proxy": {"Mode": "", "MeshGateway": {}, "Expose": {}},
        "Connect": {},
        "CreateIndex": service["CreateIndex"],
        "ModifyIndex": service["ModifyIndex"],
    }


def tagged(record: Record) -> Record:
    """Return the service or check `record`, with an empty list as its tags if they are None.

    The tags are in the field `Tags` of a service, and in the field `ServiceTags` of a check.
    """
    name = "Tags" if "Tags" in record else "ServiceTags"
    return record if record[name] is not None else record | {name: []}


def describe_instance(node: Record, service: Record) -> Record:
    """Return a service instance in the response format of `/v1/catalog/service`."""
    shown: dict[str, Any] = {
        "ID": node["ID"],
        "Node": node["Node"],
        "Address": node["Address"],
        "Datacenter": node["Datacenter"],
        "TaggedAddresses": node["TaggedAddresses"],
        "NodeMeta": node["Meta"],
        "ServiceKind": service.get("Kind", ""),
        "ServiceID": service["ID"],
        "ServiceName": service["Service"],
        "ServiceTags": service["Tags"],
        "ServiceAddress": service["Address"],
    }
    if service["TaggedAddresses"]:
        shown["ServiceTaggedAddresses"] = service["TaggedAddresses"]
    return shown | {
        "ServiceWeights": service["Weights"],
        "ServiceMeta": service["Meta"] or {},
        "ServicePort": service["Port"],
        "ServiceSocketPath": service["SocketPath"],
        "ServiceEnableTagOverride": service["EnableTagOverride"],
        "ServiceProxy": {"Mode": "", "MeshGateway": {}, "Expose": {}},
        "ServiceConnect": {},
        "CreateIndex": service["CreateIndex"],
        "ModifyIndex": service["ModifyIndex"],
    }
