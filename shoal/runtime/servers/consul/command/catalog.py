"""`shoal consul catalog`: lists datacenters, nodes and services."""

from __future__ import annotations

import sys
from typing import Any, Final

from shoal.base.parsing.text import printable
from shoal.runtime.servers.consul.command.columns import columns, pairs
from shoal.runtime.servers.consul.command.line import Command, Line, Option

ABOUT: Final = "Lists datacenters, nodes and services."


def datacenters(line: Line) -> int:
    """List the datacenters."""
    print("\n".join(map(printable, line.client.get("/v1/catalog/datacenters"))))
    return 0


def nodes(line: Line) -> int:
    """List all nodes, or the nodes that provide a service."""
    options = {"near": line.get("near")} if line.get("near") else {}
    if line.get("filter"):
        options["filter"] = line.get("filter")
    if line.get("node-meta"):
        options["node-meta"] = line.get("node-meta").replace("=", ":", 1)
    service = line.get("service")
    found = line.client.get(
        f"/v1/catalog/service/{service}" if service else "/v1/catalog/nodes", **options
    )
    if service:  # list the instances; a node may have several
        found = [*{instance["Node"]: instance for instance in found}.values()]
    if not found:
        print("No nodes match the given query - try expanding your search.", file=sys.stderr)
        return 0
    if line.has("detailed"):
        heads = ("Node", "ID", "Address", "DC", "TaggedAddresses", "Meta")
        print(columns([heads, *map(_detailed, found)]))
    else:
        rows = [(node["Node"], node["ID"][:8], *_place(node)) for node in found]
        print(columns([("Node", "ID", "Address", "DC"), *rows]))
    return 0


def _place(node: dict[str, Any]) -> tuple[str, str]:
    return node["Address"], node["Datacenter"]


def _detailed(node: dict[str, Any]) -> tuple[str, ...]:
    meta = node["Meta"] if "Meta" in node else node.get("NodeMeta")
    return node["Node"], node["ID"], *_place(node), pairs(node["TaggedAddresses"]), pairs(meta)


def services(line: Line) -> int:
    """List all services, or the services of one node."""
    if node := line.get("node"):
        known = line.client.get(f"/v1/catalog/node/{node}")
        every = (known or {}).get("Services", {}).values()
        found: dict[str, list[str]] = {}
        for service in every:
            found.setdefault(service["Service"], []).extend(service["Tags"] or ())
    else:
        meta = line.get("node-meta").replace("=", ":", 1)
        found = line.client.get("/v1/catalog/services", **({"node-meta": meta} if meta else {}))
    if not found:
        print("No services match the given query - try expanding your search.", file=sys.stderr)
        return 0
    if line.has("tags"):
        print(columns([(name, ",".join(sorted(set(found[name])))) for name in sorted(found)]))
    else:
        print("\n".join(map(printable, sorted(found))))
    return 0


_META: Final = Option("node-meta", "Include only nodes that have this metadata.", "key=value")

COMMANDS: Final = {
    "datacenters": Command(
        run=datacenters, about="Lists the datacenters, the nearest first.", reads=True
    ),
    "nodes": Command(
        run=nodes,
        about="Lists the nodes.",
        options=(
            _META,
            Option("detailed", "Show all addresses, and the metadata."),
            Option("filter", "List only nodes that match this filter expression.", "expression"),
            Option(
                "near",
                "Sort by round-trip time from this node; _agent means the agent's node.",
                "node",
            ),
            Option("service", "List only nodes that provide this service.", "name"),
        ),
        reads=True,
    ),
    "services": Command(
        run=services,
        about="Lists the services.",
        options=(
            _META,
            Option("node", "List only the services on this node.", "name"),
            Option("tags", "Show the tags of each service."),
        ),
        reads=True,
    ),
}
