"""The functions that write and delete catalog records, including cascading deletions.

The tables of nodes, services and checks each have a last-change index, and so does each service.
Blocking queries watch these indexes. A write updates the index of its table, and normally the index
of each affected service. (Moving a check to another service does not update the old service's
index.) When a service loses its last instance, the service's index is deleted. The write then
updates the index `VANISHED`, which all removed services share.

Once all servers support per-record ACL checks (`Draft.checks_records`), a client that replaces a
record needs permission for both the old and the new version of the record. Deleting dependent
records, such as a node's services and checks, needs no additional permission.

Deviation from Consul: Shoal requires permission for both the old and the new name of a renamed
node. Consul checks only the new name. In Consul, a client with write permission for the new name
can therefore replace another node by registering that node's ID.

Source: Consul agent/consul/state/catalog.go.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from shoal.runtime.servers.consul.errors import ConsulError, denied
from shoal.runtime.servers.consul.rules.definitions import Invalid, read_weights
from shoal.runtime.servers.consul.state.access import WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.inventory import (
    check_binding,
    checks_by_service,
    checks_of,
    find_node,
    find_service,
    node_binding,
    services_of,
)
from shoal.runtime.servers.consul.state.tree import SERVICE, VANISHED, Record

CRITICAL: Final = "critical"


def put_node(state: Draft, node: Record) -> None:
    """Write a catalog node.

    If a node with the same ID is registered under another name, that node is first deleted with its
    services and checks.
    """
    name, id_ = node["Node"], node["ID"]
    before = find_node(state, name)
    _need(state, "node", name, *(() if before is None else (before["Node"],)))
    if id_:
        known = _node_with_id(state, id_)
        if known is not None and known["Node"].lower() != name.lower():
            _need(state, "node", known["Node"])
            _check_name(state, node, f'Node ID: "{id_}" ({node["Address"]})', may_adopt=False)
            _delete_node(state, known["Node"])
        elif known is None:
            _check_name(state, node, f'Node ID: "{id_}"', may_adopt=True)
        state.put({"Node": name}, "nodeids", id_.lower())
    if before is not None and before["ID"].lower() not in {"", id_.lower()}:
        state.delete("nodeids", before["ID"].lower())  # the previous node with this name
    if state.put(node, "nodes", name.lower()):
        state.touch("nodes")
        _touch_services(state, name)


def _node_with_id(state: Draft, id_: str) -> Record | None:
    """Return the node whose ID is `id_`, or None."""
    known = state.record("nodeids", id_.lower())
    node = None if known is None else find_node(state, known["Node"])
    # Old data may map an ID to a node name that now belongs to another node.
    return node if node is not None and node["ID"].lower() == id_.lower() else None


def put_service(state: Draft, node: str, service: Record) -> None:
    """Add a service instance to a node in the catalog, or update the instance."""
    if find_node(state, node) is None:
        raise ConsulError(500, "Missing node registration")
    old = find_service(state, node, service["ID"])
    _need(state, "service", service["Service"], *(() if old is None else (old["Service"],)))
    if state.put(service, "services", node.lower(), service["ID"]):
        if old is not None and old["Service"] != service["Service"]:
            _forget_instance(state, node, old)
        state.put({}, "instances", service["Service"].lower(), node.lower(), service["ID"])
        state.touch("services")
        state.touch(SERVICE, service["Service"].lower())


def put_check(state: Draft, check: Record) -> None:
    """Write a health check to the catalog; the check belongs to a node or to a service."""
    node = check["Node"]
    owner = find_node(state, node)
    if owner is None:
        raise ConsulError(500, "Missing node registration")
    if not check["CheckID"]:
        raise ConsulError(500, "failed inserting check: object missing primary index")
    service, service_id = None, check.get("ServiceID", "")
    if service_id:
        service = find_service(state, node, service_id)
        if service is None:
            text = f'Missing service registration on node "{node}"'
            raise ConsulError(500, f"failed inserting check: {text}")
    record = {
        "Node": node,
        "CheckID": check["CheckID"],
        "Name": check.get("Name", ""),
        "Status": check.get("Status") or CRITICAL,
        "Notes": check.get("Notes", ""),
        "Output": check.get("Output", ""),
        "ServiceID": service_id,
        "ServiceName": check.get("ServiceName", "") if service is None else service["Service"],
        "ServiceTags": check.get("ServiceTags") if service is None else service["Tags"],
        "Type": check.get("Type", ""),
        "ExposedPort": check.get("ExposedPort", 0),
        "Definition": check.get("Definition", {}),
    }
    old = state.record("checks", node.lower(), check["CheckID"])
    for each in (record, *(() if old is None else (old,))):
        if each["ServiceID"]:
            _need(state, "service", each["ServiceName"])
        else:
            _need(state, "node", each["Node"], owner["Node"])
    _index_by_name(state, record)
    if state.put(record, "checks", node.lower(), check["CheckID"]):
        state.touch("checks")
        _touch_checked(state, record)
    if record["Status"] == CRITICAL:
        state.end_sessions(check_binding(node, check["CheckID"]))


def delete_node(state: Draft, node: str) -> None:
    """Delete a node with its services, checks, coordinates and sessions."""
    record = find_node(state, node)
    if record is not None:
        _need(state, "node", record["Node"])
        _delete_node(state, node)


def _delete_node(state: Draft, node: str) -> None:
    record = find_node(state, node)
    assert record is not None
    services = [*services_of(state, node)]
    checks = checks_by_service(state, node)
    left = Counter(service["Service"].lower() for service in services)
    for service in services:
        left[service["Service"].lower()] -= 1
        may_vanish = not left[service["Service"].lower()]
        _delete_service(state, node, service, checks.get(service["ID"], []), may_vanish=may_vanish)
    for check in checks_of(state, node):
        _delete_check(state, check)
    for coordinate in state.records("coordinates", node.lower()):
        state.delete("coordinates", node.lower(), coordinate["Segment"])
        state.touch("coordinates")
    if record["ID"]:
        state.delete("nodeids", record["ID"].lower())
    state.delete("nodes", node.lower())
    state.touch("nodes")
    state.end_sessions(node_binding(node))
    state.end_sessions(f"node:{record['Node']}")  # the binding name that old data uses


def delete_service(state: Draft, node: str, service_id: str) -> None:
    """Delete a service instance of a node, and that instance's checks."""
    service = find_service(state, node, service_id)
    if service is not None:
        _need_either(state, node, service["Service"])
        id_ = service["ID"]
        checks = state.matching(id_, "checks", node.lower())
        own = [check for check in checks if check["ServiceID"] == id_]
        _delete_service(state, node, service, own)


