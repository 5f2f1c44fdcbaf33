"""`/v1/catalog`: registers and lists nodes, services and checks, subject to ACL permissions.

Source: Consul agent/consul/catalog_endpoint.go, agent/consul/acl.go.
"""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.definitions import kind_of
from shoal.runtime.servers.consul.rules.text import check_uuid
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.state.coordinates import by_distance
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.health import readable
from shoal.runtime.servers.consul.state.inventory import (
    checks_of,
    describe_instance,
    describe_service,
    find_node,
    find_service,
    has_meta,
    has_tags,
    instances_of,
    may_change_check,
    service_index,
    services_of,
    tagged,
)
from shoal.runtime.servers.consul.state.members import SERF_HEALTH
from shoal.runtime.servers.consul.state.reader import Found, Reader, tables_watch
from shoal.runtime.servers.consul.state.registering import (
    delete_check,
    delete_node,
    delete_service,
    put_check,
    put_node,
    put_service,
    shape_service,
)
from shoal.runtime.servers.consul.state.tree import Record

#: The name of the service under which the leader registers the servers.
CONSUL: Final = "consul"

_NODE_FIELDS: Final = ("ID", "Node", "Address", "Datacenter", "TaggedAddresses", "Meta")
_ANY: Final = ("0.0.0.0", "::", "[::]")  # noqa: S104 - compared, not bound


# --- writes


def register(state: Draft, request: Record, datacenter: str) -> bool:
    """Write the node, service and checks of a catalog registration request; return True."""
    node = request.get("Node", "")
    if not node:
        raise ConsulError(500, "Must provide node")
    if not request.get("Address") and not request.get("SkipNodeUpdate"):
        raise ConsulError(500, "Must provide address if SkipNodeUpdate is not set")
    if (id_ := request.get("ID", "")) and check_uuid(id_) is not None:
        raise ConsulError(500, "Bad node ID: uuid string is wrong length")
    service = request.get("Service")
    if service is not None:
        service = _prepared(service)
    checks = [*request.get("Checks", ())]
    if "Check" in request:
        checks.append(request["Check"])
    checks = [
        {
            "Node": node,
            "CheckID": check.get("Name", ""),
            "Type": kind_of(check.get("Definition", {})),
            **check,
        }
        for check in checks
    ]
    described = {
        "ID": id_,
        "Node": node,
        "Address": request.get("Address", ""),
        "Datacenter": datacenter,
        "TaggedAddresses": request.get("TaggedAddresses"),
        "Meta": request.get("NodeMeta"),
    }
    changes_node = not request.get("SkipNodeUpdate") and _differs(find_node(state, node), described)
    _check_rights(state, node, service, checks, needs_node=changes_node)
    if changes_node or find_node(state, node) is None:
        put_node(state, described)
    if service is not None and service["Service"]:
        put_service(state, node, service)
    for check in checks:
        put_check(state, check)
    return True


def deregister(state: Draft, node: str, service: str, check: str) -> bool:
    """Deregister a service, a health check or a whole node from the catalog; return True.

    If `service` is set, that service is removed. Otherwise, if `check` is set, that check is
    removed. If neither is set, the node is removed with its services and checks.

    If the service, check or node does not exist, the result depends on the token. With `node:write`
    permission on the node, the call succeeds. Without that permission, the call raises an error.
    """
    if not node:
        raise ConsulError(500, "Must provide node")
    _check_right_to_remove(state, node, service, check)
    if service:
        delete_service(state, node, service)
    elif check:
        delete_check(state, node, check)
    else:
        delete_node(state, node)
    return True


def _prepared(service: Record) -> Record:
    """Validate the service of a registration request, and return the record to store."""
    name, id_ = service.get("Service", ""), service.get("ID", "")
    if id_ and not name:
        raise ConsulError(500, "Must provide service name with ID")
    if service.get("Address", "") in _ANY:
        raise ConsulError(500, "Invalid service address")
    return shape_service({**service, "ID": id_ or name})


def _differs(known: Record | None, described: Record) -> bool:
    """Return whether the node record `described` differs from the stored record `known`.

    The result is True if `known` is None, which means that the node is new.
    """
    return known is None or any(known[name] != described[name] for name in _NODE_FIELDS)


# --- permissions


def _check_rights(
    state: Draft, node: str, service: Record | None, checks: list[Record], *, needs_node: bool
) -> None:
    """Reject a catalog registration if the request lacks the necessary ACL permissions.

    Source: Consul agent/consul/acl.go vetRegisterWithACL.
    """
    access = state.access
    may_node = access.allows("node", node, WRITE)
    if needs_node and not may_node:
        raise denied()
    if service is not None and service["Service"]:
        _need_service(state, service["Service"])
        known = find_service(state, node, service["ID"])
        if known is not None:
            _need_service(state, known["Service"])
    for check in checks:
        _check_right_to_check(state, node, service, check, may_node=may_node)


def _check_right_to_check(
    state: Draft, node: str, service: Record | None, check: Record, *, may_node: bool
) -> None:
    """Reject the request unless its ACL token may register the health check `check`.

    If a check with the same ID exists, the token must also be allowed to replace that check.
    """
    if check["Node"] != node:
        reason = f"Node '{check['Node']}' for check '{check['CheckID']}'"
        raise ConsulError(500, f"{reason} doesn't match register request node '{node}'")
    if not may_change_check(state, node, check["CheckID"]):
        raise denied()
    service_id = check.get("ServiceID", "")
    if not service_id:
        if not may_node:
            raise denied()
    elif service is None or service["ID"] != service_id:
        other = find_service(state, node, service_id)
        if other is not None:
            _need_service(state, other["Service"])


