"""Tells replicas that they were removed, or that their group was dropped.

Each host that had a replica of a dropped group tells all replicas that it knows, until they confirm
that their own tombstones are durable. A confirmation names further replicas. No host waits for a
replica that is known to have been removed earlier, because its host may have been retired.
"""

from __future__ import annotations

from collections.abc import Container, Iterable

from attrs import evolve

from raft.groups.batches import Batches
from raft.groups.identity import DROPPED, Tombstone, View, host_of, was_removed
from raft.groups.notices import NAMES_MAX, Gone, Members
from raft.groups.removal.announcements import Announcements
from raft.groups.removal.tombstones import Tombstones


class Removals:
    """Announces removals and drops, and records a drop's progress in its tombstone."""

    def __init__(self, tombstones: Tombstones, batches: Batches, down: Container[str]) -> None:
        self.announcements = Announcements(batches.notify, down)
        self._tombstones = tombstones

    def resume(self, name: str, now: float) -> None:
        """Continue the announcements of tombstones that were loaded."""
        for each in self._tombstones[name]:
            if not each.is_announced:
                self.announce(name, each.replica, each.contacts, each.view, now)

    def add_dropped(
        self, name: str, server: str, view: View, contacts: Iterable[str], now: float
    ) -> None:
        """Record that the group of `view` was dropped, and tell its members and `contacts`."""
        view, cluster_id = evolve(view, index=DROPPED), view.cluster_id
        known = [*view.configuration.members, *contacts]
        if (old := self._tombstones.of(name, server, cluster_id)) is not None:
            known += (*old.view.configuration.members, *old.contacts)
        others = self._to_await(server, dict.fromkeys(known), view)[:NAMES_MAX]
        was_hosted = old is None or old.was_hosted or old.replica != server
        new = Tombstone(server, view, others, is_announced=not others, was_hosted=was_hosted)
        self._tombstones.insert(name, new)
        self.announce(name, server, others, view, now)

    def announce(
        self, name: str, source: str, servers: Iterable[str], view: View, now: float
    ) -> None:
        """Tell those of `servers` that `view` excludes."""
        for server in self._others(source, servers, view):
            self.announcements.add(Members(name, server, source, view.cluster_id, view), now)

    @staticmethod
    def _others(source: str, servers: Iterable[str], view: View) -> tuple[str, ...]:
        others = [server for server in servers if host_of(server) != host_of(source)]
        return tuple(server for server in others if view.excludes(server, view.cluster_id))

    def _to_await(self, source: str, servers: Iterable[str], view: View) -> tuple[str, ...]:
        others, members = self._others(source, servers, view), view.configuration.members
        return tuple(server for server in others if not was_removed(server, members))

    def withdraw_drop(self, name: str, old: Tombstone) -> None:
        """Stop announcing the drop of a replica that `create` has started on an empty disk."""
        for server in old.contacts:
            self.announcements.acknowledged(name, old.view.cluster_id, server)
        new = Tombstone(old.replica, evolve(old.view, index=0), was_hosted=False)
        self._tombstones.replace(name, old, new)

    def on_gone(self, gone: Gone, now: float) -> bool:
        """Handle a confirmation; return whether a tombstone has changed."""
        name, cluster_id = gone.group, gone.cluster_id
        self.announcements.acknowledged(name, cluster_id, gone.source)
        old = self._tombstones.of(name, gone.source, cluster_id)
        if old is None or old.is_announced:
            return False
        unknown = [server for server in gone.contacts if server not in old.contacts]
        added = self._to_await(old.replica, unknown, old.view)[: NAMES_MAX - len(old.contacts)]
        contacts = old.contacts + added
        if added:  # A host that has already confirmed may know that they were removed.
            others = [server for server in contacts if server != gone.source]
            self.announce(name, old.replica, others, old.view, now)
        for server in contacts:
            if was_removed(server, gone.members):
                self.announcements.acknowledged(name, cluster_id, server)
        is_pending = any(self.announcements.is_pending(name, cluster_id, each) for each in contacts)
        new = evolve(old, contacts=contacts, is_announced=not is_pending)
        self._tombstones.replace(name, old, new)
        return new != old
