"""The steps of a graceful leave.

1. Gossip the leave intent (the message that announces the leave), waiting at most
   `broadcast_timeout` for that gossip to finish.
2. Finish gossiping the events and queries that the local application has already submitted.
   This step also has a timeout; see `DRAIN_ROUNDS`.
3. Leave the membership layer (memberlist).
4. Wait `leave_propagate_delay` for the leave to propagate.

Source: serf/serf.go Leave. Deviation: Serf omits step 2, and loses the events that are still queued
when the other steps end.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Final

from serfevents.core import Core
from serfevents.member_table import MemberTable
from serfevents.membership import Membership
from serfevents.outputs import Kind, LeaveMembership, Left
from serfevents.records import Leave
from serfevents.timers import Timer

#: In step 2, a leaving member waits at most `broadcast_timeout`, plus DRAIN_ROUNDS x
#: ceil(log10(n + 1)) gossip rounds for each queued event or query, where n is the number of
#: members. A message that fills a packet and is sent to one receiver per round needs half as many
#: rounds.
DRAIN_ROUNDS: Final = 8


class _Step(Enum):
    STAYING = "staying"
    INTENT = "intent"
    DRAIN = "drain"
    MEMBERSHIP = "membership"
    PROPAGATE = "propagate"


class Departure:
    """Runs one graceful leave at a time."""

    __slots__ = ("_awaited", "_core", "_finish", "_membership", "_step", "_table", "_timer")

    def __init__(
        self, core: Core, table: MemberTable, membership: Membership, finish: Callable[[], None]
    ) -> None:
        self._core = core
        self._table = table
        self._membership = membership
        self._finish = finish
        self._step = _Step.STAYING
        self._timer: Timer | None = None
        # The broadcasts that the current step waits for.
        self._awaited: dict[int, None] = {}

    @property
    def accepts_events(self) -> bool:
        """Whether a new user event can still be gossiped.

        A leaving member first waits for its leave intent to be gossiped. The value becomes False
        when that wait ends.
        """
        return self._step in (_Step.STAYING, _Step.INTENT)

    def begin(self) -> None:
        """Start a graceful leave, and broadcast the leave intent."""
        core = self._core
        core.leaving = True
        core.remember_clocks()
        core.remember(Leave())
        number = self._membership.declare_leave(core.name, prune=False)
        self._wait(_Step.INTENT, {number: None}, core.config.broadcast_timeout)
        self.member_gone()

    def cancel(self) -> None:
        """Cancel the graceful leave that is in progress, if any."""
        self._enter(_Step.STAYING)
        self._core.leaving = False

    def member_gone(self) -> None:
        """Speed up the local member's graceful leave if no other member is alive or leaving.

        A leave normally waits until the local member's broadcasts have been gossiped. If no member
        remains to receive the broadcasts, this method ends that wait.
        """
        if self._awaited and self._table.active_count == 1:
            self._leave_membership()

    def broadcast_finished(self, number: int) -> None:
        """Record that a broadcast has finished."""
        if number in self._awaited:
            del self._awaited[number]
            if not self._awaited:
                self._next_step(None)

    def membership_left(self) -> None:
        """Handle the end of memberlist's leave; emit `Left` after `leave_propagate_delay`."""
        if self._step is not _Step.MEMBERSHIP:
            return
        core = self._core
        self._enter(_Step.PROPAGATE)
        self._membership.left(core.name)
        if delay := core.config.leave_propagate_delay:
            self._timer = core.timers.arm(core.now + delay, self._complete)
        else:
            self._complete(None)

    def _enter(self, step: _Step) -> None:
        self._core.timers.cancel(self._timer)
        self._step, self._timer, self._awaited = step, None, {}

    def _wait(self, step: _Step, broadcasts: dict[int, None], timeout: float) -> None:
        self._enter(step)
        self._awaited = broadcasts
        self._timer = self._core.timers.arm(self._core.now + timeout, self._next_step)

    def _next_step(self, _: object) -> None:
        core = self._core
        queued = core.queued[Kind.EVENT] | core.queued[Kind.QUERY]
        own = dict.fromkeys(number for number, each in queued.items() if each.is_own)
        if self._step is _Step.INTENT and own:
            timeout = core.config.broadcast_timeout + core.rounds(DRAIN_ROUNDS * len(queued))
            self._wait(_Step.DRAIN, own, timeout)
        else:
            self._leave_membership()

    def _leave_membership(self) -> None:
        self._enter(_Step.MEMBERSHIP)
        self._core.emit(LeaveMembership())

    def _complete(self, _: object) -> None:
        self._finish()
        self._core.emit(Left())
