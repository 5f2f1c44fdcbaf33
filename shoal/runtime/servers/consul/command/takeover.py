"""Imports a HashiCorp Consul snapshot into a cluster through the HTTP API.

An imported record replaces an existing record with the same name or ID. However, a catalog node is
left unchanged if its agent has already joined the cluster. Nothing is deleted.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, TypeAlias

from shoal.runtime.servers.consul.command.client import Client, RequestError
from shoal.runtime.servers.consul.state import autopilot

Record: TypeAlias = dict[str, Any]

#: The ID of the built-in management policy, which every cluster has.
_MANAGEMENT: Final = "00000000-0000-0000-0000-000000000001"

_NODE: Final = ("Node", "Address", "NodeMeta", "TaggedAddresses")
_SERVICE: Final = (
    "ID",
    "Service",
    "Tags",
    "Address",
    "TaggedAddresses",
    "Meta",
    "Port",
    "Weights",
    "EnableTagOverride",
)
_CHECK: Final = ("CheckID", "Name", "Status", "Notes", "Output", "ServiceID")


def take_over(client: Client, records: Mapping[str, list[Record]]) -> Iterator[str]:
    """Import the records of a HashiCorp Consul snapshot; yield a summary line per record type.

    Raises:
        RequestError: The agent is unreachable, or rejects a request. The import can be retried.
    """
    if records["tokens"] or len(records["policies"]) > 1:
        try:
            client.get("/v1/acl/policies")
        except RequestError as error:
            if "ACL support disabled" not in str(error):
                raise
            yield "no policies, roles or tokens imported: ACLs are disabled in this cluster"
        else:
            yield from _rights(client, records)
    yield f"queries: {_queries(client, records['queries'])}"
    yield f"nodes: {_nodes(client, records['registrations'])}"
    for record in records["keys"]:
        path = f"/v1/kv/{record['Key']}"
        client.ask("PUT", path, record["Value"], {"flags": str(record["Flags"])})
    yield f"keys: {len(records['keys'])}"


def omission_warnings(omitted: Mapping[str, list[Any]]) -> Iterator[str]:
    """Yield warnings about the parts of a snapshot that are not imported.

    There is one warning for each record type in `omitted` that has records. The record type
    "autopilot" is an exception: it gets one warning for each autopilot setting that differs from
    its default.
    """
    for kind, records in omitted.items():
        if kind == "autopilot":
            for record in records:
                for name, default in autopilot.DEFAULT.items():
                    if (value := record.get(name, default)) != default:
                        setting = f"the autopilot setting {name}"
                        yield f"{setting} is not imported ({json.dumps(value)} in the snapshot)"
        elif records:
            yield f"{kind} are not imported ({len(records)} in the snapshot)"


def _rights(client: Client, records: Mapping[str, list[Record]]) -> Iterator[str]:
    """Import ACL policies, roles and tokens; yield a summary line for each record type.

    Policies and roles do not keep their IDs from the snapshot, so the import requests refer to them
    by name. A token is skipped if it has legacy rules, has an expiration time, or was created by a
    login.
    """
    policies = [record for record in records["policies"] if record["ID"] != _MANAGEMENT]
    names = {record["ID"]: record["Name"] for record in records["policies"] + records["roles"]}

    def body_of(record: Record, *fields: str) -> Record:
        body = {field: record[field] for field in fields}
        for links in ("Policies", "Roles"):
            if links in record:
                known_ids = [link["ID"] for link in record[links] or () if link["ID"] in names]
                body[links] = [{"Name": names[id_]} for id_ in known_ids]  # skip deleted records
        identities = ("ServiceIdentities", "NodeIdentities")
        return body | {field: record[field] for field in identities if record.get(field)}

    known = {each["Name"]: each["ID"] for each in client.get("/v1/acl/policies")}
    for record in policies:
        body = {name: record[name] for name in ("Name", "Description", "Rules", "Datacenters")}
        _put(client, "/v1/acl/policy", known.get(record["Name"], ""), body)
    yield f"policies: {len(policies)}"
    known = {each["Name"]: each["ID"] for each in client.get("/v1/acl/roles")}
    for record in records["roles"]:
        role = body_of(record, "Name", "Description")
        _put(client, "/v1/acl/role", known.get(record["Name"], ""), role)
    yield f"roles: {len(records['roles'])}"
    ids = {each["AccessorID"] for each in client.get("/v1/acl/tokens")}
    count = 0
    for record in records["tokens"]:
        if record.get("ExpirationTime") or record.get("AuthMethod") or record.get("Rules"):
            continue  # such a token expires, or belongs to a record that is not imported
        token = body_of(record, "AccessorID", "SecretID", "Description", "Local")
        id_ = record["AccessorID"] if record["AccessorID"] in ids else ""
        try:
            _put(client, "/v1/acl/token", id_, token)
        except RequestError as error:
            if "in use" not in str(error):  # both clusters have the same management token
                raise
        count += 1
    left = len(records["tokens"]) - count
    yield f"tokens: {count}" + (f" ({left} expiring or legacy tokens skipped)" if left else "")


def _put(client: Client, path: str, id_: str, body: Record) -> None:
    client.put(f"{path}/{id_}" if id_ else path, body)


def _queries(client: Client, records: Sequence[Record]) -> str:
    """Import prepared queries; return a string with the numbers imported and skipped.

    An unnamed query that is not a template is skipped, because such a query must be bound to a
    session, and sessions are not imported.
    """
    known = {_query_key(each): each["ID"] for each in client.get("/v1/query")}
    wanted = [record for record in records if record["Name"] or record["Template"]["Type"]]
    for record in wanted:
        body = {name: record[name] for name in ("Name", "Token", "Service", "DNS", "Template")}
        id_ = known.get(_query_key(record))
        method, path = ("PUT", f"/v1/query/{id_}") if id_ else ("POST", "/v1/query")
        client.ask(method, path, json.dumps(body).encode())
    skipped = len(records) - len(wanted)
    note = f" ({skipped} unnamed queries bound to sessions skipped)" if skipped else ""
    return f"{len(wanted)}{note}"


def _query_key(query: Record) -> tuple[str, bool]:
    """Return the pair (lowercase name, is a template), which identifies a prepared query.

    A query template and an ordinary prepared query with the same name have different keys.
    """
    return query["Name"].lower(), bool(query["Template"]["Type"])


def _nodes(client: Client, records: Sequence[Record]) -> int:
    """Register a snapshot's nodes, services and checks in the catalog; return the node count.

    Node IDs are omitted, so that the Shoal agent that later starts on each node can register under
    the same node name. Checks keep the status that they have in the snapshot, but `serfHealth`
    checks are not imported. A node whose agent has already joined is left unchanged. The server
    nodes of the Consul cluster that wrote the snapshot are not imported.
    """
    here = {member["Name"] for member in client.get("/v1/agent/members")}
    gone = {part["Node"] for part in records if (part["Service"] or {}).get("ID") == "consul"}
    wanted = [part for part in records if part["Node"] not in here | gone]
    for part in wanted:
        body = {field: part[field] for field in _NODE if part[field]}
        if part["Service"]:
            body["Service"] = {field: part["Service"].get(field) for field in _SERVICE}
        if part["Check"]:
            body["Check"] = {field: part["Check"].get(field) for field in _CHECK}
        if not part["Check"] or part["Check"]["CheckID"] != "serfHealth":
            client.put("/v1/catalog/register", body)
    return len({part["Node"] for part in wanted})
