"""Tracks the containers and TTL nodes that may be due for deletion.

`Expiry` finds the candidates by observing each change to the store, so `Zookeeper.tick` does not
need to scan the whole tree. If `Expiry` has missed any change to the store, it rebuilds the
candidates with one scan of all containers and TTL nodes.

Source: ZooKeeper ContainerManager.java (getCandidates).
"""

from __future__ import annotations

from heapq import heappop, heappush

from kvstore.change import CHANGED_KEY, NEW, OLD
from kvstore.dialects.zookeeper.nodes import (
    CONTAINER,
    expiring,
    had_children,
    has_children,
    lifetime,
    parent_of,
    path_of_birth,
    read_birth,
    read_node,
)
from kvstore.entry import VALUE
from kvstore.results import Applied
from kvstore.steps import Steps, complete
from kvstore.store import Store


class Expiry:
    """Tracks the container and TTL znodes that may have expired."""

    def __init__(self, store: Store) -> None:
        self._store = store
        # The sequence number up to which changes were recorded, or None if all nodes must be
        # checked.
        is_empty = not expiring(store)
        self._noticed = store._settled_state.tree.history.sequence if is_empty else None  # noqa: SLF001
        self._suspects: set[str] = set()
        # A heap of (time, path): each TTL node expires after that time unless its data is set.
        self._deadlines: list[tuple[int, str]] = []

    def notice(self, applied: Applied, later: int = 0) -> None:
        """Scan an applied command's changes for container and TTL znodes that may need to expire.

        Call this method once for each command, in order. If `applied` has only a slice of the
        command's changes, `later` is the number of those that follow.
        """
        changes = applied.changes
        if self._noticed is None or not changes:
            return
        end = self._store._settled_state.tree.history.sequence - later  # noqa: SLF001
        self._noticed = end if self._noticed == end - len(changes) else None
        for change in changes:
            key = change[CHANGED_KEY]
            if "//" not in key:  # a data key
                continue
            if change[OLD] is None and key.endswith("//") and key != "//":
                # The node got its first child, which the same transaction may have deleted again.
                self._suspects.add(key[:-2])
            path = path_of_birth(key)
            if path is None:
                continue
            if (new := change[NEW]) is None:
                self._suspects.add(parent_of(path))
            elif change[OLD] is None:
                created, lasts = read_birth(new[VALUE])
                if lasts > 0:
                    heappush(self._deadlines, (created + lasts, path))

    def may_be_due(self, time: int) -> bool:
        """Return whether a znode may have expired at `time`.

        If the result is True, the caller should call `due` to get the expired znodes.
        """
        if self._noticed != self._store._settled_state.tree.history.sequence or self._suspects:  # noqa: SLF001
            return True
        return bool(self._deadlines) and self._deadlines[0][0] < time

    def due(self, time: int, limit: int | None = None) -> list[str]:
        """Return the sorted paths of the container and TTL znodes that have expired at `time`.

        The caller must delete these znodes, because later calls might not return them again.

        Args:
            time: The current time in milliseconds, on the same clock as the znodes' `mtime`.
            limit: The maximum number of paths, or None for no limit. The remaining paths are
                returned by a later call.
        """
        return complete(self.finding(time, limit))

    def finding(self, time: int, limit: int | None = None) -> Steps[list[str]]:
        """Like `due`, but yield between short steps. The store must not change meanwhile."""
        state = self._store._settled_state  # noqa: SLF001
        if self._noticed != state.tree.history.sequence:
            self._noticed = state.tree.history.sequence
            self._suspects = set(expiring(self._store))
            self._deadlines = []
        while self._deadlines and self._deadlines[0][0] < time:
            self._suspects.add(heappop(self._deadlines)[1])
            if not len(self._deadlines) % state.slice_size and self._deadlines:
                yield
        found: list[str] = []
        for count, path in enumerate(sorted(self._suspects), 1):
            if self._is_over(path, time):
                if len(found) == limit:
                    break
                found.append(path)
            self._suspects.remove(path)
            if not count % state.slice_size:
                yield
        return found

    def _is_over(self, path: str, time: int) -> bool:
        """Return whether the container or TTL znode at `path` has expired at `time`."""
        lasts = lifetime(self._store, path)
        if not lasts or has_children(self._store, path):
            # Deleting the node's last child adds the node to `_suspects` again.
            return False
        if lasts == CONTAINER:
            return had_children(self._store, path)
        node = read_node(self._store, path)
        assert node is not None, path
        if time > node.stat.mtime + lasts:
            return True
        heappush(self._deadlines, (node.stat.mtime + lasts, path))
        return False
