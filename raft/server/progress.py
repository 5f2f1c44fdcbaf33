"""A leader's view of one follower: its replicated entries, messages in flight and flow control.

Source: Raft dissertation 10.2.2 (pipelining); etcd-io/raft tracker/progress.go, inflights.go.
"""

from __future__ import annotations

from bisect import bisect_right
from enum import Enum
from typing import Any, Final

from raft.server.window import Window


class ProgressState(Enum):
    """How entries are sent to a follower."""

    PROBE = "probe"
    """The match index is unknown: send one message, then wait for its response."""
    REPLICATE = "replicate"
    """The leader pipelines entries: it sends the next message without waiting for a response."""
    SNAPSHOT = "snapshot"
    """The leader has compacted entries that the follower needs, so it sends a snapshot."""


# Final, so that compiled code does not look them up by name.
PROBE: Final = ProgressState.PROBE
REPLICATE: Final = ProgressState.REPLICATE
SNAPSHOT: Final = ProgressState.SNAPSHOT


class Progress:
    """The leader's record of one follower's replication progress.

    Attributes:
        match: The last index up to which the follower's durable log matches the leader's (the
            paper's matchIndex). Invariant: match < next.
        next: Index of the next entry to send (nextIndex).
        paused: Whether sending entries is paused until the follower responds to the last
            `AppendEntries` or to a heartbeat; used only in the PROBE state.
        probe_due: Whether to send an `AppendEntries` even if there are no new entries, for example
            because the last responses may have been lost.
        sent_commit: The commit index that the follower is expected to learn from the sent messages.
        heard_at: Time of the follower's last response in this term, in seconds. The initial value
            is the time at which this record was created. Waking from quiescence sets the value to
            the current time, unless the follower was reported as unreachable.
        round: The latest heartbeat round that the follower acknowledged. The value is reset to 0 if
            the follower has lost entries; see `regressed`.
        round_due: The round number of the next heartbeat to this follower; 0 if no heartbeat is
            waiting to be sent.
        round_sent: The round of the last heartbeat that was sent.
        round_before_data: `round_sent` when the last `AppendEntries` or snapshot chunk was sent.
        is_witness: Whether the follower is a witness, which receives no commands.
        ends: The index of the last entry in each unacknowledged `AppendEntries`, in the order sent.
            Used only in the REPLICATE state. Messages without entries are not listed.
        inflight_size: Total size of the entries in the unacknowledged messages, in bytes.
        queued: Whether `intent`, the placeholder for the next message to this follower, is
            currently in the output queue.
        gone: Whether this server is no longer the leader, or the follower was removed from the
            cluster. In either case, no more messages are built from `intent`.
        intent: A reusable placeholder for the output queue. When `poll` reaches the placeholder,
            the next message to this follower is built.
        sending: The snapshot transfer in progress; used only in the SNAPSHOT state.
        snapshot_index: The log index of the most recent snapshot sent to the follower. The value is
            reset to 0 at a log compaction if the follower is responsive and has caught up.
        rejected_size: Size in bytes of the last snapshot that the follower rejected. None if the
            follower has rejected no snapshot, or has since entered REPLICATE.
        is_regressed: Whether the follower reported that it has lost acknowledged entries. Such a
            follower does not vote.
        priority: The election priority (`Config.priority`) that the follower reported.
        window: Limits the entries and snapshot chunks in flight.
        advanced_at: When the follower last acknowledged new entries or a snapshot chunk.
        losses: The rejections in the REPLICATE state since `match` increased.
        snapshot_backoff: Seconds to wait after the next snapshot that the follower rejects.
        snapshot_after: No snapshot transfer begins before this time.
    """

    __slots__ = (
        "_sizes",
        "advanced_at",
        "ends",
        "gone",
        "heard_at",
        "id",
        "inflight_size",
        "intent",
        "is_regressed",
        "is_witness",
        "losses",
        "match",
        "next",
        "paused",
        "priority",
        "probe_due",
        "queued",
        "rejected_size",
        "round",
        "round_before_data",
        "round_due",
        "round_sent",
        "sending",
        "sent_commit",
        "snapshot_after",
        "snapshot_backoff",
        "snapshot_index",
        "state",
        "window",
    )

    def __init__(self, follower: str, next_index: int, now: float) -> None:
        self.id = follower
        self.match = 0
        self.losses = 0
        self.next = next_index
        self.state: ProgressState = PROBE
        self.paused = False
        self.probe_due = False
        self.sent_commit = 0
        self.heard_at = self.advanced_at = self.snapshot_after = now
        self.snapshot_backoff = 0.0
        self.window = Window()
        self.round = 0
        self.round_due = self.round_sent = self.round_before_data = 0
        self.is_witness = False
        self.queued = False
        self.gone = False
        self.intent: Any = None
        self.sending: Any = None
        self.snapshot_index = 0
        self.rejected_size: int | None = None
        self.is_regressed = False
        self.priority = 0
        self.ends: list[int] = []
        # Sizes of the messages with entries that are not acknowledged yet, as in `ends`.
        self._sizes: list[int] = []
        self.inflight_size = 0

    def sent(self, last: int, size: int) -> None:
        """Record a sent message that has `size` bytes of entries and ends at index `last`.

        Call this method only in the REPLICATE state.
        """
        self.next = last + 1
        self.ends.append(last)
        self._sizes.append(size)
        self.inflight_size += size

    @property
    def inflight_size_before_last(self) -> int:
        """The size in bytes of the entries in all unacknowledged messages except the newest."""
        return self.inflight_size - self._sizes[-1]

    def acknowledged(self, index: int) -> bool:
        """Record that the follower has the entries up to `index`; return whether `match` rose."""
        ends = self.ends
        if ends and ends[0] <= index:
            if ends[-1] <= index:
                ends.clear()
                self._sizes.clear()
                self.inflight_size = 0
            else:
                count = bisect_right(ends, index)
                self.inflight_size -= sum(self._sizes[:count])
                del ends[:count]
                del self._sizes[:count]
        if index >= self.next:
            self.next = index + 1
        if index <= self.match:
            return False
        self.match = index
        self.losses = 0
        self.paused = False
        return True

    def rejected(self, index: int, hint: int) -> bool:
        """Record a log mismatch at `index`; return False if the rejection is stale.

        Args:
            index: The `prev_index` of the rejected message.
            hint: The highest index at which the logs may agree.
        """
        if self.state is REPLICATE:
            # The rejection is stale, because the follower has since acknowledged this index.
            if index <= self.match:
                return False
            self.losses += 1
            self.window.lost()
            self.probe()
            return True
        if self.next - 1 != index:
            return False
        self.next = max(min(index, hint + 1), self.match + 1)
        self.sent_commit = min(self.sent_commit, self.next - 1)
        self.paused = False
        return True

    def regressed(self, index: int) -> None:
        """Record that the follower lost the entries after `index`."""
        self.match = min(self.match, index)
        self.round = 0
        self.probe()

    def probe(self) -> None:
        """Enter the PROBE state, to find where the follower's log matches the leader's log."""
        self._enter(PROBE)
        self.next = self.match + 1
        self.sent_commit = min(self.sent_commit, self.match)

    def replicate(self) -> None:
        """Enter REPLICATE: send new entries without waiting for responses."""
        self._enter(REPLICATE)
        self.rejected_size = None
        self.snapshot_backoff = 0.0
        self.next = self.match + 1

    def send_snapshot(self, sending: Any, index: int) -> None:
        """Enter the SNAPSHOT state, for a snapshot that covers the log up to `index`."""
        self._enter(SNAPSHOT)
        self.next = index + 1
        self.sending = sending

    def _enter(self, state: ProgressState) -> None:
        """Set the replication state, and reset the record of the messages in flight."""
        self.state = state
        self.paused = False
        self.sending = None
        self.window.position = 0
        self.ends.clear()
        self._sizes.clear()
        self.inflight_size = 0

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        assert self.match < self.next, f"{self.id}: match {self.match}, next {self.next}"
        assert self.inflight_size == sum(self._sizes)
        assert len(self.ends) == len(self._sizes)
        assert self.ends == sorted(self.ends)
        assert not self.ends or (self.state is REPLICATE and self.match < self.ends[0])
        assert (self.sending is not None) == (self.state is SNAPSHOT)
