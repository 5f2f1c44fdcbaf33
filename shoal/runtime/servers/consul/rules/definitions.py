"""Parses and validates the service and check definitions that clients send to agents.

Source: Consul agent/structs/service_definition.go, check_type.go; agent/agent.go.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_address
from typing import Any, Final, TypeAlias

from shoal.runtime.servers.consul.rules.records import ADDRESSES, PAIRS, WEIGHTS
from shoal.runtime.servers.consul.rules.shapes import (
    FLAG,
    TEXT,
    Kind,
    Shape,
    any_value,
    duration,
    map_of,
    number,
    objects,
    texts,
)

#: A decoded service or health check definition, or a nested object of such a definition.
Definition: TypeAlias = dict[str, Any]

STATUSES: Final = ("passing", "warning", "critical")

_META_MAX: Final = 64
_META_KEY: Final = re.compile(r"[A-Za-z0-9_-]*")
_META_KEY_MAX, _META_VALUE_MAX = 128, 512
_WEIGHT_MAX: Final = 65535

_CHECK_FIELDS: Final[dict[str, Kind]] = {
    "CheckID": TEXT,
    "Name": TEXT,
    "Status": TEXT,
    "Notes": TEXT,
    "ScriptArgs": texts,
    "HTTP": TEXT,
    "H2PING": TEXT,
    "Header": map_of(texts),
    "Method": TEXT,
    "Body": TEXT,
    "TCP": TEXT,
    "Interval": duration,
    "AliasNode": TEXT,
    "AliasService": TEXT,
    "DockerContainerID": TEXT,
    "Shell": TEXT,
    "GRPC": TEXT,
    "GRPCUseTLS": FLAG,
    "TLSServerName": TEXT,
    "TLSSkipVerify": FLAG,
    "Timeout": duration,
    "TTL": duration,
    "SuccessBeforePassing": number,
    "FailuresBeforeWarning": number,
    "FailuresBeforeCritical": number,
    "ProxyHTTP": TEXT,
    "ProxyGRPC": TEXT,
    "DeregisterCriticalServiceAfter": duration,
    "OutputMaxSize": number,
    "DisableRedirects": FLAG,
    "H2PingUseTLS": FLAG,
    "OSService": TEXT,
    "TCPUseTLS": FLAG,
    "UDP": TEXT,
}

#: Check fields that are rejected, because without them the check would test something else.
_UNSUPPORTED: Final = ("H2PING", "OSService", "TCPUseTLS", "UDP", "DisableRedirects")

#: The fields of services and checks that are accepted but have no effect.
_IGNORED: Final = (
    "Connect",
    "Proxy",
    "Locality",
    "FailuresBeforeWarning",
    "ProxyHTTP",
    "ProxyGRPC",
)


def _snake(name: str) -> str:
    """Return a field's name in snake case, as used in configuration files.

    >>> _snake("DeregisterCriticalServiceAfter"), _snake("TLSSkipVerify")
    ('deregister_critical_service_after', 'tls_skip_verify')
    """
    split = re.sub(r"([A-Z]+)([A-Z][a-z])", r"\1_\2", name)
    return re.sub(r"([a-z0-9])([A-Z])", r"\1_\2", split).lower()


def _aliases(fields: Mapping[str, Any], **more: str) -> dict[str, str]:
    return {_snake(name): name for name in fields} | more


_ARGUMENTS: Final = {"args": "ScriptArgs", "id": "CheckID", "h2ping_use_tls": "H2PingUseTLS"}

_OWN: Final[dict[str, Kind]] = {"ServiceID": TEXT, "Token": TEXT}

_CHECK: Final = _CHECK_FIELDS | _OWN
_CHECK_TYPE: Final = Shape("CheckType", _CHECK, aliases=_aliases(_CHECK) | _ARGUMENTS)


def _check_type(value: Any, field: str) -> Definition:
    """Parse a health check that is nested in a service definition.

    The health check's `ServiceID` and `Token` fields are ignored.
    """
    check = _CHECK_TYPE(value, field)
    return {name: part for name, part in check.items() if name not in _OWN}


#: The JSON schema of a health check that is registered separately from a service.
CHECK: Final = Shape("structs.CheckDefinition", _CHECK, aliases=_aliases(_CHECK) | _ARGUMENTS)

_SERVICE_FIELDS: Final[dict[str, Kind]] = {
    "Kind": TEXT,
    "ID": TEXT,
    "Name": TEXT,
    "Tags": texts,
    "Address": TEXT,
    "TaggedAddresses": ADDRESSES,
    "Meta": PAIRS,
    "Port": number,
    "SocketPath": TEXT,
    "Check": _check_type,
    "Checks": objects(_check_type),
    "Weights": WEIGHTS,
    "Token": TEXT,
    "EnableTagOverride": FLAG,
    "Proxy": any_value,
    "Connect": any_value,
    "Locality": any_value,
}

SERVICE: Final = Shape("structs.Alias", _SERVICE_FIELDS, aliases=_aliases(_SERVICE_FIELDS))


class Invalid(ValueError):
    """A service or check definition is invalid; the error message follows Consul's wording."""


