"""The time of a replicated store: what its leader proposes so that keys and sessions end.

All servers take the time from the log. So a leader puts it there when something is due, and ties it
to its own clock first.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from kvstore.codec.codec import encode_command
from kvstore.commands import Command, Rebase, Tick
from raft import ProposalDropped, Role
from raft.statemachine import ReplicatedStateMachine
from raft.statemachine.state import milliseconds
from shoal.node.state.replica import Replica

#: The least seconds between two `Tick`s of a leader, which end the sessions and keys that are due.
TICK_INTERVAL: Final = 0.5


class ExpiryProposer:
    """The entries that one server proposes by itself while it leads.

    Args:
        machine: The server's replicated state machine.
        replica: Its state, which knows the deadlines.
        now: The present time.

    Attributes:
        due: When to propose the next `Tick`; None if there are no deadlines, or we don't lead.
    """

    def __init__(self, machine: ReplicatedStateMachine, replica: Replica, now: float) -> None:
        self._machine = machine
        self._raft = machine.raft
        self._replica = replica
        # The last term in which we proposed `Rebase`, which ties the store's clock to ours.
        self._rebased_term = 0
        self.due: float | None = None
        # No `Tick` before this time: the last one takes a while to apply.
        self._from = now

    def tick(self, now: float) -> bool:
        """Propose a `Tick` if it is due; return whether it was."""
        if self.due is None or self.due > now:
            return False
        self._from = now + TICK_INTERVAL
        self.propose(Tick(), now)
        return True

    def look(self, now: float, *, has_applied: bool) -> None:
        """Set the time of the next `Tick`.

        Args:
            now: The present time.
            has_applied: Whether the deadlines may have changed since the last call.
        """
        if self._raft.role is not Role.LEADER:
            self.due = None
            return
        is_new = self._rebased_term != self._raft.term
        if is_new:
            self._rebased_term = self._raft.term
            self.propose(Rebase(), now)
        if has_applied or is_new:
            deadline = self._replica.store.next_deadline
            if deadline is None:
                self.due = None
            else:
                seconds = (deadline - self._replica.store.clock_offset) / 1000
                self.due = max(seconds, self._from, now)

    def propose(self, command: Command, now: float) -> None:
        """Propose a command of our own; if it is dropped, the next leader proposes it."""
        with suppress(ProposalDropped):
            self._machine.propose_internal(encode_command(command, now=milliseconds(now)), now)
