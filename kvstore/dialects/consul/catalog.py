r"""The catalog: the nodes that sessions belong to, and the health checks of those nodes.

Each catalog node is stored under the key "\0consul/nodes/NODE", so every replica of the store has
the same catalog. Range reads and watches of the whole store skip keys that start with a NUL
character, so they do not report the catalog.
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
    """Return the `Put` command that registers a node in the catalog.

    `checks` maps the ID of each of the node's health checks to whether the check is passing.
    """
    return Put(NODES + node, bytes(msgpack.packb(checks)))


def checks_of(store: Store, node: str) -> dict[str, bool] | None:
    """Return `{health check ID: is passing}` for a node, or None if the node is not registered."""
    entry = store.get(NODES + node)
    return None if entry is None else dict(msgpack.unpackb(entry.value))


def check_session(store: Store, node: str, checks: Sequence[str]) -> None:
    """Verify that a new session's node and checks are registered, and that no check is critical.

    A catalog without any node accepts every session.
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
