"""The leader's part in keeping the cluster's time; see `replicated.clock`."""

from __future__ import annotations

from contextlib import suppress
from math import inf
from typing import Final

from raft.errors import ProposalDropped
from raft.raft import Raft
from raft.statemachine.replicated.clock import stamp
from raft.statemachine.replicated.state import INTERNAL, REQUEST, ReplicaStatus

#: Minimum time between two entries for deadlines, so that close deadlines share an entry.
_INTERVAL: Final = 0.01
#: Added to a wait, so that rounding does not leave the time just short of the deadline.
_MARGIN: Final = 1e-6
#: An election loses the time since the last timestamp. While a deadline is pending, the leader
#: therefore appends one after this many seconds, or this share of its time in office if that is
#: longer. The values leave a margin below the documented minute and tenth.
_REFRESH_MIN: Final = 50.0
_REFRESH_SHARE: Final = 1 / 12
_STAMPED: Final = (REQUEST, INTERNAL)


class Timekeeper:
    """Stamps the commands that this server appends, and appends entries until each deadline.

    Attributes:
        due: When `handle_timeout` must be called next.
        deadline: When the application's deadline is due; `due` may be earlier.
    """

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self.due = self.deadline = self._refresh_at = inf
        self._term = self._proposed_index = 0
        self._started_at = self._earliest = -inf

    def update(self, status: ReplicaStatus, applied: int, now: float) -> None:
        """Follow a change of the replica's status or of the leader."""
        raft = self._raft
        leader, self.due, self.deadline = raft._server.leader, inf, inf  # noqa: SLF001
        if leader is None or not status.control.has_time:
            return
        if self._term != raft.term:
            self._term, self._started_at, self._proposed_index = raft.term, now, 0
            leader.stamp, self._refresh_at = self._stamp, inf
        if status.deadline is None:
            self._refresh_at = inf
        elif not status.halted and applied >= self._proposed_index:
            term, elapsed = status.deadline
            pause = max(_REFRESH_MIN, (now - self._started_at) * _REFRESH_SHARE)
            self._refresh_at = min(self._refresh_at, now + pause)
            # The wait is unknown until the replica has applied a timestamp of this term.
            due = self._started_at + elapsed + _MARGIN if term == self._term else now
            self.deadline = max(due, self._earliest, now)
            self.due = min(self.deadline, max(self._refresh_at, self._earliest, now))

    def handle_timeout(self, now: float) -> None:
        """Propose the entry that is due. Applying it changes the replica's status."""
        self.due = self._earliest = now + _INTERVAL
        with suppress(ProposalDropped):
            entry = stamp(self._term, now - self._started_at)
            self._proposed_index = self._raft.propose(entry, now).index
            self.due = self.deadline = self._refresh_at = inf

    def _stamp(self, entries: tuple[bytes, ...], now: float) -> tuple[bytes, ...]:
        prefix = stamp(self._term, now - self._started_at)
        return tuple([prefix + each if each[:1] in _STAMPED else each for each in entries])
