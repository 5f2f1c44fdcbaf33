"""Binding rules, which grant roles, service identities and node identities at login.

The behavior follows Consul's documentation of binding rules and the responses of Consul 1.7.3.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

from attrs import frozen

from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.filters import TEXT, Fields, FilterError, compile_filter

#: The fields that a binding rule's selector may test, for each type of auth method.
FIELDS: Final[Mapping[str, Fields]] = {
    "jwt": {"value": {"*": TEXT}, "list": {"*": [TEXT]}},
    "kubernetes": {"serviceaccount": dict.fromkeys(("namespace", "name", "uid"), TEXT)},
}

#: The types of binding rules, each with the pattern that a bound name must match.
BIND_TYPES: Final = {
    "service": re.compile(r"[a-z0-9]([a-z0-9\-_]{0,254}[a-z0-9])?"),
    "node": re.compile(r"[a-z0-9]([a-z0-9\-_]{0,254}[a-z0-9])?"),
    "role": re.compile(r"[A-Za-z0-9\-_]{1,256}"),
}

#: Matches a variable `${NAME}`, or the escape sequence `$${`.
_VARIABLE: Final = re.compile(r"\$\$\{|\$\{\s*([^{}]*?)\s*\}")


@frozen
class Identity:
    """The identity that an auth method reports for the owner of a bearer token.

    Attributes:
        fields: The values that the selectors of binding rules can test, such as `{"serviceaccount":
            {"name": ...}}`. `FIELDS` defines the structure for each auth method type.
        variables: The values that a binding rule's `BindName` can interpolate, keyed by a variable
            name such as "value.nomad_service".
    """

    fields: Mapping[str, Any]
    variables: Mapping[str, str]


def fill(template: str, variables: Mapping[str, str]) -> str:
    """Substitute the variables in `template`, and convert the result to lower case.

    Raises:
        ValueError: A variable is unknown.

    >>> fill("nomad-${value.job}-tasks", {"value.job": "Web"})
    'nomad-web-tasks'
    """

    def value(found: re.Match[str]) -> str:
        if found[1] is None:
            return "${"
        if found[1] not in variables:
            raise ValueError(f"unknown variable accessed: {found[1]}")
        return variables[found[1]]

    return _VARIABLE.sub(value, template).lower()


def check_rule(rule: Mapping[str, Any], kind: str, variables: Iterable[str]) -> None:
    """Reject an invalid binding rule.

    Args:
        rule: The rule.
        kind: The type of the rule's auth method.
        variables: The names of the variables that the auth method provides for `BindName`.

    Raises:
        ConsulError: The rule is invalid.
    """
    bind_type, bind_name = rule["BindType"], rule["BindName"]
    if not bind_type:
        raise _invalid("no BindType is set")
    if bind_type not in BIND_TYPES:
        raise _invalid(f'unknown BindType "{bind_type}"')
    if not bind_name:
        raise _invalid("no BindName is set")
    try:
        name = fill(bind_name, dict.fromkeys(variables, "fake"))
    except ValueError as error:
        raise _invalid(f"invalid BindName: {error}") from None
    if not BIND_TYPES[bind_type].fullmatch(name):
        raise _invalid("invalid BindName")
    if rule["Selector"]:
        try:
            compile_filter(rule["Selector"], FIELDS[kind])
        except FilterError as error:
            raise ConsulError(500, f"invalid Binding Rule: Selector is invalid: {error}") from None


def bind(
    rules: Iterable[Mapping[str, Any]], kind: str, identity: Identity, datacenter: str
) -> dict[str, Any]:
    """Return the roles and identities that the matching rules grant to a new token.

    Args:
        rules: The binding rules of the auth method.
        kind: The type of the auth method.
        identity: The identity of the client that is logging in, according to the client's bearer
            token.
        datacenter: The local datacenter. Each granted node identity is limited to this datacenter.

    Raises:
        ConsulError: The `BindName` of a matching rule uses an unknown variable, or expands to an
            invalid name.
    """
    links: dict[str, Any] = {"Roles": [], "ServiceIdentities": [], "NodeIdentities": []}
    for rule in rules:
        if rule["Selector"] and not _matches(rule["Selector"], kind, identity):
            continue
        bind_type = rule["BindType"]
        try:
            name = fill(rule["BindName"], identity.variables)
        except ValueError as error:
            text = f'cannot compute "{bind_type}" bind name for bind target: {error}'
            raise ConsulError(500, text) from None
        if not BIND_TYPES[bind_type].fullmatch(name):
            text = f'computed "{bind_type}" bind name for bind target is invalid: "{name}"'
            raise ConsulError(500, text)
        if bind_type == "role":
            links["Roles"].append({"Name": name})
        elif bind_type == "service":
            links["ServiceIdentities"].append({"ServiceName": name})
        else:
            links["NodeIdentities"].append({"NodeName": name, "Datacenter": datacenter})
    return links


def _matches(selector: str, kind: str, identity: Identity) -> bool:
    try:
        return compile_filter(selector, FIELDS[kind])(identity.fields)
    except FilterError:  # the auth method's type changed after the rule was written
        return False


def _invalid(reason: str) -> ConsulError:
    return ConsulError(500, f"Invalid Binding Rule: {reason}")
