"""Finds the node or service that is registered with an address, for reverse DNS lookups."""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.state.access import READ
from shoal.runtime.servers.consul.state.inventory import find_node
from shoal.runtime.servers.consul.state.reader import Found, Reader


def owner(state: Reader, address: str) -> Found:
    """Find the node or service that is registered with `address`.

    The result is `["node", name]`, `["service", name]` or None. A node takes precedence over a
    service. Nodes and services are skipped if the request's ACL token has no permission to read
    them.
    """
    may = state.access.allows
    for node in state.records("nodes"):
        if node["Address"] == address and may("node", node["Node"], READ):
            return Found(["node", node["Node"]], 0)
    for (node_name, _), service in state.items("services"):
        if (
            service["Address"] == address
            and may("service", service["Service"], READ)
            and (where := find_node(state, node_name)) is not None
            and may("node", where["Node"], READ)
        ):
            return Found(["service", service["Service"]], 0)
    return Found(None, 0)


CALLS: Final = (owner,)
