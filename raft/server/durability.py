"""Disk writes, and the messages that have to wait for those writes.

A vote, a vote request or an acknowledgement may be sent only when the state that it reports is
durable. Depending on the message, that state includes the term, the vote, the acknowledged entries,
or the candidate's whole log. A message passed to `send_when_durable` therefore waits for all writes
that are pending at that moment. Other messages, notably a leader's `AppendEntries`, are sent
immediately, so the leader and the followers write in parallel.

The log may be truncated while a write is pending. When that write completes, the entries at the
truncated indexes do not count as durable. If an entry with the same index and term is appended
again, the entry is durable only when the new write completes. Without this rule, the completion of
the old write could be mistaken for the completion of the new write (an ABA problem).

Source: Raft paper figure 2 ("updated on stable storage before responding"); dissertation 10.2.1;
etcd-io/raft's asynchronous storage writes. Deviation: in that asynchronous mode, etcd-io/raft can
send a vote request before the log that the request describes is durable. Such a candidate could
crash, lose its unwritten term and entries, and campaign again in the same term. Delayed votes for
its first request could then elect it, although it now lacks entries that the voters have.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from raft.arguments import Time
from raft.entries import NO_ENTRIES
from raft.errors import UnknownSequence
from raft.messages import AppendEntriesResponse, Message
from raft.outputs import Persist, SendMessage
from raft.server.core import Core, Intent
from raft.stored import HardState, Snapshot, SnapshotChunk


class Durability:
    """Tracks the server's pending disk writes, and the messages that must wait for those writes.

    Attributes:
        index: The last log index that is durable on this server. Invariant: index <=
            log.last_index.
        snapshot_due: A snapshot that was received from the leader and is still being written to
            disk, or None. Entries after the snapshot cannot be delivered to the application until
            the snapshot is durable.
    """

    def __init__(self, core: Core, deliver: Callable[[Message], None]) -> None:
        self._core = core
        self._deliver = deliver
        self.index = core.log.last_index
        self.snapshot_due: Snapshot | None = None
        # Invariant: every entry before this index was in a Persist that `poll` returned.
        self._unsaved_from = core.log.last_index + 1
        self._truncate_from = 0
        self._snapshot: Snapshot | None = None
        self._snapshot_seq = 0
        self._configuration_seq = 0
        # The sequence number of the write with the last local snapshot, and that snapshot's size.
        self._compaction = 0, 0
        self._chunks: list[SnapshotChunk] = []
        self._obsolete_files: list[str] = []
        # Sequence numbers of the last Persist that `poll` returned, and of the last one reported.
        self._seq = 0
        self._confirmed = 0
        # Total size of all entries and leaders' snapshots ever queued for writing, and the part
        # that is durable. An entry that is replaced before it is written counts until the next
        # write is durable.
        self._taken_size = 0
        self._durable_size = 0
        # For each Persist that was returned but not yet reported: its `seq`, and the last index and
        # the number of bytes that are durable once it is reported.
        self._outstanding: deque[tuple[int, int, int]] = deque()
        # Whether there is anything to write, and whether `_intent` is in the queue of outputs.
        self._dirty = False
        self._queued = False
        self._gate: deque[tuple[int, Message]] = deque()
        self._intent: Intent = (self._render, None)

    @property
    def is_idle(self) -> bool:
        """Whether the storage has confirmed that all queued writes are durable."""
        return not self._dirty and self._confirmed == self._seq

    @property
    def confirmed(self) -> int:
        """Sequence number of the last `Persist` that was reported as durable."""
        return self._confirmed

    @property
    def has_stored_configuration(self) -> bool:
        """Whether a restart would find the last committed configuration committed."""
        return self._configuration_seq <= self._confirmed

    def is_behind(self) -> bool:
        """Return whether a follower must drop new entries because too much is not yet on disk."""
        config = self._core.config
        return (
            self._core.log.last_index - self.index >= config.uncommitted_entries_max
            or self._taken_size - self._durable_size >= config.uncommitted_size_max
        )

    # --- state changes

    def changed(self, size: int = 0) -> None:
        """Queue a write of the term, the vote, the commit index and any new entries.

        `size` is the number of bytes of new entries or snapshot data.
        """
        self._dirty = True
        self._taken_size += size
        if not self._queued and len(self._outstanding) < self._core.config.persists_max:
            self._queued = True
            self._core.outputs.append(self._intent)

    def configuration_committed(self) -> None:
        """Queue a write of the commit index, or a restart would need the previous voters."""
        self._configuration_seq = self._seq + 1
        self.changed()

    def term_began(self) -> None:
        """Queue a write of a new term, and drop the withheld messages of earlier terms.

        A withheld acknowledgement could be wrong, because the new leader may replace the
        acknowledged entries before they are durable.
        """
        term = self._core.term
        if self._gate:
            self._gate = deque(item for item in self._gate if item[1].term >= term)
        self.changed()

    def truncated(self, index: int) -> None:
        """Record that the log was truncated: the entries at and after `index` were removed."""
        self._take_back(index - 1)
        self._unsaved_from = min(self._unsaved_from, index)

    def compacted(self, snapshot: Snapshot) -> None:
        """Queue the write of this server's own snapshot, which keeps the entries that follow it."""
        self._snapshot = snapshot
        self._compaction = self._seq + 1, len(snapshot.data)
        self.changed()

    @property
    def compaction_size(self) -> int:
        """The size in bytes of the snapshot that log compaction is writing; 0 if there is none."""
        seq, size = self._compaction
        return size if seq > self._confirmed else 0

    def replaced(self, snapshot: Snapshot, kept: int) -> None:
        """Record that a snapshot from the leader has replaced the log; queue the snapshot's write.

        The old log is known to match the leader's log up to the index `kept`.
        """
        self._take_back(kept)
        self._snapshot = self.snapshot_due = snapshot
        self._snapshot_seq = self._seq + 1
        self._truncate_from = self._unsaved_from = snapshot.index + 1
        self.changed(len(snapshot.data))

    def write_chunk(self, chunk: SnapshotChunk) -> None:
        """Queue a chunk of a snapshot that was received from the leader, for writing to disk."""
        self._chunks.append(chunk)
        self.changed(len(chunk.data))

    def discard_file(self, name: str) -> None:
        """Queue the deletion of a snapshot file."""
        self._obsolete_files.append(name)
        self.changed()

    def _take_back(self, index: int) -> None:
        """Lower the durable index to at most `index`, because the later entries were removed.

        Writes that are in progress will not raise it above `index` either.

        Withheld acknowledgements stay queued, because they are still correct. They cover only
        entries that match the current leader's log, and a leader never replaces entries in its own
        log. Acknowledgements from earlier terms were already dropped.
        """
        self.index = min(self.index, index)
        self._outstanding = deque(
            (seq, min(last, index), size) for seq, last, size in self._outstanding
        )

    # --- outputs

    def _render(self, _: None) -> Persist | None:
        """Return a `Persist` with all state changes since the previous `Persist`."""
        core, log = self._core, self._core.log
        self._queued = self._dirty = False
        seq = self._seq = self._seq + 1
        first, last = self._unsaved_from, log.last_index
        self._unsaved_from = last + 1
        self._outstanding.append((seq, last, self._taken_size))
        entries = log.entries(first, last) if first <= last else NO_ENTRIES
        state = HardState(core.term, core.voted_for, core.commit, core.regressed)
        if self._snapshot is None and not self._chunks and not self._obsolete_files:
            return Persist(seq, state, entries)
        snapshot, truncate_from = self._snapshot, self._truncate_from
        self._snapshot, self._truncate_from = None, 0
        chunks, obsolete = tuple(self._chunks), tuple(self._obsolete_files)
        self._chunks, self._obsolete_files = [], []
        return Persist(seq, state, entries, snapshot, truncate_from, chunks, obsolete)

    def send_when_durable(self, message: Message) -> None:
        """Withhold `message` until all currently pending writes are durable, and then send it.

        A candidate also sends its vote for itself through this method, because a vote counts only
        once it is durable. That vote is never dropped.
        """
        core, seq = self._core, self._seq + self._dirty
        if seq <= self._confirmed:
            core.send(message)
        elif len(self._gate) < core.config.gated_messages_max or message.to == core.id:
            self._gate.append((seq, message))
        else:
            core.stats.gated_dropped += 1

    def acknowledge(self, leader: str, index: int) -> None:
        """Send the leader an acknowledgement of the entries up to `index` once they are durable.

        Consecutive acknowledgements that wait for the same write become one message.
        """
        core, gate = self._core, self._gate
        if gate and gate[-1][0] == self._seq + self._dirty:
            waiting = gate[-1][1]
            if (
                type(waiting) is AppendEntriesResponse
                and not waiting.rejected
                and waiting.index <= index
                and waiting.term == core.term
                and waiting.to == leader
            ):
                waiting.index = index
                return
        self.send_when_durable(AppendEntriesResponse(leader, core.id, core.term, False, index))

    # --- inputs

    def confirm(self, seq: Any, now: Time) -> Snapshot | None:
        """Record that all writes up to and including `Persist(seq)` are durable.

        Return the leader's snapshot if it has just become durable, and otherwise None.
        """
        if type(seq) is not int or not 0 < seq <= self._seq:
            raise UnknownSequence(
                f"seq must belong to a Persist that `poll` returned (at most {self._seq}), not "
                f"{seq!r}"
            )
        if now != self._core.now:
            self._core.clock(now)
        while self._confirmed < seq:
            self._confirmed, self.index, self._durable_size = self._outstanding.popleft()
        if self._dirty and not self._queued:
            self.changed()
        if self.snapshot_due is not None and self._snapshot_seq <= self._confirmed:
            snapshot, self.snapshot_due = self.snapshot_due, None
            return snapshot
        return None

    def release(self) -> None:
        """Send the queued messages whose required disk writes have become durable."""
        core = self._core
        while self._gate and self._gate[0][0] <= self._confirmed:
            message = self._gate.popleft()[1]
            if message.to == core.id:
                self._deliver(message)
            else:
                core.outputs.append(SendMessage(message))

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        log = self._core.log
        assert self.index <= max(log.last_index, self._core.commit)
        assert self._unsaved_from <= log.last_index + 1
        assert len(self._outstanding) <= self._core.config.persists_max
        assert not self._queued or self._dirty
        seqs = [seq for seq, _, _ in self._outstanding]
        assert seqs == list(range(self._confirmed + 1, self._seq + 1))
        assert [seq for seq, _ in self._gate] == sorted(seq for seq, _ in self._gate)
        assert all(seq > self._confirmed for seq, _ in self._gate)
        assert len(self._gate) <= self._core.config.gated_messages_max + 1
        assert self._dirty or self._outstanding or self._taken_size == self._durable_size