def _check_right_to_remove(state: Draft, node: str, service_id: str, check_id: str) -> None:
    """Reject a deregistration unless the token has `node:write` or `service:write` permission.

    `node:write` permits any deregistration on the node. `service:write` on a service permits only
    the removal of that service or of one of its checks.
    """
    if state.access.allows("node", node, WRITE):
        return
    if service_id:
        service = find_service(state, node, service_id)
        if service is None:
            raise ConsulError(500, f"Unknown service '{service_id}'")
        _need_service(state, service["Service"])
        return
    check = state.record("checks", node.lower(), check_id) if check_id else None
    if check_id and check is None:
        raise ConsulError(500, f"Unknown check '{check_id}'")
    if check is None or not check["ServiceID"]:
        raise denied()
    _need_service(state, check["ServiceName"])


def _need_service(state: Draft, name: str) -> None:
    if not state.access.allows("service", name, WRITE):
        raise denied()


# --- reads


def nodes(state: Reader, meta: dict[str, str], near: str) -> Found:
    """Return the nodes whose metadata contains all the pairs in `meta`.

    Nodes that the request may not read are omitted.
    """
    shown = [
        node
        for node in state.records("nodes")
        if has_meta(node, meta) and state.access.allows("node", node["Node"], READ)
    ]
    return state.found(by_distance(state, near, shown, lambda node: node["Node"]), "nodes")


def services(state: Reader, meta: dict[str, str]) -> Found:
    """Return a mapping from each service name to that service's tags.

    Services that the request's token may not read are omitted. Only instances on nodes whose
    metadata contains all the pairs in `meta` are considered.
    """
    shown: dict[str, dict[str, None]] = {}
    passed: dict[str, bool] = {}
    for key, service in state.items("services"):
        if meta and key[0] not in passed:
            passed[key[0]] = has_meta(state.record("nodes", key[0]) or {}, meta)
        name = service["Service"]
        if (not meta or passed[key[0]]) and state.access.allows("service", name, READ):
            shown.setdefault(name, {}).update(dict.fromkeys(service["Tags"] or ()))
    value = {name: list(tags) for name, tags in shown.items()}
    return state.found(value, *(("nodes", "services") if meta else ("services",)))


def service(state: Reader, name: str, tags: list[str], meta: dict[str, str], near: str) -> Found:
    """Return the instances of the service `name`, each with the fields of its node.

    An instance must have all `tags`, and its node must have all the metadata in `meta`. If `near`
    names a node, instances are sorted by estimated round-trip time from that node. Instances that
    the request may not read are omitted.
    """
    index, watch = service_index(state, name, "nodes", "services")
    shown = [
        tagged(describe_instance(node, instance))
        for node, instance in instances_of(state, name)
        if has_tags(instance, tags)
        and has_meta(node, meta)
        and state.access.allows("node", node["Node"], READ)
        and state.access.allows("service", instance["Service"], READ)
    ]
    return Found(by_distance(state, near, shown, lambda entry: entry["Node"]), index, watch)


def node(state: Reader, name: str) -> Found:
    """Return `[node, services]` for the node `name`.

    `Found.value` is None if the node is unknown, or if the token lacks `node:read` for the node.
    Services that the request may not read are omitted.
    """
    record = find_node(state, name)
    if record is None or not state.access.allows("node", record["Node"], READ):
        return Found(None, 0, tables_watch("nodes"))
    shown = [
        tagged(describe_service(service))
        for service in services_of(state, name)
        if state.access.allows("service", service["Service"], READ)
    ]
    return state.found([record, shown], "nodes", "services")


def holdings(state: Reader, name: str) -> Found:
    """Return the node `name` with its services and checks, in their stored form.

    The `consul` service and the `serfHealth` check are omitted, because the leader manages them,
    not the node's agent. The returned `Found` has the value None if the node is unknown, or if the
    request's token lacks `node:read`.

    A service and its checks are included only if the token has `service:read` for the service, or
    `node:write` for the node. The second case exists for the node's agent, whose token has
    `node:write`. The agent must be able to list an obsolete service in order to deregister the
    service.
    """
    record = find_node(state, name)
    if record is None or not state.access.allows("node", record["Node"], READ):
        return Found(None, 0)
    services = [service for service in services_of(state, name) if service["ID"] != CONSUL]
    checks = [
        check
        for check in checks_of(state, name)
        if check["CheckID"] != SERF_HEALTH and check["ServiceID"] != CONSUL
    ]
    if not state.access.allows("node", record["Node"], WRITE):
        services = [
            service
            for service in services
            if state.access.allows("service", service["Service"], READ)
        ]
        checks = [*readable(state, checks)]
    return Found([record, services, checks], 0)


def nothing(state: Reader) -> Found:  # noqa: ARG001 (for features without records)
    """Return an empty list, as the response for a Consul feature that Shoal does not implement."""
    return Found([], 0)


CALLS: Final = (register, deregister, nodes, services, service, node, holdings, nothing)
