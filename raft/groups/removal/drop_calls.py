"""The calls of `drop` that wait until the other hosts have confirmed it."""

from __future__ import annotations

from math import inf

from raft.groups.batches import Batches
from raft.groups.changes.requests import Request
from raft.groups.identity import host_of
from raft.groups.outputs import GroupOutput
from raft.groups.removal.announcements import Announcements
from raft.groups.removal.tombstones import Tombstones
from raft.statemachine.outputs import FailureCode


class DropCalls:
    """The pending calls. Call `handle_timeout` at the time `due`."""

    def __init__(
        self, tombstones: Tombstones, announcements: Announcements, batches: Batches
    ) -> None:
        self.due = inf
        self._tombstones = tombstones
        self._announcements = announcements
        self._batches = batches
        # The calls by group name, each with its replica and cluster ID.
        self._pending: dict[str, list[tuple[str, str, Request]]] = {}

    def add(self, name: str, server: str, cluster_id: str, request: Request) -> None:
        if request.context is not None:
            self._pending.setdefault(name, []).append((server, cluster_id, request))
            self.due = min(self.due, request.deadline)

    def finish(self, name: str, now: float = -inf) -> None:
        """Emit the outcomes of the drops that are complete and durable, or have timed out."""
        pending = []
        for server, cluster_id, request in self._pending.pop(name, ()):
            tombstone = self._tombstones.of(name, server, cluster_id)
            if tombstone and tombstone.is_announced and name not in self._batches.changing:
                self._batches.outputs.append(GroupOutput(name, request.completed()))
            elif now >= request.deadline:
                silent = [
                    host_of(each)
                    for each in (tombstone.contacts if tombstone else ())
                    if self._announcements.is_pending(name, cluster_id, each)
                ]
                reason = f"the drop continues, but these hosts have not confirmed it: {silent}"
                failure = request.failed(FailureCode.TIMEOUT, reason, indeterminate=True)
                self._batches.outputs.append(GroupOutput(name, failure))
            else:
                pending.append((server, cluster_id, request))
        if pending:
            self._pending[name] = pending
        elif not self._pending:
            self.due = inf

    def handle_timeout(self, now: float) -> None:
        if self.due <= now:
            for name in list(self._pending):
                self.finish(name, now)
            deadlines = (each.deadline for calls in self._pending.values() for *_, each in calls)
            self.due = min(deadlines, default=inf)
