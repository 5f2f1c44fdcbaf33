"""The data that templates can use, and the HTTP requests that fetch the data."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from attrs import define

#: The error handler with which `decode` and `encode` preserve bytes that are not valid UTF-8.
BYTES: Final = "surrogateescape"

_STATUSES: Final = ("passing", "warning", "critical")


class Lookup(NamedTuple):
    """Identifies data that a template reads from Consul, such as one KV key or one service.

    Attributes:
        kind: The kind of data: "datacenters", "key", "nodes", "service", "services" or "tree".
        name: The key, prefix or service to look up, optionally followed by `@DATACENTER`. A service
            has the form `[TAG.]NAME[|STATUS,...]`. The kinds "datacenters", "nodes" and "services"
            need no name.
    """

    kind: str
    name: str = ""


@define
class Service:
    """An instance of a service, as templates see it."""

    id: str
    name: str
    address: str
    port: int
    tags: list[str]
    meta: dict[str, str]
    node: str
    node_address: str
    node_meta: dict[str, str]
    status: str


@define
class Pair:
    """A key-value pair that a template has read from Consul.

    `path` is the full key. `key` is the part of `path` after the prefix that the template
    requested.
    """

    key: str
    value: str
    path: str


@define
class Node:
    """A catalog node, as templates see it."""

    name: str
    address: str
    meta: dict[str, str]


class Request(NamedTuple):
    """A request to an agent.

    Attributes:
        path: The path of the endpoint.
        options: The query parameters.
        read: Turns the response into the value that templates see.
    """

    path: str
    options: Mapping[str, str]
    read: Callable[[Any], Any]


def request_for(lookup: Lookup) -> Request:
    """Return the HTTP request that fetches the data for `lookup`."""
    name, _, datacenter = lookup.name.partition("@")
    options = {"dc": datacenter} if datacenter else {}
    return KINDS[lookup.kind](name, options)


def parse_statuses(text: str) -> set[str]:
    """Return the health statuses that a list such as "passing,warning" selects.

    The word "any" selects all statuses, and an empty list selects "passing".

    Raises:
        ValueError: A status is unknown.
    """
    words: list[str] = re.findall(r"\w+", text) or ["passing"]
    for word in words:
        if word not in {*_STATUSES, "any"}:
            raise ValueError(f"unknown service status {word!r}; use {', '.join(_STATUSES)} or any")
    return set(_STATUSES if "any" in words else words)


def _key(name: str, options: dict[str, str]) -> Request:
    def read(found: Any) -> str | None:
        return None if found is None else _text(found[0]["Value"])

    return Request(f"/v1/kv/{name}", options, read)


def _tree(name: str, options: dict[str, str]) -> Request:
    prefix = name.rstrip("/") + "/" if name else ""

    def read(found: Any) -> list[Pair]:
        return [
            Pair(pair["Key"][len(prefix) :], _text(pair["Value"]), pair["Key"])
            for pair in found or ()
            if not pair["Key"].endswith("/")
        ]

    return Request(f"/v1/kv/{prefix}", options | {"recurse": ""}, read)


def _service(name: str, options: dict[str, str]) -> Request:
    tag, _, name = name.rpartition(".")
    name, _, wanted = name.partition("|")
    statuses = parse_statuses(wanted)

    def read(found: Any) -> list[Service]:
        every = [_instance(instance) for instance in found or ()]
        kept = [instance for instance in every if instance.status in statuses]
        return sorted(kept, key=lambda instance: (instance.node, instance.id))

    more = {"tag": tag} if tag else {}
    return Request(f"/v1/health/service/{name}", options | more, read)


def _instance(entry: Any) -> Service:
    node, service = entry["Node"], entry["Service"]
    statuses = {check["Status"] for check in entry["Checks"]}
    worst = next((status for status in ("critical", "warning") if status in statuses), "passing")
    return Service(
        service["ID"],
        service["Service"],
        service["Address"] or node["Address"],
        service.get("Port", 0),
        service["Tags"] or [],
        service["Meta"] or {},
        node["Node"],
        node["Address"],
        node["Meta"] or {},
        worst,
    )


def _nodes(_: str, options: dict[str, str]) -> Request:
    def read(found: Any) -> list[Node]:
        return [Node(node["Node"], node["Address"], node["Meta"] or {}) for node in found]

    return Request("/v1/catalog/nodes", options, read)


def _text(encoded: str | None) -> str:
    return base64.b64decode(encoded or "").decode(errors=BYTES)


#: For each kind of data, the function that builds its request.
KINDS: Final[Mapping[str, Callable[[str, dict[str, str]], Request]]] = {
    "datacenters": lambda _, options: Request("/v1/catalog/datacenters", options, list),
    "key": _key,
    "nodes": _nodes,
    "service": _service,
    "services": lambda _, options: Request("/v1/catalog/services", options, dict),
    "tree": _tree,
}