def ignored_fields(definition: Definition) -> list[str]:
    """Return the fields of a service or check definition that are set but have no effect.

    >>> ignored_fields({"Connect": {"native": True}, "Check": {"FailuresBeforeWarning": 2}})
    ['connect', 'check.failures_before_warning']
    """
    names = [_snake(name) for name in _IGNORED if definition.get(name)]
    if check := definition.get("Check"):
        names += [f"check.{name}" for name in ignored_fields(check)]
    for check in definition.get("Checks", ()):
        names += [f"checks.{name}" for name in ignored_fields(check)]
    return names


# --- services


def read_service(definition: Definition) -> tuple[Definition, list[Definition]]:
    """Validate a service definition; return the catalog record and the check definitions.

    Raises:
        Invalid: `definition` is invalid.
    """
    name = definition.get("Name", "")
    if not name:
        raise Invalid("Missing service name")
    address, port = definition.get("Address", ""), definition.get("Port", 0)
    if address in {"0.0.0.0", "::", "[::]"}:  # noqa: S104 - compared, not bound
        raise Invalid("Invalid service address")
    weights = read_weights(definition.get("Weights"))
    check_meta(definition.get("Meta") or {})
    checks = [definition["Check"]] if definition.get("Check") else []
    checks += definition.get("Checks", ())
    for check in checks:
        validate_check(check)
    if any(check.get("Status", "") not in ("", *STATUSES) for check in checks):
        raise Invalid("Status for checks must 'passing', 'warning', 'critical'")
    service = {"Kind": definition["Kind"]} if definition.get("Kind") else {}
    service |= {
        "ID": definition.get("ID") or name,
        "Service": name,
        "Tags": definition.get("Tags"),
        "Address": address,
        "TaggedAddresses": _tagged_addresses(definition.get("TaggedAddresses"), address, port),
        "Meta": definition.get("Meta") or None,
        "Port": port,
        "SocketPath": definition.get("SocketPath", ""),
        "Weights": weights,
        "EnableTagOverride": definition.get("EnableTagOverride", False),
    }
    return service, checks


def read_weights(weights: Definition | None) -> Definition:
    """Return a service's DNS weights for the passing and warning states.

    Raises:
        Invalid: A weight is out of range.
    """
    if weights is None:
        return {"Passing": 1, "Warning": 1}
    passing, warning = weights.get("Passing", 0), weights.get("Warning", 0)
    if passing < 1:
        raise Invalid("Invalid Weights: Passing must be greater than 0")
    if warning < 0:
        raise Invalid("Invalid Weights: Warning must be greater or equal than 0")
    if max(passing, warning) > _WEIGHT_MAX:
        raise Invalid(f"Invalid Weights: DNS Weight must be between 0 and {_WEIGHT_MAX}")
    return {"Passing": passing, "Warning": warning}


