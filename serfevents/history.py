"""Decides which events in a peer's push/pull state are history, which a member skips.

An event is history if its age shows that it precedes this member's start, or its join of another
cluster. Events of unknown age are history in the first contact with a cluster.

Deviation: Serf has no ages. It skips the events in every exchange of a join, and in no other.
"""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import Final

from serfevents.core import Core
from serfevents.member_table import MemberTable
from serfevents.records import Recovered
from serfevents.wire.messages import PushPull

#: A first join within this many seconds of the start is a first contact, even if a peer was faster.
_STARTUP: Final = 1.0


class Skip(Enum):
    """Whether to skip an event. `UNLESS_GOSSIPED` delivers it if it proves to be recent."""

    NO = "no"
    UNLESS_GOSSIPED = "unless-gossiped"
    YES = "yes"


class History:
    """Tracks since when this member has belonged to its cluster."""

    def __init__(self, core: Core, table: MemberTable, recovered: Recovered) -> None:
        self._core = core
        self._table = table
        self._recovered = {core.name, *(member.name for member in recovered.alive)}
        # The known members as of the last join or exchange. The member table cannot serve, because
        # memberlist reports a state's members before the state itself.
        self._known = self._recovered
        self.restart()
        if len(self._recovered) > 1 or recovered.clock:  # The snapshot's event clock decides.
            self._since, self._is_new = -inf, False

    def restart(self) -> None:
        """Treat this member as if it had just started."""
        self._since = self._core.now
        self._joined_at = -inf
        self._is_new = True  # until the first exchange with a cluster
        self._is_first_join = False

    def join_begun(self, *, retry: bool) -> None:
        now, is_first = self._core.now, self._joined_at == -inf
        self._is_first_join = self._is_new or (is_first and now < self._since + _STARTUP)
        is_alone = self._is_new and len(self._table) <= 1
        if is_first or not (retry or is_alone):  # A retry counts from the first attempt.
            self._joined_at = now
            if is_alone:
                self._since = now
        self._record_members()

    def join_ended(self) -> None:
        self._is_first_join = False

    def classify(self, state: PushPull, *, is_own_join: bool) -> tuple[float, Skip]:
        """Return the time before which events are history, and the rule for unknown ages."""
        is_foreign = self._known.isdisjoint(state.status_ltimes)
        self._record_members()
        is_retry = self._is_new and self._joined_at > -inf and not self._is_first_join
        if len(state.status_ltimes) <= 1 and not (is_own_join or is_retry):
            return self._since, Skip.NO  # The peer is joining this member's cluster.
        is_first, self._is_new = self._is_new or (is_own_join and self._is_first_join), False
        if is_foreign:
            return max(self._since, self._joined_at), Skip.YES
        return self._since, Skip.UNLESS_GOSSIPED if is_first else Skip.NO

    def _record_members(self) -> None:
        self._known = self._recovered.union(self._table.names)
