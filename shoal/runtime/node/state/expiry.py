"""The entries that a leader proposes so that keys and sessions expire.

Replicas read no clock, and use the timestamps in log entries instead. A new leader first proposes a
`Rebase` entry, which aligns the store's clock with the leader's clock. The leader then proposes a
`Tick` entry when a key or session is due to expire, but at most once every `TICK_INTERVAL` seconds.
A `Tick` expires a limited number of keys, so one that leaves keys behind is followed at once.

Raft can drop the `Rebase` proposal, for example if the new leader's backlog is full. The leader
then retries, and appends no other timestamped entry in the meantime. Such an entry would make the
store's clock jump by the difference between the clocks of the two leaders.
"""

from __future__ import annotations

from typing import Final

from kvstore.codec.codec import encode_command
from kvstore.commands import Command, Rebase, Tick
from raft import ProposalDropped
from raft.statemachine import ReplicatedStateMachine
from raft.statemachine.replicated.state import milliseconds
from shoal.runtime.node.state.replica import Replica

#: Minimum seconds between two `Tick` entries, unless the first has left expired keys behind.
TICK_INTERVAL: Final = 0.5

#: The pause in seconds before a `Tick` that continues the previous one.
_CONTINUE_AFTER: Final = 0.001

#: While expired keys remain, the number of `Tick` entries per round trip doubles up to this.
_BURST_MAX: Final = 32


class ExpiryProposer:
    """Proposes the log entries that expire keys and sessions, while this server is the leader.

    A `Tick` entry makes the store remove the expired keys and sessions. A `Rebase` entry aligns the
    store's clock with the clock of a new leader.

    Args:
        machine: The server's replicated state machine.
        replica: The replica, which stores the expiry deadlines of keys and sessions.
        now: The current time.

    Attributes:
        due: The time at which to propose the next `Tick` entry, or to retry a dropped `Rebase`
            proposal; None if neither is needed. The caller sets the value to None if this server is
            not the leader.
        rebased_term: The last term in which this server appended a `Rebase` entry.
    """

    def __init__(self, machine: ReplicatedStateMachine, replica: Replica, now: float) -> None:
        self._machine = machine
        self._raft = machine.raft
        self._replica = replica
        self.rebased_term = 0
        self.due: float | None = None
        # The earliest time for the next `Tick`, which leaves time to apply the previous one.
        self._from = now
        # The term, index and timestamp of the last `Tick`.
        self._last: tuple[int, int, int] | None = None
        self._burst = 1

    @property
    def is_tick_applied(self) -> bool:
        """Whether the last `Tick` has been applied since the last call of `reschedule`."""
        return self._last is not None and self._last[1] <= self._machine.applied_index

    def tick(self, now: float) -> bool:
        """Propose a `Tick` entry and return True; return False instead if no `Tick` is due yet.

        Applying a `Tick` entry makes the store expire keys and sessions.
        """
        if self.due is None or self.due > now:
            return False
        self.due = self._from = now + TICK_INTERVAL
        count = self._burst if self._last is None else 1
        if all(self.propose(Tick(), now) for _ in range(count)) and self._last is None:
            self._last = self._raft.term, self._raft.last_index, milliseconds(now)
        return True

    def reschedule(self, now: float) -> None:
        """Update `due` from the store's next expiry deadline; call this only on the leader.

        If this server has just become the leader, first propose a `Rebase` entry, which aligns the
        store's clock with this server's clock. If that proposal is dropped, schedule a retry.
        """
        if self.rebased_term != self._raft.term:
            try:
                self.rebase(now)
            except ProposalDropped:
                self.due = now + TICK_INTERVAL
                return
        store = self._replica.store
        if (deadline := store.next_deadline) is not None:
            deadline -= store.clock_offset
        if self._last is not None and self.is_tick_applied:
            (term, _, time), self._last = self._last, None
            if deadline is not None and deadline <= time and term == self._raft.term:
                self._from = min(self._from, now + _CONTINUE_AFTER)
                self._burst = min(2 * self._burst, _BURST_MAX)
            else:
                self._burst = 1
        self.due = None if deadline is None else max(deadline / 1000, self._from, now)

    def rebase(self, now: float) -> None:
        """Propose a `Rebase` entry, which switches the store's logical time to this server's clock.

        Do nothing if this server has already appended such an entry in the current term.

        Raises:
            ProposalDropped: The entry was not appended.
        """
        if self.rebased_term != (term := self._raft.term):
            self._append(Rebase(), now)
            self.rebased_term = term

    def propose(self, command: Command, now: float) -> bool:
        """Propose a store command that the leader itself generates, such as `Tick`.

        The command is not deduplicated. If this term has no `Rebase` entry yet, propose that entry
        first. Return whether Raft accepted the command. A dropped `Tick` needs no retry, because
        `reschedule` schedules another `Tick` while a deadline is pending.
        """
        try:
            self.rebase(now)
            self._append(command, now)
        except ProposalDropped:
            return False
        return True

    def _append(self, command: Command, now: float) -> None:
        self._machine.propose_internal(encode_command(command, now=milliseconds(now)), now)
