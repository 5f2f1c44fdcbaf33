"""The JSON schemas (`Shape`) of catalog records, and the fields that `?filter=` can test."""

from __future__ import annotations

from typing import Any, Final

from shoal.base.parsing.durations import format_duration
from shoal.runtime.servers.consul.rules.filters import FLAG as IS_FLAG
from shoal.runtime.servers.consul.rules.filters import NUMBER as IS_NUMBER
from shoal.runtime.servers.consul.rules.filters import TEXT as IS_TEXT
from shoal.runtime.servers.consul.rules.filters import Fields
from shoal.runtime.servers.consul.rules.shapes import (
    FLAG,
    FLOAT,
    TEXT,
    Kind,
    Shape,
    any_value,
    duration,
    floats,
    map_of,
    number,
    objects,
    texts,
    unsigned,
)

PAIRS: Final = map_of(TEXT)

ADDRESS: Final = Shape("ServiceAddress", {"Address": TEXT, "Port": number})
ADDRESSES: Final = map_of(ADDRESS)

WEIGHTS: Final = Shape("Weights", {"Passing": number, "Warning": number})

SERVICE: Final = Shape(
    "NodeService",
    {
        "Kind": TEXT,
        "ID": TEXT,
        "Service": TEXT,
        "Tags": texts,
        "Address": TEXT,
        "TaggedAddresses": ADDRESSES,
        "Meta": PAIRS,
        "Port": number,
        "SocketPath": TEXT,
        "Weights": WEIGHTS,
        "EnableTagOverride": FLAG,
        "Proxy": any_value,
        "Connect": any_value,
        "CreateIndex": unsigned,
        "ModifyIndex": unsigned,
    },
)

_DEFINITION: Final = Shape(
    "HealthCheckDefinition",
    {
        "Interval": duration,
        "OutputMaxSize": number,
        "Timeout": duration,
        "DeregisterCriticalServiceAfter": duration,
        "HTTP": TEXT,
        "TLSServerName": TEXT,
        "TLSSkipVerify": FLAG,
        "Header": map_of(texts),
        "Method": TEXT,
        "Body": TEXT,
        "TCP": TEXT,
        "ScriptArgs": texts,
        "DockerContainerID": TEXT,
        "Shell": TEXT,
        "H2PING": TEXT,
        "GRPC": TEXT,
        "GRPCUseTLS": FLAG,
        "AliasNode": TEXT,
        "AliasService": TEXT,
        "TTL": duration,
        "IntervalDuration": duration,
        "TimeoutDuration": duration,
        "DeregisterCriticalServiceAfterDuration": duration,
    },
)

_DURATIONS: Final = ("Interval", "Timeout", "DeregisterCriticalServiceAfter", "TTL")


def definition(value: Any, field: str) -> dict[str, Any]:
    """Decode a health check's definition from JSON, and omit empty fields.

    Consul's responses also omit the empty fields.
    """
    given = _DEFINITION(value, field)
    for name in _DURATIONS[:3]:
        longer = given.pop(f"{name}Duration", 0)
        given[name] = given.get(name) or longer
    kept = {
        name: format_duration(part) if name in _DURATIONS else part
        for name, part in given.items()
        if part
    }
    return {name: kept[name] for name in _DEFINITION.fields if name in kept}


CHECK: Final = Shape(
    "HealthCheck",
    {
        "Node": TEXT,
        "CheckID": TEXT,
        "Name": TEXT,
        "Status": TEXT,
        "Notes": TEXT,
        "Output": TEXT,
        "ServiceID": TEXT,
        "ServiceName": TEXT,
        "ServiceTags": texts,
        "Type": TEXT,
        "ExposedPort": number,
        "Definition": definition,
        "CreateIndex": unsigned,
        "ModifyIndex": unsigned,
    },
)

NODE: Final = Shape(
    "Node",
    {
        "ID": TEXT,
        "Node": TEXT,
        "Address": TEXT,
        "Datacenter": TEXT,
        "TaggedAddresses": PAIRS,
        "Meta": PAIRS,
        "CreateIndex": unsigned,
        "ModifyIndex": unsigned,
    },
)

