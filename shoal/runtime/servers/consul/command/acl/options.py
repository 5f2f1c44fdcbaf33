"""Converts the options of `shoal consul acl` to full IDs, record fields and ACL rules."""

from __future__ import annotations

import sys
from typing import Final

from shoal.base.parsing.text import read_text_file
from shoal.runtime.servers.consul.command.acl.output import Record
from shoal.runtime.servers.consul.command.line import CommandError, Line
from shoal.runtime.servers.consul.rules.policies import BadRules, translate

#: Maps each ACL record type to its plural, which is the last path segment of its list endpoint.
PLURALS: Final = {
    "auth-method": "auth-methods",
    "binding-rule": "binding-rules",
    "policy": "policies",
    "role": "roles",
    "token": "tokens",
}

#: The length of a full ID. A string of another length is an ID prefix, or a name in `_FIXED`.
_ID_SIZE: Final = 36
_FIXED: Final = {
    ("policy", "global-management"): "00000000-0000-0000-0000-000000000001",
    ("token", "anonymous"): "00000000-0000-0000-0000-000000000002",
}

#: The fields that identify a link to a policy or role, or a service or node identity.
_KEYS: Final = ("ID", "Name", "ServiceName", "NodeName")


def whole_id(line: Line, kind: str, given: str) -> str:
    """Expand the ID prefix `given` to the full ID of an ACL record of type `kind`.

    `given` may also be the name of a built-in record: "global-management" or "anonymous". A
    full-length ID is returned unchanged, without checking that the record exists.

    Raises:
        CommandError: No ID matches, or several do.
    """
    if len(given) == _ID_SIZE:
        return given
    if fixed := _FIXED.get((kind, given)):
        return fixed
    field = "AccessorID" if kind == "token" else "ID"
    ids = [record[field] for record in line.client.get(f"/v1/acl/{PLURALS[kind]}")]
    match [id_ for id_ in ids if id_.startswith(given)]:
        case [id_]:
            return str(id_)
        case []:
            reason = f"No such {kind} ID with prefix: {given}"
        case _:
            reason = f"Partial {kind} ID is not unique"
    raise CommandError(f"Error determining {kind} ID: {reason}")


def links_of(line: Line) -> Record:
    """Return the ACL policies, roles and identities from the command line, as request fields."""
    sent: Record = {}
    for field, kind in (("Policies", "policy"), ("Roles", "role")):
        links = [{"ID": whole_id(line, kind, id_)} for id_ in line.values.get(f"{kind}-id", ())]
        links += [{"Name": name} for name in line.values.get(f"{kind}-name", ())]
        if links:
            sent[field] = links
    if services := line.values.get("service-identity"):
        parts = [text.partition(":") for text in services]
        sent["ServiceIdentities"] = [
            {"ServiceName": name, "Datacenters": rest.split(",") if rest else None}
            for name, _, rest in parts
        ]
    if nodes := line.values.get("node-identity"):
        pairs = [text.partition(":") for text in nodes]
        sent["NodeIdentities"] = [{"NodeName": name, "Datacenter": dc} for name, _, dc in pairs]
    return sent


def merged(known: list[Record] | None, new: list[Record]) -> list[Record]:
    """Merge two lists of policy links, role links, service identities or node identities.

    The result contains the items of `known`, followed by the items of `new`. An item of `known` is
    omitted if an item of `new` has the same ID or name.
    """

    def is_new(link: Record) -> bool:
        return any(name in each and each[name] == link.get(name) for each in new for name in _KEYS)

    return [link for link in known or () if not is_new(link)] + new


def read_value(value: str, subject: str) -> str:
    """Return the content of FILE for `@FILE`, standard input for `-`, and otherwise `value`.

    Raises:
        CommandError: The file cannot be read. The error message includes `subject`, which says what
            was being loaded.
    """
    if value == "-":
        return sys.stdin.read()
    if not value.startswith("@"):
        return value
    try:
        return read_text_file(value[1:])
    except (OSError, ValueError) as error:
        raise CommandError(f"Error loading {subject} from {value[1:]}: {error}") from None


def named(line: Line, kind: str, about: Record) -> Record:
    """Return the `Name` and `Description` fields that the command-line options specify.

    `about` is the existing policy or role that is being updated. `about` is {} if a new record is
    being created, or if `-no-merge` was given. Raise `CommandError` if neither `about` nor the
    options provide a name.
    """
    sent = {
        field: line.get(option)
        for field, option in (("Name", "name"), ("Description", "description"))
        if option in line.values
    }
    if not {**about, **sent}.get("Name"):
        raise CommandError(f"Missing require '-name' flag for a {kind}", shows_usage=True)
    return sent


#: Maps an ACL record type to the only command-line option that selects a record of that type, and
#: to the option's description in error messages. Policies and roles accept `-id` or `-name`.
_NEEDED: Final = {
    "auth-method": ("name", "the -name parameter"),
    "binding-rule": ("id", "the -id parameter"),
    "token": ("id", "the -id of the token"),
}


def id_of(line: Line, kind: str) -> str:
    """Return the ID of the ACL record that the command-line options select.

    The ID of an auth method is its name.
    """
    option, what = _NEEDED.get(kind, ("id", f"either the -id or -name of the {kind}"))
    if line.get(option):
        return line.get(option) if option == "name" else whole_id(line, kind, line.get(option))
    if kind in _NEEDED or not line.get("name"):
        raise CommandError(f"Must specify {what}", shows_usage=True)
    found: str = line.client.get(f"/v1/acl/{kind}/name/{line.get('name')}")["ID"]
    return found


def translated(rules: str) -> str:
    """Translate legacy rules (before Consul 1.4) into the current syntax."""
    try:
        return translate(rules)
    except BadRules as error:
        raise CommandError(f"Error translating rules: {error}") from None