def _delete_service(
    state: Draft, node: str, service: Record, checks: list[Record], *, may_vanish: bool = True
) -> None:
    """Delete a service instance of `node`, and the health checks in `checks`.

    Pass `may_vanish=False` if the service is known to have another instance. The default, True,
    means that this instance may be the last instance of the service.
    """
    for check in checks:
        _delete_check(state, check)
    state.delete("services", node.lower(), service["ID"])
    state.touch("services")
    state.touch("checks")
    _forget_instance(state, node, service, may_vanish=may_vanish)


def delete_check(state: Draft, node: str, check_id: str) -> None:
    """Delete a check, and invalidate the sessions that are bound to the check."""
    check = state.record("checks", node.lower(), check_id)
    if check is not None:
        _need_either(state, node, check["ServiceName"] if check["ServiceID"] else "")
        _delete_check(state, check)


def _delete_check(state: Draft, check: Record) -> None:
    _touch_checked(state, check)
    state.delete(*_by_name(check))
    state.delete("checks", check["Node"].lower(), check["CheckID"])
    state.touch("checks")
    state.end_sessions(check_binding(check["Node"], check["CheckID"]))


def _need(state: Draft, kind: str, *names: str) -> None:
    """Raise an error unless the request's ACL token may write each resource in `names`.

    `kind` is the resource type, such as "node". The check is skipped if `state.checks_records` is
    false, which can happen during a rolling upgrade.
    """
    for name in names if state.checks_records else ():
        need(state.access, kind, name, WRITE)


def _need_either(state: Draft, node: str, service: str) -> None:
    """Reject a request that has write permission on neither `node` nor `service`.

    If `service` is "", only the permission on `node` counts. The check is skipped if
    `state.checks_records` is false, which can happen during a rolling upgrade.
    """
    record = find_node(state, node)
    name = node if record is None else record["Node"]
    if (
        state.checks_records
        and not state.access.allows("node", name, WRITE)
        and not (service and state.access.allows("service", service, WRITE))
    ):
        raise denied()


