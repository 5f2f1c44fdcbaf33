"""Decides which events in a peer's push/pull state are history, which a member skips.

An event is history if its age shows that it precedes this member's start, or its join of another
cluster. Events of unknown age are history in the first contact with a cluster. user_events.py
states the invariants of delivery.

Deviation: Serf has no ages. It skips the events in every exchange of a join, and in no other.
"""

from __future__ import annotations

from enum import Enum, auto
from math import inf
from typing import Final

from serfevents.core import Core
from serfevents.member_table import MemberTable
from serfevents.records import Recovered
from serfevents.wire.messages import PushPull

#: A first join within this many seconds of the start is a first contact, even if a peer was faster.
_STARTUP: Final = 1.0
#: The time that no event precedes, so that none is history because of its age.
ANY_AGE: Final = -inf


class Skip(Enum):
    """Whether to skip an event in a peer's state.

    Attributes:
        NO: Deliver it.
        UNLESS_GOSSIPED: Deliver it only if it proves to be recent: gossip still carries it, or a
            later state gives its age.
        YES: Deliver it only in a replay.
    """

    NO = "no"
    UNLESS_GOSSIPED = "unless-gossiped"
    YES = "yes"


class _Phase(Enum):
    """How far this member is with its first contact, which is a state exchange with a cluster.

    Attributes:
        STARTED: No contact yet, and `join` has not been called.
        JOINING: No contact yet, and a join is in progress.
        RETRYING: No contact yet, and the join has ended. memberlist keeps trying its seeds.
        FINISHING_JOIN: There was a contact, but the first join's other seeds are part of it.
        ESTABLISHED: The first contact is over, or preceded a restart from a snapshot.
    """

    STARTED = auto()
    JOINING = auto()
    RETRYING = auto()
    FINISHING_JOIN = auto()
    ESTABLISHED = auto()


_BEFORE_CONTACT: Final = (_Phase.STARTED, _Phase.JOINING, _Phase.RETRYING)
_AFTER_JOIN: Final = {_Phase.JOINING: _Phase.RETRYING, _Phase.FINISHING_JOIN: _Phase.ESTABLISHED}
_AFTER_CONTACT: Final = {
    _Phase.STARTED: _Phase.ESTABLISHED,
    _Phase.JOINING: _Phase.FINISHING_JOIN,
    _Phase.RETRYING: _Phase.ESTABLISHED,
}


class History:
    """Tracks since when this member has belonged to its cluster."""

    def __init__(self, core: Core, table: MemberTable, recovered: Recovered) -> None:
        self._core = core
        self._table = table
        self._recovered = {core.name, *(member.name for member in recovered.alive)}
        # The known members as of the last join or exchange. The member table cannot serve, because
        # memberlist reports a state's members before the state itself.
        self._known = self._recovered
        self._misses_recovered = len(self._recovered) > 1
        self.restart()
        if len(self._recovered) > 1 or recovered.clock:  # The snapshot's event clock decides.
            self._phase, self._since = _Phase.ESTABLISHED, ANY_AGE

    def restart(self) -> None:
        """Treat this member as if it had just started."""
        self._phase = _Phase.STARTED
        # Earlier events of this member's own cluster are history.
        self._since = self._core.now
        # The first attempt of the latest join. Earlier events of another cluster are history.
        self._joined_at: float | None = None

    @property
    def is_joining(self) -> bool:
        """Whether this member's first join is in progress."""
        return self._phase in (_Phase.JOINING, _Phase.FINISHING_JOIN)

    @property
    def is_stranded(self) -> bool:
        """Whether this member is alone, although its seeds or its snapshot name a cluster."""
        return len(self._table) <= 1 and (self._phase is _Phase.RETRYING or self._misses_recovered)

    def join_begun(self, *, retry: bool) -> None:
        now, is_first = self._core.now, self._joined_at is None
        if self._phase in _BEFORE_CONTACT:
            self._phase = _Phase.JOINING
        elif is_first and now < self._since + _STARTUP:
            self._phase = _Phase.FINISHING_JOIN
        else:
            self._phase = _Phase.ESTABLISHED
        is_alone = self._phase is _Phase.JOINING and len(self._table) <= 1
        if is_first or not (retry or is_alone):  # A retry counts from the first attempt.
            self._joined_at = now
            if is_alone:
                self._since = now
        self._record_members()

    def join_ended(self) -> None:
        self._phase = _AFTER_JOIN.get(self._phase, self._phase)

    def classify(self, state: PushPull, *, is_own_join: bool) -> tuple[float, Skip]:
        """Return the time before which events are history, and the rule for unknown ages."""
        phase = self._phase
        is_foreign = self._known.isdisjoint(state.status_ltimes)
        self._misses_recovered = False
        self._record_members()
        if len(state.status_ltimes) <= 1 and not (is_own_join or phase is _Phase.RETRYING):
            return self._since, Skip.NO  # The peer is joining this member's cluster.
        self._phase = _AFTER_CONTACT.get(phase, phase)
        if is_foreign:
            return self._since if self._joined_at is None else self._joined_at, Skip.YES
        if phase in _BEFORE_CONTACT or (is_own_join and phase is _Phase.FINISHING_JOIN):
            return self._since, Skip.UNLESS_GOSSIPED
        return self._since, Skip.NO

    def _record_members(self) -> None:
        self._known = self._recovered.union(self._table.names)