def check_meta(
    meta: Mapping[str, str], what: str = "Service Meta", *, may_be_consuls: bool = True
) -> None:
    """Reject metadata with too many pairs, or with an invalid pair.

    Args:
        meta: The metadata as key-value pairs.
        what: The name of the metadata in error messages.
        may_be_consuls: Whether keys may begin with the reserved prefix "consul-".

    Raises:
        Invalid: There are too many pairs, or a key or value is invalid.
    """
    if len(meta) > _META_MAX:
        reason = f"Node metadata cannot contain more than {_META_MAX} key/value pairs"
        raise Invalid(f"Invalid {what}: {reason}")
    for key, value in meta.items():
        fault = ""
        if not key:
            fault = "Key cannot be blank"
        elif not _META_KEY.fullmatch(key):
            fault = "Key contains invalid characters"
        elif not may_be_consuls and key.startswith("consul-"):
            fault = "Key prefix 'consul-' is reserved for internal use"
        elif len(key) > _META_KEY_MAX:
            fault = f"Key is too long (limit: {_META_KEY_MAX} characters)"
        elif len(value) > _META_VALUE_MAX:
            fault = f"Value is too long (limit: {_META_VALUE_MAX} characters)"
        if fault:
            pair = f"('{key}', '{value}')"
            raise Invalid(f"Invalid {what}: Couldn't load metadata pair {pair}: {fault}")


def _tagged_addresses(given: Definition | None, address: str, port: int) -> Definition | None:
    """Return a service's tagged addresses.

    If `address` is an IPv4 address, the tags `lan_ipv4` and `wan_ipv4` default to `address` and
    `port`. If `address` is an IPv6 address, the same applies to `lan_ipv6` and `wan_ipv6`.
    """
    addresses = {
        tag: {"Address": tagged.get("Address", ""), "Port": tagged.get("Port", 0)}
        for tag, tagged in (given or {}).items()
    }
    try:
        version = ip_address(address).version
    except ValueError:
        return addresses or None
    own = {"Address": address, "Port": port}
    for name in (f"lan_ipv{version}", f"wan_ipv{version}"):
        addresses.setdefault(name, own)
    return dict(sorted(addresses.items()))


# --- checks


def validate_check(check: Definition) -> None:
    """Reject an invalid health check definition.

    Raises:
        Invalid: A field is not supported, the fields contradict each other, a required `Interval`
            or `TTL` is missing or not positive, or `OutputMaxSize` is negative.
    """
    for name in _UNSUPPORTED:
        if check.get(name):
            raise Invalid(f"Invalid check: {name} is not supported by Shoal")
    interval, ttl = check.get("Interval", 0), check.get("TTL", 0)
    is_run = any(check.get(name) for name in ("ScriptArgs", "HTTP", "TCP", "GRPC"))
    is_alias = bool(check.get("AliasNode") or check.get("AliasService"))
    fault = ""
    if interval > 0 and ttl > 0:
        fault = "Interval and TTL cannot both be specified"
    elif is_run and interval <= 0:
        fault = "Interval must be > 0 for Script, HTTP, H2PING, or TCP checks"
    elif is_run and is_alias:
        fault = "Interval cannot be set for Alias checks"
    elif is_alias and ttl > 0:
        fault = "TTL must be not be set for Alias checks"
    elif not is_run and not is_alias and ttl <= 0:
        fault = "TTL must be > 0 for TTL checks"
    elif check.get("OutputMaxSize", 0) < 0:
        fault = "MaxOutputMaxSize must be positive"
    if fault:
        raise Invalid(f"Invalid check: {fault}")


def kind_of(check: Definition) -> str:
    """Return a health check's type, such as "http" or "ttl"; "" if no field selects a type.

    If the definition has fields of several types, return the first matching type in this list:
    alias, docker, grpc, http, ttl, tcp, script, h2ping.

    >>> kind_of({"HTTP": "http://localhost/", "TCP": "localhost:80"}), kind_of({"TTL": 5})
    ('http', 'ttl')
    """
    if check.get("AliasNode") or check.get("AliasService"):
        return "alias"
    if check.get("DockerContainerID") and check.get("ScriptArgs"):
        return "docker"
    kinds = {
        "GRPC": "grpc",
        "HTTP": "http",
        "TTL": "ttl",
        "TCP": "tcp",
        "ScriptArgs": "script",
        "H2PING": "h2ping",
    }
    return next((kind for field, kind in kinds.items() if check.get(field)), "")