REGISTRATION: Final = Shape(
    "structs.RegisterRequest",
    {
        "Datacenter": TEXT,
        "ID": TEXT,
        "Node": TEXT,
        "Address": TEXT,
        "TaggedAddresses": PAIRS,
        "NodeMeta": PAIRS,
        "Service": SERVICE,
        "Check": CHECK,
        "Checks": objects(CHECK),
        "SkipNodeUpdate": FLAG,
    },
)

DEREGISTRATION: Final = Shape(
    "structs.DeregisterRequest",
    {
        "Datacenter": TEXT,
        "Node": TEXT,
        "Address": TEXT,  # ignored, but Consul's own clients send it
        "ServiceID": TEXT,
        "CheckID": TEXT,
    },
)

COORDINATE: Final = Shape(
    "Coordinate",
    {"Vec": floats, "Error": FLOAT, "Adjustment": FLOAT, "Height": FLOAT},
)

# --- the fields for filters

_ADDRESSES: Final[Fields] = {"*": {"Address": IS_TEXT, "Port": IS_NUMBER}}
_WEIGHTS: Final[Fields] = {"Passing": IS_NUMBER, "Warning": IS_NUMBER}
_MAP: Final[Fields] = {"*": IS_TEXT}

#: Maps the function that decodes a JSON field to the field's type in filter expressions.
_KINDS: Final[dict[Kind, Fields]] = {
    TEXT: IS_TEXT,
    FLAG: IS_FLAG,
    number: IS_NUMBER,
    texts: [IS_TEXT],
    PAIRS: _MAP,
    ADDRESSES: _ADDRESSES,
    WEIGHTS: _WEIGHTS,
}
_WITHOUT: Final = ("CreateIndex", "ModifyIndex", "ExposedPort")


def _fields(shape: Shape) -> dict[str, Fields]:
    """Return the fields of the JSON schema `shape` that a filter may test, with their types."""
    named = {name: kind for name, kind in shape.fields.items() if name not in _WITHOUT}
    return {name: _KINDS[kind] for name, kind in named.items() if kind in _KINDS}


NODE_FIELDS: Final[Fields] = _fields(NODE)
CHECK_FIELDS: Final[Fields] = _fields(CHECK)

#: The service mesh fields. They are always empty, but filters may refer to them.
_PROXY: Final[Fields] = {
    "DestinationServiceName": IS_TEXT,
    "DestinationServiceID": IS_TEXT,
    "LocalServiceAddress": IS_TEXT,
    "LocalServicePort": IS_NUMBER,
    "Upstreams": [{"DestinationName": IS_TEXT}],
}
_CONNECT: Final[Fields] = {"Native": IS_FLAG}

SERVICE_FIELDS: Final[Fields] = _fields(SERVICE) | {"Proxy": _PROXY, "Connect": _CONNECT}

INSTANCE_FIELDS: Final[Fields] = {
    "ID": IS_TEXT,
    "Node": IS_TEXT,
    "Address": IS_TEXT,
    "Datacenter": IS_TEXT,
    "TaggedAddresses": _MAP,
    "NodeMeta": _MAP,
    "ServiceKind": IS_TEXT,
    "ServiceID": IS_TEXT,
    "ServiceName": IS_TEXT,
    "ServiceTags": [IS_TEXT],
    "ServiceAddress": IS_TEXT,
    "ServiceTaggedAddresses": _ADDRESSES,
    "ServiceWeights": _WEIGHTS,
    "ServiceMeta": _MAP,
    "ServicePort": IS_NUMBER,
    "ServiceEnableTagOverride": IS_FLAG,
    "ServiceProxy": _PROXY,
    "ServiceConnect": _CONNECT,
}

HEALTH_FIELDS: Final[Fields] = {
    "Node": NODE_FIELDS,
    "Service": SERVICE_FIELDS,
    "Checks": [CHECK_FIELDS],
}
