"""Decides which events in a peer's push/pull state are history, which a new member skips.

A state does not say when its events were fired, so an old event looks like one that gossip failed
to deliver. The member lists decide instead: the events are history if they come from a cluster that
this member did not belong to.

Deviation: Serf skips the events in every exchange of a join, and in no other exchange.
"""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import Final

from serfevents.core import Core
from serfevents.records import Recovered
from serfevents.roster import Roster
from serfevents.wire.messages import PushPull

#: The gossip intervals after its start in which a member may still find the existing cluster.
_STARTUP_ROUNDS: Final = 600
#: The number of Lamport times of events that gossip is unlikely to miss altogether.
_LTIMES_MIN: Final = 3


class Skip(Enum):
    """Which unseen events of a state to skip.

    `ALL` is for a cluster that does not know this member. `FINISHED` is for one that does, and so
    may be gossiping to it: an event that is still spreading is delivered when it arrives by gossip.
    """

    NONE = "none"
    FINISHED = "finished"
    ALL = "all"


class History:
    """Tracks the cluster that this member belongs to."""

    __slots__ = (
        "_core",
        "_is_new",
        "_joining",
        "_known",
        "_met",
        "_replay",
        "_roster",
        "_started_at",
        "_starting_until",
        "_young_until",
    )

    def __init__(self, core: Core, roster: Roster, recovered: Recovered) -> None:
        self._core = core
        self._roster = roster
        # The other members of this member's cluster, as of its last state exchange.
        self._met = {member.name for member in recovered.alive} - {core.name}
        # True until this member has shared a history of events with a cluster.
        self._is_new = not (self._met or recovered.clock)
        # The peers that were given at startup, until the first state exchange.
        self._known: set[str] = set()
        self._joining = self._replay = False
        self._started_at = core.now
        self._starting_until = -inf
        self._young_until = core.now + _STARTUP_ROUNDS * core.config.gossip_interval
        if self._is_new:
            self.restart()

    def member_joined(self, name: str) -> None:
        """Record a peer that is given at startup."""
        if self._core.now == self._started_at and name != self._core.name:
            self._known.add(name)

    def restart(self) -> None:
        """Treat this member as new if it joins at once, although it already lists peers."""
        self._starting_until = self._core.now + self._core.config.gossip_interval

    def join_begun(self, *, replay: bool) -> None:
        """Record a join. `replay` outlasts it, because memberlist retries the seeds."""
        self._joining, self._replay = True, replay
        if self._core.now <= self._starting_until:
            self._is_new, self._met, self._known = True, set(), set()
            self._started_at = -inf

    def join_ended(self) -> None:
        self._joining = False

    def describe(self, state: PushPull) -> None:
        """Remove the members that a new member knows only from gossip from its own `state`.

        Another new member would conclude that their cluster has no history. An entry with Lamport
        time 0 has no other effect.
        """
        if self._is_new:
            listed = {self._core.name, *self._met, *self._known}
            state.status_ltimes = {
                name: ltime
                for name, ltime in state.status_ltimes.items()
                if ltime or name in listed
            }

    def classify(self, state: PushPull, *, join: bool) -> Skip:
        """Return which events of `state` to skip, and record its members. O(members)."""
        own, met = self._core.name, self._met
        is_listed = own in state.status_ltimes
        # memberlist reports a state's members just before the state itself.
        if is_listed or self._core.now > self._started_at:
            met |= self._known
        self._known.clear()
        names = state.status_ltimes.keys() - {own}
        # The events of a peer that lists only itself are waiting for its first peer.
        is_cluster = len(state.status_ltimes) > 1
        is_first = self._is_new and is_cluster
        if self._replay:
            skip = Skip.NONE
        elif not is_listed and met.isdisjoint(names):
            skip = Skip.ALL if is_first or (join and self._joining) else Skip.NONE
        else:
            is_history = is_first and self._is_existing_cluster(state, len(names - met))
            skip = Skip.FINISHED if is_history else Skip.NONE
        if is_first and state.event_ltime > 1:
            # Without the cluster's first event, the peer may be new too, and have only gossip.
            self._is_new = skip is Skip.NONE and all(event.ltime > 1 for event in state.events)
        self._met = names.union(name for name in met - names if self._roster.get(name))
        self._starting_until = -inf
        return skip

    def _is_existing_cluster(self, state: PushPull, unknown: int) -> bool:
        """Return whether a state's `unknown` members were there before this member's peers.

        New members may find each other before they find the existing cluster, and may outnumber it.
        Otherwise the unknown members have joined this member's cluster, which has its first events.
        """
        if unknown >= len(self._met):
            return True
        is_young = self._core.now < self._young_until
        return is_young and unknown > 0 and state.event_ltime > _LTIMES_MIN
