"""The functions that the leader calls to record each agent's gossip status in the catalog.

Source: Consul agent/consul/leader.go (handleAliveMember and related functions).
"""

from __future__ import annotations

from typing import Final

from shoal.runtime.servers.consul.state.access import WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.inventory import find_node
from shoal.runtime.servers.consul.state.registering import (
    delete_node,
    put_check,
    put_node,
    put_service,
)
from shoal.runtime.servers.consul.state.tree import Record

#: The check that reports an agent's gossip status.
SERF_HEALTH: Final = "serfHealth"

_ALIVE: Final = ("passing", "Agent alive and reachable")
_FAILED: Final = ("critical", "Agent not live or unreachable")


def alive(state: Draft, node: Record, service: Record | None) -> None:
    """Register a live agent's node in the catalog, with a passing `serfHealth` check.

    Args:
        state: The write's view of the replicated state.
        node: The agent's node record. If the node is already registered, its stored
            `TaggedAddresses` and `Meta` are kept.
        service: The `consul` service for a server; None for a client agent.
    """
    need(state.access, "operator", "", WRITE)
    known = find_node(state, node["Node"])
    if known is not None:
        node = node | {name: known[name] for name in ("TaggedAddresses", "Meta")}
    put_node(state, node)
    if service is not None:
        put_service(state, node["Node"], service)
    _put_health(state, node["Node"], *_ALIVE)


def failed(state: Draft, node: str) -> None:
    """Set a failed agent's `serfHealth` check to critical.

    The sessions that depend on that check are invalidated.
    """
    need(state.access, "operator", "", WRITE)
    if find_node(state, node) is not None:
        _put_health(state, node, *_FAILED)


def gone(state: Draft, node: str) -> None:
    """Deregister the node of an agent that has left, with its services, checks and sessions."""
    need(state.access, "operator", "", WRITE)
    delete_node(state, node)


def _put_health(state: Draft, node: str, status: str, output: str) -> None:
    check = {
        "Node": node,
        "CheckID": SERF_HEALTH,
        "Name": "Serf Health Status",
        "Status": status,
        "Output": output,
    }
    put_check(state, check)


CALLS: Final = (alive, failed, gone)
