"""`shoal consul acl auth-method` and `shoal consul acl binding-rule`."""

from __future__ import annotations

import json
from typing import Final

from shoal.runtime.servers.consul.command.acl.options import id_of, read_value
from shoal.runtime.servers.consul.command.acl.output import (
    Record,
    describe_method,
    describe_rule,
    show,
)
from shoal.runtime.servers.consul.command.line import CommandError, Line

#: `_METHOD` maps each field of an auth method to its command-line option, and `_RULE` does the same
#: for a binding rule.
_METHOD: Final = {
    "Type": "type",
    "Description": "description",
    "DisplayName": "display-name",
    "MaxTokenTTL": "max-token-ttl",
    "TokenLocality": "token-locality",
}
_RULE: Final = {
    "AuthMethod": "method",
    "Description": "description",
    "BindType": "bind-type",
    "BindName": "bind-name",
    "Selector": "selector",
}

#: The fields of an auth method's `Config` that have dedicated options.
_CONFIG: Final = {
    "Host": "kubernetes-host",
    "CACert": "kubernetes-ca-cert",
    "ServiceAccountJWT": "kubernetes-service-account-jwt",
}


def _given(line: Line, options: dict[str, str]) -> Record:
    """Return the record fields that are set on the command line, with their values.

    `options` maps each field name to the name of the field's command-line option.
    """
    return {field: line.get(name) for field, name in options.items() if name in line.values}


def _need(line: Line, *options: str) -> None:
    for name in options:
        if not line.get(name):
            raise CommandError(f"Missing required '-{name}' flag", shows_usage=True)


# --- auth methods


def _method(line: Line, known: Record) -> Record:
    """Return a copy of the auth method `known`, with the command-line options applied."""
    sent: Record = known | {"Name": line.get("name")} | _given(line, _METHOD)
    if "config" in line.values:
        try:
            sent["Config"] = json.loads(read_value(line.get("config"), "-config"))
        except ValueError as error:
            raise CommandError(f"Error parsing JSON for -config: {error}") from None
    given = _given(line, _CONFIG)
    if given:
        values = {field: read_value(value, f"-{_CONFIG[field]}") for field, value in given.items()}
        sent["Config"] = {**sent.get("Config", {}), **values}
    return sent


def method_create(line: Line) -> int:
    """Create an auth method."""
    _need(line, "type", "name")
    return show(line, line.client.put("/v1/acl/auth-method", _method(line, {})), describe_method)


def method_read(line: Line) -> int:
    """Show an auth method."""
    name = id_of(line, "auth-method")
    return show(line, _known_method(line, name), describe_method)


def _known_method(line: Line, name: str) -> Record:
    found: Record | None
    found = line.client.ask("GET", f"/v1/acl/auth-method/{name}", may_lack=True).json
    if found is None:
        raise CommandError(f"Auth method not found with name {name}")
    return dict(found)


def method_update(line: Line) -> int:
    """Change an auth method."""
    name = id_of(line, "auth-method")
    known = _known_method(line, name)
    kept = {"Type": known["Type"]} if line.has("no-merge") else known
    sent = _method(line, kept)
    return show(line, line.client.put(f"/v1/acl/auth-method/{name}", sent), describe_method)


# --- binding rules


def rule_create(line: Line) -> int:
    """Create a binding rule."""
    _need(line, "method", "bind-type", "bind-name")
    sent = line.client.put("/v1/acl/binding-rule", _given(line, _RULE))
    return show(line, sent, describe_rule)


def rule_update(line: Line) -> int:
    """Change a binding rule."""
    path = f"/v1/acl/binding-rule/{id_of(line, 'binding-rule')}"
    known = line.client.get(path)
    kept = {"AuthMethod": known["AuthMethod"]} if line.has("no-merge") else known
    return show(line, line.client.put(path, kept | _given(line, _RULE)), describe_rule)
