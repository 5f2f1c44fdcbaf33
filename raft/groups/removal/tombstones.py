"""A host's tombstones, which keep its removed replicas from returning."""

from __future__ import annotations

from raft.groups.identity import DROPPED, Tombstone, View, with_tombstone


class Tombstones:
    """The tombstones by group name, newest first. The caller stores them after a change."""

    def __init__(self) -> None:
        self._all: dict[str, tuple[Tombstone, ...]] = {}

    def __getitem__(self, name: str) -> tuple[Tombstone, ...]:
        return self._all.get(name, ())

    def load(self, name: str, tombstones: tuple[Tombstone, ...]) -> None:
        """Take stored tombstones."""
        if tombstones:
            self._all[name] = tombstones

    def of(self, name: str, server: str, cluster_id: str) -> Tombstone | None:
        """Return the tombstone of the group to which `server` belongs."""
        return next((each for each in self[name] if each.view.describes(server, cluster_id)), None)

    def covering(self, name: str, server: str, cluster_id: str) -> list[Tombstone]:
        """Return the tombstones that refuse a replica, beginning with those of its own group."""
        found = [each for each in self[name] if each.covers(server, cluster_id)]
        return sorted(found, key=lambda each: not each.view.describes(server, cluster_id))

    def last(self, name: str) -> Tombstone:
        """Return the newest tombstone, preferably of a group that still exists."""
        if not self[name]:
            raise KeyError(name)
        return min(self[name], key=lambda each: each.view.index == DROPPED)

    def add(self, name: str, server: str, view: View, *, was_hosted: bool = True) -> None:
        old = self.of(name, server, view.cluster_id)
        was_hosted = was_hosted or bool(old and old.was_hosted)
        self.insert(name, Tombstone(server, view, was_hosted=was_hosted))

    def insert(self, name: str, new: Tombstone) -> None:
        self._all[name] = with_tombstone(self[name], new)

    def replace(self, name: str, old: Tombstone, new: Tombstone) -> None:
        self._all[name] = tuple(new if each is old else each for each in self[name])
