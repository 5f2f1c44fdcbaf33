"""Submits entries to the leader, and retries after a leader change or a lost message.

Delivery is at least once, so an entry can appear in the log several times.
"""

from __future__ import annotations

from math import inf

from raft.errors import ProposalDropped
from raft.raft import Raft
from raft.server.snapshot_sending import BACKOFF_MAX
from raft.server.window import WINDOW_FIRST


class Outbox:
    """Submits entries to the Raft leader, and retries each entry until `discard` is called for it.

    The leader proposes an entry directly. Any other server forwards the entry to the leader.

    Attributes:
        due: When `handle_timeout` must be called next; infinite if no retry is scheduled.
    """

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._retry_at: dict[bytes, float] = {}
        self._size = 0
        # The leader and the term that received the entries.
        self._leadership: tuple[str | None, int] = (None, 0)
        self.due = inf

    def add(self, entry: bytes, now: float) -> None:
        """Propose an entry through the leader, if one is known; retry until `discard` is called."""
        self.follow_leader(now)
        self._size += 0 if entry in self._retry_at else len(entry)
        self._send(entry, now)

    def discard(self, entry: bytes) -> None:
        """Stop resending `entry` to the leader. A copy that was already sent may still commit."""
        if self._retry_at.pop(entry, None) is not None:
            self._size -= len(entry)
        if not self._retry_at:
            self.due = inf

    def follow_leader(self, now: float) -> None:
        """Resend the pending proposals if the leader or term has changed since the last call."""
        leadership = (self._raft.leader, self._raft.term)
        if leadership != self._leadership:
            self._leadership = leadership
            self._resend(inf, now)

    def handle_timeout(self, now: float) -> None:
        """Send the entries whose retry is due."""
        if self.due <= now:
            self._resend(now, now)

    def _resend(self, until: float, now: float) -> None:
        for entry in [entry for entry, at in self._retry_at.items() if at <= until]:
            self._send(entry, now)
        self.due = min(self._retry_at.values(), default=inf)

    def _send(self, entry: bytes, now: float) -> None:
        raft = self._raft
        retry_at = inf  # The leader's own log loses an entry only if the leader changes.
        try:
            if raft.leader == raft.id:
                raft.propose(entry, now)
            elif raft.leader is not None:
                raft.forward((entry,), now)
                # Copies of large entries would fill a slow link, and the log.
                timeouts = min(1 + self._size // WINDOW_FIRST, BACKOFF_MAX)
                retry_at = now + timeouts * raft.config.election_timeout
        except ProposalDropped:
            retry_at = now + raft.config.heartbeat_interval
        self._retry_at[entry] = retry_at
        self.due = min(self.due, retry_at)
