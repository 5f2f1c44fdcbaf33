"""Policies and roles: `/v1/acl/policy` and `/v1/acl/role`.

Source: Consul agent/consul/acl_endpoint.go.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from hashlib import blake2b
from typing import Any, Final, NoReturn

import msgpack

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.policies import BadRules, read_rules
from shoal.runtime.servers.consul.rules.text import check_uuid
from shoal.runtime.servers.consul.state.access import READ, WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.primary import check_home
from shoal.runtime.servers.consul.state.reader import Found, Reader
from shoal.runtime.servers.consul.state.rights import ACL, GLOBAL_MANAGEMENT
from shoal.runtime.servers.consul.state.tree import Record

_NAME: Final = re.compile(r"[A-Za-z0-9\-_]{1,128}")
_ROLE_NAME: Final = re.compile(r"[A-Za-z0-9\-_]{1,256}")
_IDENTITY: Final = re.compile(r"[a-z0-9]([a-z0-9\-_]{0,254}[a-z0-9])?")
_ALLOWED: Final = "Only alphanumeric characters, '-' and '_' are allowed"


# --- policies


def put_policy(state: Draft, policy: Record, is_new: bool) -> Record:
    """Create or update an ACL policy, and return the policy as Consul's HTTP API shows it."""
    need(state.access, "acl", "", WRITE)
    id_, name = policy["ID"], policy["Name"]
    check_home(state, "policies", "" if is_new else id_)
    if not name:
        _refuse("Invalid Policy: no Name is set")
    if not _NAME.fullmatch(name):
        _refuse(f"Invalid Policy: invalid Name. {_ALLOWED}")
    known = None if is_new else state.record("policies", id_)
    if not is_new and known is None:
        _refuse(f"cannot find policy {id_}")
    if id_ == GLOBAL_MANAGEMENT:
        assert known is not None
        if policy["Datacenters"]:
            _refuse(f"Changing the Datacenters of the {known['Name']} policy is not permitted")
        if policy["Rules"] != known["Rules"]:
            text = "Changing the Rules for the builtin global-management policy is not permitted"
            _refuse(text)
    other = policy_by_name(state, name)
    if other is not None and other["ID"] != id_:
        _refuse(f'Invalid Policy: A Policy with Name "{name}" already exists')
    if id_ != GLOBAL_MANAGEMENT:
        _check_rules(state, policy["Rules"])
    state.put(policy, "policies", id_, is_change=True)
    _touch(state, "policies")
    return describe_policy(state.record("policies", id_))


def delete_policy(state: Draft, id_: str) -> bool:
    """Delete a policy; a well-formed but unknown ID is ignored."""
    need(state.access, "acl", "", WRITE)
    if id_ == GLOBAL_MANAGEMENT:
        _refuse("Delete operation not permitted on the builtin global-management policy")
    check_id(id_, "policy")
    check_home(state, "policies", id_)
    if state.delete("policies", id_):
        _touch(state, "policies")
    return True


def policy(state: Reader, id_: str, name: str) -> Found:
    """Return a policy by its ID or its name, or None."""
    need(state.access, "acl", "", READ)
    if id_:
        check_id(id_, "policy")
    record = state.record("policies", id_) if id_ else policy_by_name(state, name)
    return state.found(None if record is None else describe_policy(record), "policies")


def policies(state: Reader) -> Found:
    """Return all ACL policies, without their `Rules` fields."""
    need(state.access, "acl", "", READ)
    shown = []
    for record in state.records("policies"):
        policy = describe_policy(record)
        del policy["Rules"]
        shown.append(policy | {"Datacenters": record["Datacenters"]})
    return state.found(shown, "policies")


def policy_by_name(state: Reader, name: str) -> Record | None:
    """Return a policy by its name, or None."""
    return next(state.matching(name, "policies"), None)


def describe_policy(record: Record | None) -> Record:
    """Convert a stored policy to the form that Consul's HTTP API returns."""
    assert record is not None
    shown: Record = {name: record[name] for name in ("ID", "Name", "Description", "Rules")}
    if record["Datacenters"]:
        shown["Datacenters"] = record["Datacenters"]
    return shown | stamps(record)


def _check_rules(state: Reader, text: str) -> None:
    try:
        read_rules(text, capitals=state.checks_records)
    except BadRules as error:
        raise ConsulError(500, str(error)) from None


# --- roles


def put_role(state: Draft, role: Record, is_new: bool) -> Record:
    """Write a role, and return the stored role in the response format."""
    need(state.access, "acl", "", WRITE)
    id_, name = role["ID"], role["Name"]
    check_home(state, "roles", "" if is_new else id_)
    if not is_new and state.record("roles", id_) is None:
        _refuse(f"cannot find role {id_}")
    if not name:
        _refuse("Invalid Role: no Name is set")
    if not _ROLE_NAME.fullmatch(name):
        _refuse(f"Invalid Role: invalid Name. {_ALLOWED}")
    other = role_by_name(state, name)
    if other is not None and other["ID"] != id_:
        _refuse(f'Invalid Role: A Role with Name "{name}" already exists')
    role = role | {"Policies": link_policies(state, role["Policies"])}
    check_identities(role)
    role = role | distinct_identities(role)
    state.put(role, "roles", id_, is_change=True)
    _touch(state, "roles")
    return describe_role(state, state.record("roles", id_))


