"""Watchers that select the same keys share one entry of the index, and get changes in bulk."""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TypeAlias

from kvstore.change import NEW, REVISION, Change
from kvstore.watches.cursor import WatchCursor
from kvstore.watches.index import WatchIndex
from kvstore.watches.values import WatchSpec
from kvstore.watches.wait import Wait

#: A watch or a wait (a blocking query).
Watcher: TypeAlias = WatchCursor | Wait


class Group:
    """Several watchers of the same keys. To a caller of `notify`, it looks like a `Wait`.

    The members get the first change of a dispatch at once, and the others from `flush`. Each
    becomes ready at the first change that it wants, and so in the order of the changes.
    """

    __slots__ = ("_changes", "_due", "_owner", "_sequences", "id", "members", "pending", "spec")

    room = 0

    def __init__(self, id_: int, first: Watcher, owner: Groups) -> None:
        self.id, self.spec, self._owner = id_, first.spec, owner
        self.members = {first.id: first}
        self.pending: list[Change] = []
        self._sequences: list[int] = []
        self._changes: list[Change] = []
        # For each kind of change, a heap of the members that are not ready: the first revision that
        # each wants, and its position in `members`.
        self._due: dict[str, list[tuple[int, int, Watcher]]] = {}

    def notify(self, sequence: int, change: Change) -> bool:
        """Take a change. The result is False, because the group itself is never ready."""
        owner, ready = self._owner, self._owner.ready
        if self.id in owner.notified:
            self._sequences.append(sequence)
            self._changes.append(change)
            due, woken = self._due["delete" if change[NEW] is None else "put"], []
            while due and due[0][0] <= change[REVISION]:
                woken.append(heappop(due)[1:])
            for _, watcher in sorted(woken):
                if isinstance(watcher, Wait):
                    watcher.notify(sequence, change)
                ready[watcher.id] = None
            return False
        owner.notified[self.id], self._due = self, {"put": [], "delete": []}
        for position, (id_, watcher) in enumerate(self.members.items()):
            if len(watcher.pending) < watcher.room:
                watcher.pending.append(change)
                ready[id_] = None
            elif watcher.notify(sequence, change):
                ready[id_] = None
            elif id_ not in ready:
                spec = watcher.spec
                first = watcher.index + 1 if isinstance(watcher, Wait) else spec.from_revision or 0
                for kind in set(spec.kinds):
                    heappush(self._due[kind], (first, position, watcher))
        return False

    def flush(self) -> None:
        sequences, changes = self._sequences, self._changes
        if changes:
            self._sequences, self._changes = [], []
            for watcher in self.members.values():
                if not isinstance(watcher, Wait):
                    watcher.notify_all(sequences, changes)


class Groups:
    """Keeps one entry in `index` for each watched key, prefix or range.

    Attributes:
        index: Its entries are single watchers and groups. Call `flush` after notifying them.
        ready: The IDs of the ready watchers, to which the groups add.
        notified: The groups that were notified since the last `flush`, by their negative IDs.
    """

    def __init__(self, separator: str, ready: dict[int, None]) -> None:
        self.index: WatchIndex[Watcher | Group] = WatchIndex(separator)
        self.ready = ready
        self.notified: dict[int, Group] = {}
        self._entries: dict[object, Watcher | Group] = {}
        self._last_id = 0

    def add(self, watcher: Watcher) -> None:
        selection = _selection(watcher.spec)
        entry = self._entries.setdefault(selection, watcher)
        if entry is watcher:
            self.index.add(watcher.id, watcher, watcher.spec)
            return
        if not isinstance(entry, Group):
            self.index.remove(entry.id, entry.spec)
            self._last_id -= 1
            entry = self._entries[selection] = Group(self._last_id, entry, self)
            self.index.add(entry.id, entry, entry.spec)
        entry.members[watcher.id] = watcher

    def remove(self, watcher: Watcher) -> None:
        selection = _selection(watcher.spec)
        entry = self._entries[selection]
        if isinstance(entry, Group):
            del entry.members[watcher.id]
            if entry.members:
                return
        del self._entries[selection]
        self.index.remove(entry.id, entry.spec)

    def flush(self) -> None:
        for group in self.notified.values():
            group.flush()
        self.notified.clear()


def _selection(spec: WatchSpec) -> object:
    return spec.key or (spec.prefix, spec.start, spec.end)
