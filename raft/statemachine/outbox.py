"""Submits entries to the leader, and retries after a leader change or a lost message.

Delivery is at least once, so an entry can appear in the log several times.
"""

from __future__ import annotations

from math import inf

from raft.arguments import check_payload
from raft.errors import ProposalDropped
from raft.raft import Raft
from raft.server.snapshot_sending import BACKOFF_MAX
from raft.server.window import WINDOW_FIRST


class Outbox:
    """Submits entries to the Raft leader, and retries each entry until `discard` is called for it.

    The leader proposes an entry directly. Any other server forwards the entry to the leader.

    Args:
        raft: The server. Call `follow_leader` when its leader or term changes.
        batches: Whether forwarded entries share messages.

    Attributes:
        due: When `handle_timeout` must be called next; infinite if no retry is scheduled.
    """

    def __init__(self, raft: Raft, *, batches: bool = False) -> None:
        self._raft = raft
        self._server = raft._server  # noqa: SLF001
        self._batches = batches
        self._retry_at: dict[bytes, float] = {}
        self._size = 0
        # The leader and the term that received the entries.
        self._leadership: tuple[str | None, int] = (None, 0)
        self.due = inf

    def add(self, entry: bytes, now: float) -> None:
        """Propose an entry through the leader, if one is known; retry until `discard` is called."""
        if entry not in self._retry_at:
            self._size += len(entry)
        server = self._server
        core = server.core
        retry_at = inf  # The leader's own log loses an entry only if the leader changes.
        try:
            size = check_payload(entry, core.config.payload_size_max)
            if server.leader is not None:
                server.leader.propose((entry,), size, now)
            elif core.leader is not None:
                if self._batches and core.config.forwarding:
                    server.forwarding.send(core.leader, entry)
                else:
                    server.forwarding.forward((entry,), size, now)
                # Copies of large entries would fill a slow link, and the log.
                timeouts = min(1 + self._size // WINDOW_FIRST, BACKOFF_MAX)
                retry_at = now + timeouts * core.config.election_timeout
            if core.quiescent:
                self._raft.wake(now)
        except ProposalDropped:
            retry_at = now + core.config.heartbeat_interval
        self._retry_at[entry] = retry_at
        if retry_at < self.due:  # noqa: PLR1730  # hot path
            self.due = retry_at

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
            self.add(entry, now)
        self.due = min(self._retry_at.values(), default=inf)
