"""Records the servers that an operator has removed, so that the autopilot does not add them again.

Each record is an internal key of the store, written with an ordinary `Put` that every release
applies. The key contains the cluster ID, so a recovered or restored cluster ignores older records.
"""

from __future__ import annotations

from typing import Final

from kvstore.commands import Put
from kvstore.store import Store

REMOVED: Final = "\0shoal/removed/"


def record_removal(cluster: str, server: str) -> Put:
    """Return the command that records the removal of the server with this ID."""
    return Put(f"{REMOVED}{cluster}/{server}", b"")


def is_removed(store: Store, cluster: str, server: str) -> bool:
    """Return whether an operator has removed the server with this ID."""
    return store.get(f"{REMOVED}{cluster}/{server}") is not None


def removed_servers(store: Store, cluster: str) -> list[str]:
    """Return the IDs of all removed servers."""
    prefix = f"{REMOVED}{cluster}/"
    return [key.removeprefix(prefix) for key in store.range(prefix).keys]