def delete_role(state: Draft, id_: str) -> bool:
    """Delete a role; a well-formed but unknown ID is ignored."""
    need(state.access, "acl", "", WRITE)
    check_id(id_, "role")
    check_home(state, "roles", id_)
    if state.delete("roles", id_):
        _touch(state, "roles")
    return True


def role(state: Reader, id_: str, name: str) -> Found:
    """Return a role by its ID or its name, or None."""
    need(state.access, "acl", "", READ)
    if id_:
        check_id(id_, "role")
    record = state.record("roles", id_) if id_ else role_by_name(state, name)
    return state.found(None if record is None else describe_role(state, record), "roles")


def roles(state: Reader, policy_id: str) -> Found:
    """Return the roles that link to the policy `policy_id`, or all roles if `policy_id` is ""."""
    need(state.access, "acl", "", READ)
    shown = [
        describe_role(state, record)
        for record in state.records("roles")
        if not policy_id or policy_id in record["Policies"]
    ]
    return state.found(shown, "roles")


def role_by_name(state: Reader, name: str) -> Record | None:
    """Return a role by its name, or None."""
    return next(state.matching(name, "roles"), None)


def describe_role(state: Reader, record: Record | None) -> Record:
    """Convert a stored ACL role to its representation in HTTP API responses."""
    assert record is not None
    shown: Record = {name: record[name] for name in ("ID", "Name", "Description")}
    return shown | described_links(state, record) | stamps(record)


# --- shared by tokens and roles


def link_policies(state: Reader, links: Iterable[Record]) -> list[str]:
    """Resolve policy links to a list of policy IDs without duplicates.

    Each link identifies a policy by `ID` or by `Name`.

    Raises:
        ConsulError: A linked policy is unknown.
    """
    found: dict[str, None] = {}
    for link in links:
        if id_ := link.get("ID", ""):
            if state.record("policies", id_) is None:
                _refuse(f'No such ACL policy with ID "{id_}"')
        else:
            record = policy_by_name(state, link.get("Name", ""))
            if record is None:
                _refuse(f'No such ACL policy with name "{link.get("Name", "")}"')
            id_ = record["ID"]
        found[id_] = None
    return list(found)


def check_identities(owner: Record) -> None:
    """Validate the service identities and node identities of the token or role `owner`.

    Raises:
        ConsulError: An identity is invalid.
    """
    for kind, field in (("Service", "ServiceName"), ("Node", "NodeName")):
        for identity in owner[f"{kind}Identities"]:
            name = identity.get(field, "")
            if not name:
                _refuse(f"{kind} identity is missing the {kind.lower()} name field on this token")
            if not _IDENTITY.fullmatch(name):
                _refuse(f'{kind} identity "{name}" has an invalid name. {_ALLOWED}')
    for identity in owner["NodeIdentities"]:
        if not identity.get("Datacenter"):
            _refuse("Node identity is missing the datacenter field on this token")


def distinct_identities(owner: Record) -> Record:
    """Return the service and node identities of a token or role, deduplicated and sorted."""
    services: dict[str, Record] = {}
    for identity in owner["ServiceIdentities"]:
        name, places = identity["ServiceName"], identity.get("Datacenters")
        known = services.get(name)
        if known is not None:  # no list means all datacenters
            theirs = known.get("Datacenters")
            places = sorted({*places, *theirs}) if places and theirs else None
        services[name] = {
            field: value
            for field, value in (("ServiceName", name), ("Datacenters", places))
            if value
        }
    nodes = {(node["NodeName"], node["Datacenter"]): node for node in owner["NodeIdentities"]}
    return {
        "ServiceIdentities": [services[name] for name in sorted(services)],
        "NodeIdentities": [nodes[key] for key in sorted(nodes)],
    }


def described_links(state: Reader, owner: Record) -> Record:
    """Return the policy links, role links and identities of `owner`, formatted for a response.

    `owner` is an ACL token or role. Each link has the ID and the current name of the linked policy
    or role. Links to deleted policies and roles are omitted.
    """
    shown: dict[str, Any] = {}
    for field, table in (("Policies", "policies"), ("Roles", "roles")):
        records = (state.record(table, id_) for id_ in owner.get(field, ()))
        links = [{"ID": link["ID"], "Name": link["Name"]} for link in records if link is not None]
        if links:
            shown[field] = links
    for field in ("ServiceIdentities", "NodeIdentities"):
        if owner[field]:
            shown[field] = owner[field]
    return shown


def stamps(record: Record) -> Record:
    """Return the `Hash`, `CreateIndex` and `ModifyIndex` fields of a record."""
    content = {name: value for name, value in record.items() if not name.endswith("Index")}
    return {
        "Hash": blake2b(msgpack.packb(content), digest_size=16).hexdigest(),
        "CreateIndex": record["CreateIndex"],
        "ModifyIndex": record["ModifyIndex"],
    }


def check_id(id_: str, what: str) -> None:
    """Validate the ID of an ACL record; `what` names the record type in the error message.

    Raises:
        ConsulError: `id_` is not a UUID.
    """
    if (fault := check_uuid(id_)) is not None:
        _refuse(f"failed acl {what} lookup: {fault}")


def _touch(state: Draft, table: str) -> None:
    state.touch(table)
    state.touch(ACL)


def _refuse(text: str) -> NoReturn:
    raise ConsulError(500, text)


CALLS: Final = (
    put_policy,
    delete_policy,
    policy,
    policies,
    put_role,
    delete_role,
    role,
    roles,
)
