"""Submits entries to the leader, and retries after a leader change or a lost message.

Delivery is at least once, so an entry can appear in the log several times.
"""

from __future__ import annotations

from math import inf

from raft.arguments import check_payload
from raft.errors import ProposalDropped
from raft.messages import ProposeResponse
from raft.raft import Raft
from raft.server.snapshot_sending import BACKOFF_MAX
from raft.server.window import WINDOW_FIRST
from raft.statemachine.requests.pipeline import Pipeline


class Outbox:
    """Submits entries to the Raft leader, and retries each entry until `discard` is called for it.

    The leader proposes an entry directly. Any other server forwards the entry to the leader.

    Args:
        raft: The server. Call `follow_leader` when its leader or term changes.
        batches: Whether forwarded entries share messages. `add_command` requires it, and only one
            outbox of a server may set it.

    Attributes:
        due: When `handle_timeout` must be called next; infinite if no retry is scheduled.
    """

    def __init__(self, raft: Raft, *, batches: bool = False) -> None:
        self._raft = raft
        self._server = raft._server  # noqa: SLF001
        self._batches = batches
        self._retry_at: dict[bytes, float] = {}
        self._retry_due = inf
        self._repeated: set[bytes] = set()  # the entries from `add`
        self._pipeline: Pipeline | None = None
        # The leader and the term that received the entries.
        self._leadership: tuple[str | None, int] = (None, 0)
        self.due = inf
        if batches:
            self._server.forwarding.on_response = self._on_response

    @property
    def is_congested(self) -> bool:
        """Whether commands wait for room on the link to the leader."""
        return self._pipeline is not None and bool(self._pipeline.queued)

    def explain_delay(self) -> str:
        """Return a clause for a timeout's reason if much forwarded data is unanswered, or ""."""
        if self._pipeline is None or (size := self._pipeline.unanswered_size) <= 2 * WINDOW_FIRST:
            return ""
        return (
            f", and the leader has not acknowledged {size} forwarded bytes: check the transport's"
            " size limit and bandwidth"
        )

    def add(self, entry: bytes, now: float) -> None:
        """Propose a small entry, which a follower sends at once and repeats until `discard`."""
        self._repeated.add(entry)
        self.add_command(entry, now)

    def add_command(self, entry: bytes, now: float) -> None:
        """Propose an entry. A follower uses flow control, and stops once the leader accepts it."""
        server = self._server
        core = server.core
        retry_at = inf  # The leader's own log loses an entry only if the leader changes.
        try:
            size = check_payload(entry, core.config.payload_size_max)
            if server.leader is not None:
                server.leader.propose((entry,), size, now)
            elif core.leader is not None:
                retry_at = self._forward(core.leader, entry, now)
            if core.quiescent:
                self._raft.wake(now)
        except ProposalDropped:
            retry_at = now + core.config.heartbeat_interval
        self._retry_at[entry] = retry_at
        if retry_at < self._retry_due:
            self._retry_due, self.due = retry_at, min(retry_at, self.due)

    def add_run(self, entries: list[bytes], now: float) -> None:
        """Like `add_command` for each entry, with one append if the leader has room for all."""
        server = self._server
        leader, core, config = server.leader, server.core, server.core.config
        sizes = list(map(len, entries))
        if (
            leader is not None
            and server.transfer.to is None
            and not core.quiescent
            and max(sizes) <= config.payload_size_max
            and core.log.last_index - core.applied + len(sizes) <= config.uncommitted_entries_max
            and leader.backlog_size + (size := sum(sizes)) <= config.uncommitted_size_max
        ):
            leader.propose(tuple(entries), size, now)
            self._retry_at.update(dict.fromkeys(entries, inf))
        else:
            for entry in entries:
                self.add_command(entry, now)

    def _forward(self, leader: str, entry: bytes, now: float) -> float:
        """Forward an entry, and return when to repeat it."""
        core, forwarding = self._server.core, self._server.forwarding
        if not (self._batches and core.config.forwarding):
            forwarding.forward((entry,), len(entry), now)
        elif self._repeated and entry in self._repeated:
            forwarding.send(leader, entry)
        else:
            if (pipeline := self._pipeline) is None:
                pipeline = self._pipeline = Pipeline(
                    core, forwarding, leader, self._retry_at, self._on_rejected, now=now
                )
            pipeline.add(entry, now)
            if pipeline.due < self.due:
                if pipeline.due <= now:  # Its timer does not fire while no entry is pending.
                    pipeline.probe(now)
                self.due = min(self.due, pipeline.due)
            return inf
        return now + self._pause(entry)

    def _pause(self, entry: bytes) -> float:
        """Return the seconds until an entry is repeated.

        A large entry waits longer, because its copies would fill a slow link and the log.
        """
        timeouts = min(1 + len(entry) // WINDOW_FIRST, BACKOFF_MAX)
        return timeouts * self._server.core.config.election_timeout

    def is_waiting(self, entry: bytes) -> bool:
        """Return whether a command waits for a leader, a retry or room on the link."""
        if self._server.core.leader is None or self._retry_at[entry] != inf:
            return True
        return self._pipeline is not None and entry in self._pipeline.queued

    def discard(self, entry: bytes) -> None:
        """Stop resending `entry` to the leader. A copy that was already sent may still commit."""
        self._retry_at.pop(entry, None)
        if self._repeated:
            self._repeated.discard(entry)
        if self._pipeline is not None and self._pipeline.queued:
            self._pipeline.queued.pop(entry, None)
        if not self._retry_at:
            self.due = self._retry_due = inf

    def discard_commands(self, entries: list[bytes]) -> None:
        """Like `discard` for each of these entries, which must be pending."""
        retry_at = self._retry_at
        for entry in entries:
            del retry_at[entry]
        if self._repeated:
            self._repeated.difference_update(entries)
        if self._pipeline is not None and (queued := self._pipeline.queued):
            for entry in entries:
                queued.pop(entry, None)
        if not retry_at:
            self.due = self._retry_due = inf

    def follow_leader(self, now: float) -> None:
        """Resend the pending proposals if the leader or term has changed since the last call."""
        leadership = (self._raft.leader, self._raft.term)
        if leadership != self._leadership:
            self._leadership = leadership
            self._pipeline = None
            self._resend(inf, now)

    def resend_all(self) -> None:
        """Send every pending entry again, even if the leader has accepted it."""
        self._pipeline = None
        self._resend(inf, self._server.core.now)

    def handle_timeout(self, now: float) -> None:
        """Send the entries whose retry is due."""
        if self.due <= now:
            if self._pipeline is not None and self._pipeline.due <= now:
                self._pipeline.probe(now)
            self._resend(now, now)

    def _resend(self, until: float, now: float) -> None:
        for entry in [entry for entry, at in self._retry_at.items() if at <= until]:
            self.add_command(entry, now)
        self._retry_due = min(self._retry_at.values(), default=inf)
        self.due = min(self._retry_due, inf if self._pipeline is None else self._pipeline.due)

    def _on_response(self, response: ProposeResponse) -> None:
        if self._pipeline is not None:
            self._pipeline.on_response(response)
            self.due = min(self._retry_due, self._pipeline.due) if self._retry_at else inf

    def _on_rejected(self, entries: list[bytes]) -> None:
        for entry in entries:
            if entry in self._retry_at:
                self._retry_at[entry] = at = self._server.core.now + self._pause(entry)
                self._retry_due = min(self._retry_due, at)