def shape_service(service: Record) -> Record:
    """Return a service with all fields in their stored order, and defaults for missing fields."""
    # An empty `Kind` is omitted, so that old records keep the same encoding.
    kind = {"Kind": service["Kind"]} if service.get("Kind") else {}
    return kind | {
        "ID": service.get("ID", ""),
        "Service": service.get("Service", ""),
        "Tags": service.get("Tags"),
        "Address": service.get("Address", ""),
        "TaggedAddresses": service.get("TaggedAddresses") or None,
        "Meta": service.get("Meta") or None,
        "Port": service.get("Port", 0),
        "SocketPath": service.get("SocketPath", ""),
        "Weights": _weights(service.get("Weights")),
        "EnableTagOverride": service.get("EnableTagOverride", False),
    }


def _weights(given: Record | None) -> Record:
    """Return a service's weights, or the default weights if the given weights are invalid."""
    try:
        return read_weights(given)
    except Invalid:
        return read_weights(None)


def _check_name(state: Draft, node: Record, whose: str, *, may_adopt: bool) -> None:
    """Reject a node whose name belongs to a live node with a different ID.

    A node is live if it has a `serfHealth` check that is not critical. If `may_adopt` is true,
    `node` may take over the name of a live node that has no ID. `whose` is the text that identifies
    `node` in the error message.
    """
    known = find_node(state, node["Node"])
    if known is None or known["ID"].lower() == node["ID"].lower():
        return
    if not known["ID"] and may_adopt:
        return
    health = state.record("checks", node["Node"].lower(), "serfHealth")
    if health is not None and health["Status"] != CRITICAL:
        owner = f"{known['ID']} with name {known['Node']} ({known['Address']})"
        reserved = f"Node name {node['Node']} is reserved by node {owner}"
        text = f"failed inserting node: Error while renaming {whose}: {reserved}"
        raise ConsulError(500, text)


# --- indexes


def _by_name(check: Record) -> tuple[str, ...]:
    """Return the key of the health check `check` in the index of checks by service name.

    That secondary index lists the checks that have a service name but no service ID. The key is
    `("named", service name, node, check ID)`.
    """
    return "named", check["ServiceName"].lower(), check["Node"].lower(), check["CheckID"]


def _index_by_name(state: Draft, check: Record) -> None:
    """Update a health check's entry in the secondary index `named`.

    The index `named` lists only the health checks that have a service name but no service ID.
    """
    old = state.record("checks", check["Node"].lower(), check["CheckID"])
    if old is not None and _by_name(old) != _by_name(check):
        state.delete(*_by_name(old))
    if check["ServiceName"] and not check["ServiceID"]:
        state.put({}, *_by_name(check))
    else:
        state.delete(*_by_name(check))


def _touch_services(state: Draft, node: str) -> None:
    """Mark each service of a node as changed, by updating the index that blocking queries use.

    Repeated calls for the same node have no effect until the next `state.commit()`. Skipping those
    calls is safe, because `put_service` updates the index of any service that is written in the
    meantime.
    """
    if state.begins("touching services", node.lower()):
        for service in services_of(state, node):
            state.touch(SERVICE, service["Service"].lower())


def _touch_checked(state: Draft, check: Record) -> None:
    """Update the last-change index of each service whose health depends on `check`."""
    if check["ServiceID"]:
        state.touch(SERVICE, check["ServiceName"].lower())
    else:
        _touch_services(state, check["Node"])


def _forget_instance(state: Draft, node: str, service: Record, *, may_vanish: bool = True) -> None:
    """Remove a service instance from the `instances` table, and notify blocking queries.

    Blocking queries watch the service's last-change index, so this function updates that index.
    When the last instance is removed, the service's index is deleted instead. The function then
    updates `VANISHED`, an index that all removed services share.

    The caller passes `may_vanish=False` if the service is known to have another instance.
    """
    name = service["Service"].lower()
    state.delete("instances", name, node.lower(), service["ID"])
    if not may_vanish or state.has_any("instances", name):
        state.touch(SERVICE, name)
    else:
        state.forget(SERVICE, name)
        state.touch(VANISHED)
