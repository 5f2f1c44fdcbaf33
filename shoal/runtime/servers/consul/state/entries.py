"""Transaction operations on nodes, services and checks.

The verbs are `get`, `set`, `cas`, `delete` and `delete-cas`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from attrs import frozen

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.text import check_uuid
from shoal.runtime.servers.consul.state.access import READ, WRITE
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.inventory import (
    describe_service,
    find_node,
    find_service,
    may_change_check,
)
from shoal.runtime.servers.consul.state.reader import Reader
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


@frozen
class _Entry:
    """The functions that implement transaction operations on nodes, services or checks.

    Attributes:
        name: Returns a description of an operation's target record, for error messages.
        find: Returns the stored record that an operation refers to, or None.
        put: Writes the record.
        delete: Deletes the record.
        describe: Converts a stored record to the HTTP response format.
    """

    name: Callable[[Record], str]
    find: Callable[[Reader, Record], Record | None]
    put: Callable[[Draft, Record], None]
    delete: Callable[[Draft, Record], None]
    describe: Callable[[Record], Record]


def _node_record(what: Record) -> Record:
    node = what["Node"]
    return {
        "ID": node.get("ID", ""),
        "Node": node.get("Node", ""),
        "Address": node.get("Address", ""),
        "Datacenter": node["Datacenter"],
        "TaggedAddresses": node.get("TaggedAddresses"),
        "Meta": node.get("Meta"),
    }


def _find_node(state: Reader, what: Record) -> Record | None:
    return find_node(state, what["Node"].get("Node", ""))


def _find_service(state: Reader, what: Record) -> Record | None:
    return find_service(state, what.get("Node", ""), what["Service"].get("ID", ""))


def _find_check(state: Reader, what: Record) -> Record | None:
    check = what["Check"]
    return state.record("checks", check.get("Node", "").lower(), check.get("CheckID", ""))


_KINDS: Final = {
    "Node": _Entry(
        lambda what: f'node "{what["Node"].get("Node", "")}"',
        _find_node,
        lambda state, what: put_node(state, _node_record(what)),
        lambda state, what: delete_node(state, what["Node"].get("Node", "")),
        lambda node: node,
    ),
    "Service": _Entry(
        lambda what: f'service "{what["Service"].get("ID", "")}" on node "{what.get("Node", "")}"',
        _find_service,
        lambda state, what: put_service(
            state, what.get("Node", ""), shape_service(what["Service"])
        ),
        lambda state, what: delete_service(
            state, what.get("Node", ""), what["Service"].get("ID", "")
        ),
        describe_service,
    ),
    "Check": _Entry(
        lambda what: (
            f'check "{what["Check"].get("CheckID", "")}" on node "{what["Check"].get("Node", "")}"'
        ),
        _find_check,
        lambda state, what: put_check(state, {"Node": "", "CheckID": "", **what["Check"]}),
        lambda state, what: delete_check(
            state, what["Check"].get("Node", ""), what["Check"].get("CheckID", "")
        ),
        lambda check: check,
    ),
}


#: For services and checks: the name of the ID field, and the name of the field that is used if the
#: ID is empty.
_IDS: Final = {"Service": ("ID", "Service"), "Check": ("CheckID", "Name")}


def _identified(kind: str, what: Record) -> Record:
    """Return the transaction operation `what`, with a default for a missing service or check ID.

    A service's ID defaults to the service's name, and a check's ID defaults to the check's name.
    """
    if kind not in _IDS:
        return what
    (id_, name), record = _IDS[kind], what[kind]
    return what | {kind: {**record, id_: record.get(id_) or record.get(name, "")}}


def run(state: Reader, kind: str, what: Record) -> list[Record]:
    """Execute one operation of a Consul transaction on a node, service or check.

    `kind` is "Node", "Service" or "Check", and `what` holds the operation's verb and record.

    Return a list with the record that was read or written. The list is empty after a deletion, or
    if the caller's ACL token may not read the record. Writing a service that has neither an ID nor
    a name has no effect, and also returns an empty list.

    Raises:
        ConsulError: The operation is rejected.
    """
    entry, verb = _KINDS[kind], what.get("Verb", "")
    if verb != "get":
        what = _identified(kind, what)
    found = entry.find(state, what)
    if verb == "get":
        may_read = _may_read(state, kind, found or what[kind])
        if found is None:
            raise ConsulError(409, f"{entry.name(what)} doesn't exist")
        return [{kind: entry.describe(found)}] if may_read else []
    assert isinstance(state, Draft), "a write operation was called outside a log entry"
    wanted, index = what[kind].get("ModifyIndex", 0), 0 if found is None else found["ModifyIndex"]
    is_stale = wanted != index or (verb == "delete-cas" and found is None)
    if verb in {"cas", "delete-cas"} and is_stale:
        doing = "set" if verb == "cas" else "delete"
        raise ConsulError(409, f"failed to {doing} {entry.name(what)}, index is stale")
    if verb in {"delete", "delete-cas"}:
        entry.delete(state, what)
        return []
    if verb not in {"set", "cas"}:
        raise ConsulError(409, f'unknown {kind} verb "{verb}"')
    if kind == "Service" and not what[kind]["ID"]:
        return []  # nothing is written, as with a registration
    entry.put(state, what)
    written = entry.find(state, what)
    if written is None or not _may_read(state, kind, written):
        return []
    return [{kind: entry.describe(written)}]


def fault(state: Reader, kind: str, what: Record) -> str:
    """Check one operation of a transaction before the transaction runs.

    For a write, return an error message if the record is invalid or the caller lacks permission.
    Otherwise, return "".
    """
    if what.get("Verb") == "get":
        return ""
    record = what[kind]
    if kind == "Node":
        if not record.get("Node"):
            return "Must provide node"
        if record.get("ID") and check_uuid(record["ID"]) is not None:
            return "Bad node ID: uuid string is wrong length"
    if kind == "Service":
        if record.get("ID") and not record.get("Service"):
            return "Must provide service name with ID"
        # This address is only compared; no socket is bound to it.
        if record.get("Address", "") in {"0.0.0.0", "::", "[::]"}:  # noqa: S104
            return "Invalid service address"
    return "" if _may_write(state, kind, _identified(kind, what)) else "Permission denied"


def _may_read(state: Reader, kind: str, found: Record) -> bool:
    """Return whether the caller's ACL token may read the record `found`."""
    service = found.get("Service" if kind == "Service" else "ServiceName", "")
    if service:
        return state.access.allows("service", service, READ)
    return state.access.allows("node", found.get("Node", ""), READ)


def _may_write(state: Reader, kind: str, what: Record) -> bool:
    """Return whether the request's token may write a node, service or check record.

    `what` is an operation of a transaction, and `what[kind]` is the record to write.

    If the record replaces an existing service or check, the token also needs write permission on
    the existing record.
    """
    record, access = what[kind], state.access
    if kind == "Service":
        known = _find_service(state, what)
        names = [record.get("Service", ""), *(() if known is None else (known["Service"],))]
        return all(access.allows("service", name, WRITE) for name in names)
    node = record.get("Node", "")
    if kind == "Node":
        return access.allows("node", node, WRITE)
    if not may_change_check(state, node, record["CheckID"]):
        return False
    if not (service_id := record.get("ServiceID", "")):
        return access.allows("node", node, WRITE)
    owner = find_service(state, node, service_id)
    name = record.get("ServiceName", "") if owner is None else owner["Service"]
    return access.allows("service", name, WRITE)
