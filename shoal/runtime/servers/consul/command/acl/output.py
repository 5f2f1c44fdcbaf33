"""Formats ACL records, such as tokens and policies, for the output of `shoal consul acl`."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from shoal.base.parsing.text import printable
from shoal.runtime.servers.consul.command.line import Line

Record: TypeAlias = dict[str, Any]
Describe: TypeAlias = Callable[[Record], str]

#: The fields that only -meta shows.
_META: Final = frozenset({"Hash", "CreateIndex", "ModifyIndex"})

#: The fields of auth methods that are shown only if they are set.
_METHOD: Final = ("DisplayName", "MaxTokenTTL", "TokenLocality")


def show(line: Line, record: Any, describe: Describe, between: str = "\n\n") -> int:
    """Print one ACL record or a list of records, and return the exit code 0.

    With `-format=json`, the output is JSON. Otherwise `describe` formats each record, and `between`
    separates the records.
    """
    if line.get("format") == "json":
        print(json.dumps(record, indent=4))
        return 0
    records = record if isinstance(record, list) else [record]
    if not line.has("meta"):
        records = [{name: each[name] for name in each if name not in _META} for each in records]
    print(between.join(map(describe, records)))
    return 0


def _meta(record: Record) -> list[tuple[str, Any]]:
    """Return the (label, value) rows for a record's hash and indexes, which `-meta` shows."""
    if "Hash" not in record:
        return []
    hash_ = base64.b64decode(record["Hash"]).hex()
    indexes = [("Create Index", record["CreateIndex"]), ("Modify Index", record["ModifyIndex"])]
    return [("Hash", hash_), *indexes]


def _fields(pairs: list[tuple[str, Any]], room: int) -> str:
    return "\n".join(
        f"{f'{name}:':<{room}}{printable(str(value))}".rstrip() for name, value in pairs
    )


def _links(title: str, links: list[Record] | None) -> str:
    if not links:
        return ""
    return f"\n{title}:\n" + "\n".join(f"   {link['ID']} - {link['Name']}" for link in links)


def _identities(record: Record) -> str:
    lines = []
    if services := record.get("ServiceIdentities"):
        places = [", ".join(item.get("Datacenters") or ["all"]) for item in services]
        names = [
            f"   {item['ServiceName']} (Datacenters: {place})"
            for item, place in zip(services, places, strict=True)
        ]
        lines += ["Service Identities:", *names]
    if nodes := record.get("NodeIdentities"):
        names = [f"   {item['NodeName']} (Datacenter: {item['Datacenter']})" for item in nodes]
        lines += ["Node Identities:", *names]
    return "".join(f"\n{line}" for line in lines)


def _time(text: str) -> str:
    """Convert an RFC 3339 timestamp in UTC to the format that Go prints."""
    return text.replace("T", " ").replace("Z", " +0000 UTC")


def describe_token(token: Record, *, is_listed: bool = False) -> str:
    """Format an ACL token for command-line output.

    If `is_listed` is true, use the format for a list of tokens, which adds the `Legacy` field.
    """
    rows = [
        ("AccessorID", token["AccessorID"]),
        ("SecretID", token.get("SecretID", "")),
        ("Description", token["Description"]),
        ("Local", str(token["Local"]).lower()),
        ("Create Time", _time(token["CreateTime"])),
    ]
    if "ExpirationTime" in token:
        rows.append(("Expiration Time", _time(token["ExpirationTime"])))
    if is_listed:
        rows.append(("Legacy", str(token.get("Legacy", False)).lower()))
    rows += _meta(token)
    text = _fields([pair for pair in rows if pair[1] != "" or pair[0] != "SecretID"], 18)
    text += _links("Policies", token.get("Policies")) + _links("Roles", token.get("Roles"))
    return text + _identities(token)


def describe_policy(policy: Record) -> str:
    """Return a policy as text."""
    rows = [
        ("ID", policy["ID"]),
        ("Name", policy["Name"]),
        ("Description", policy["Description"]),
        ("Datacenters", ", ".join(policy.get("Datacenters") or ())),
        *_meta(policy),
    ]
    text = _fields(rows, 14)
    return f"{text}\nRules:\n{policy['Rules']}" if "Rules" in policy else text


def describe_role(role: Record) -> str:
    """Return a role as text."""
    names = ("ID", "Name", "Description")
    text = _fields([(name, role[name]) for name in names] + _meta(role), 14)
    return text + _links("Policies", role.get("Policies")) + _identities(role)


def describe_method(method: Record) -> str:
    """Return an auth method as text."""
    rows = [
        ("Name", method["Name"]),
        ("Type", method["Type"]),
        *((name, method[name]) for name in _METHOD if method.get(name)),
        ("Description", method["Description"]),
    ]
    text = _fields(rows, 14)
    if "Config" not in method:
        return text
    return f"{text}\nConfig:\n{json.dumps(method['Config'], indent=2)}"


def describe_rule(rule: Record) -> str:
    """Return a binding rule as text."""
    names = ("ID", "AuthMethod", "Description", "BindType", "BindName", "Selector")
    return _fields([(name, rule[name]) for name in names], 14)


def listed(describe: Describe) -> Describe:
    """Wrap the formatter `describe` so that it formats an ACL record as one item of a listing.

    The first field's value becomes the heading, and the other fields are indented below it.
    """

    def indent(record: Record) -> str:
        first, *rest = describe(record).split("\n")
        return "\n   ".join([f"{first.partition(':')[2].strip()}:", *rest])

    return indent


def describe_listed(record: Record, describe: Describe) -> str:
    """Format a policy or role as a list item: the name, then the other fields indented.

    >>> print(describe_listed({"ID": "1", "Name": "web", "Description": "d"}, describe_role))
    web:
       ID:           1
       Description:  d
    """
    lines = [line for line in describe(record).split("\n") if not line.startswith("Name:")]
    return "\n   ".join([f"{record['Name']}:", *lines])
