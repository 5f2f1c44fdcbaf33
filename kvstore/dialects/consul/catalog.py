r"""The catalog: the nodes that sessions belong to, and the health checks of those nodes.

Each node is stored as a hidden key, "\0consul/nodes/NODE", so that all servers of the store have
the same catalog.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgpack

from kvstore.commands import Put
from kvstore.dialects.consul.messages import ConsulError
from kvstore.store import Store

NODES: Final = "\0consul/nodes/"


def registration(node: str, checks: Mapping[str, bool]) -> Put:
    """Return the command that registers a node. `checks` maps each check to whether it passes."""
    return Put(NODES + node, bytes(msgpack.packb(checks)))


def checks_of(store: Store, node: str) -> dict[str, bool] | None:
    """Return a node's checks and whether each passes, or None if the node is not registered."""
    entry = store.get(NODES + node)
    return None if entry is None else dict(msgpack.unpackb(entry.value))


def check_session(store: Store, node: str, checks: Sequence[str]) -> None:
    """Verify that a new session's node is registered and that its health checks are passing.

    If the catalog has no nodes at all, every session is accepted.

    Raises:
        ConsulError: The node or a check is not registered, or the check is critical.
    """
    if not store.count(NODES):
        return
    known = checks_of(store, node)
    if known is None:
        raise _refused("Missing node registration")
    for check in checks:
        if check not in known:
            raise _refused(f"Missing check '{check}' registration")
        if not known[check]:
            raise _refused(f"Check '{check}' is in critical state")


def _refused(reason: str) -> ConsulError:
    return ConsulError(500, f"apply failed: {reason}")
