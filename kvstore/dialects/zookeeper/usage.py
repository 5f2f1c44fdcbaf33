"""Counts the znodes in a subtree and the total size of their data, for quotas and metrics.

The totals of a subtree are computed when they are first requested, and are then updated
incrementally from the store's changes. Paths that were never requested are not tracked. The usage
depends only on the store's contents, so it is the same on all replicas.

Source: ZooKeeper DataTree.java (updateQuotaStat).
"""

from __future__ import annotations

from collections.abc import Iterator

from kvstore.change import CHANGED_KEY, NEW, OLD
from kvstore.dialects.zookeeper.nodes import ROOT, is_path, parent_of
from kvstore.entry import KEY, VALUE
from kvstore.results import Applied
from kvstore.store import Store


def lineage(path: str) -> Iterator[str]:
    """Yield a path and its ancestors, up to "/".

    >>> list(lineage("/a/b"))
    ['/a/b', '/a', '/']
    """
    while path != ROOT:
        yield path
        path = parent_of(path)
    yield ROOT


class Usage:
    """Caches the znode count and data size of each subtree that the method `of` has measured."""

    def __init__(self, store: Store) -> None:
        self._store = store
        # The sequence number up to which changes were recorded, and the usage of each queried path.
        self._noticed = 0
        self._found: dict[str, tuple[int, int]] = {}

    def of(self, path: str) -> tuple[int, int]:
        """Return the number of nodes in a path's subtree, and the size of their data in bytes.

        The first call for a path scans the subtree, and later calls take constant time. To keep the
        cached totals up to date, call `notice` after each command that the store applies.
        Otherwise, the subtree is scanned again after the store changes.
        """
        end = self._store._settled_state.tree.history.sequence  # noqa: SLF001
        if self._noticed != end:
            self._noticed = end
            self._found.clear()
        if path not in self._found:
            self._found[path] = self._count(path)
        return self._found[path]

    def notice(self, applied: Applied, later: int = 0) -> None:
        """Update the subtrees' znode counts and data sizes after the store has applied a command.

        Call this method once for each command, in order; see `Expiry.notice` for `later`.
        """
        changes = applied.changes
        if not changes or not self._found:
            return
        end = self._store._settled_state.tree.history.sequence - later  # noqa: SLF001
        if self._noticed != end - len(changes):
            return  # other code has changed nodes: `of` will recount
        self._noticed = end
        for change in changes:
            key, new, old = change[CHANGED_KEY], change[NEW], change[OLD]
            nodes = (new is not None) - (old is not None)
            size = (len(new[VALUE]) if new else 0) - (len(old[VALUE]) if old else 0)
            if (nodes or size) and is_path(key):
                for path in lineage(key):
                    if (found := self._found.get(path)) is not None:
                        self._found[path] = found[0] + nodes, found[1] + size

    def _count(self, path: str) -> tuple[int, int]:
        nodes = size = 0
        own = self._store.get(path)
        if own is not None:
            nodes, size = 1, len(own.value)
        for record in self._store._raw_records(ROOT if path == ROOT else f"{path}/"):
            if record[KEY] != path and is_path(record[KEY]):
                nodes += 1
                size += len(record[VALUE])
        return nodes, size
