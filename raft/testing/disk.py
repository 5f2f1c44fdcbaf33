"""A simulated server's disk, which tracks which `Persist`s are durable and which are unsynced.

This module decides what survives a crash. Unlike `raft.wal`, the module does not encode data as
bytes, so a `Persist` survives either completely or not at all. The invariant checker compares the
messages that a server sends with the durable state on its disk.
"""

from __future__ import annotations

from collections import deque
from random import Random

from raft.entries import NO_ENTRIES, Entries, Entry
from raft.outputs import Persist
from raft.stored import HardState, Snapshot, Stored
from raft.wal.streaming import SnapshotFiles


class Disk:
    """The disk of one server.

    Args:
        trailing: Number of entries covered by the snapshot that are retained in the log.

    Attributes:
        hard_state: The durable term, vote and commit index.
        snapshot: The durable snapshot, or None.
        pending: `Persist`s that were written and are not durable yet, oldest first.
        applied: The last log index that the application state saved by `checkpoint` includes; 0 if
            there was no checkpoint.
        is_liar: Whether this disk has ever lost durable entries through a call of `lose`.
        state: The application state that `checkpoint` saved; None if there was no checkpoint.
        snapshots: The files of streamed snapshots; None if the server does not stream snapshots.
    """

    def __init__(self, trailing: int = 0) -> None:
        self.hard_state = HardState()
        self.snapshot: Snapshot | None = None
        self.pending: deque[Persist] = deque()
        self.applied = 0
        self.state: bytes | None = None
        self.trailing = trailing
        self.is_liar = False
        self.snapshots: SnapshotFiles | None = None
        self._base = 0  # Index before the first of the entries.
        self._entries: list[Entry] = []

    @property
    def first_index(self) -> int:
        """Index of the first durable entry, or of the next entry if the log is empty."""
        return self._base + 1

    @property
    def last_index(self) -> int:
        """The last durable index, whether it is in the log or covered by the snapshot."""
        return self._base + len(self._entries)

    def term_at(self, index: int) -> int | None:
        """Return the term of a durable entry; None if the disk lacks the entry."""
        if self._base < index <= self._base + len(self._entries):
            return self._entries[index - self._base - 1].term
        if self.snapshot is not None and index == self.snapshot.index:
            return self.snapshot.term
        return None

    def covers(self, index: int, term: int) -> bool:
        """Return whether an entry is durable on this disk, in the log or in the snapshot."""
        if self.snapshot is not None and index < self.snapshot.index and index <= self._base:
            return True
        return index == 0 or self.term_at(index) == term

    def write(self, persist: Persist) -> None:
        """Write a `Persist`; it is not durable yet."""
        self.pending.append(persist)
        if self.snapshots is not None:
            self.snapshots.store_chunks([persist])

    def sync(self, count: int) -> int:
        """Make the oldest `count` pending `Persist`s durable; return the last one's `seq`."""
        seq = 0
        for _ in range(count):
            persist = self.pending.popleft()
            self._keep(persist)
            if self.snapshots is not None:
                self.snapshots.delete_obsolete([persist])
            seq = persist.seq
        return seq

    def checkpoint(self, index: int, state: bytes) -> None:
        """Durably save the application's `state`, which includes the log entries up to `index`."""
        self.applied, self.state = index, state

    def crash(self, rng: Random) -> None:
        """Simulate a power loss: only a prefix of the pending `Persist`s survives."""
        if self.pending:
            self.sync(rng.randint(0, len(self.pending)))
            self.pending.clear()

    def lose(self, index: int) -> None:
        """Delete the durable log entries after `index`, as a faulty disk would."""
        assert self._base <= index
        self.is_liar = True
        del self._entries[index - self._base :]

    def stored(self) -> Stored:
        """Return the durable state, from which a server starts or restarts."""
        entries = Entries.of(self._entries) if self._entries else NO_ENTRIES
        return Stored(
            hard_state=self.hard_state,
            snapshot=self.snapshot,
            entries=entries,
            applied=self.applied,
        )

    def _keep(self, persist: Persist) -> None:
        """Make one `Persist` durable."""
        self.hard_state = persist.hard_state
        if persist.snapshot is not None:
            self._keep_snapshot(persist.snapshot, persist.truncate_from)
        entries = persist.entries
        if entries.payloads:
            assert entries.first_index <= self.last_index + 1, (
                f"the log has a gap before {entries!r}"
            )
            self._cut(entries.first_index)
            self._entries.extend(entries)

    def _keep_snapshot(self, snapshot: Snapshot, truncate_from: int) -> None:
        """Store a new snapshot, and drop all but the last `trailing` log entries that it covers."""
        foreign = truncate_from and self.term_at(snapshot.index) != snapshot.term
        self.snapshot = snapshot
        if truncate_from:
            self._cut(truncate_from)
        if foreign or self.last_index < snapshot.index:
            self._entries.clear()
            self._base = snapshot.index
            return
        gone = max(0, snapshot.index - self.trailing - self._base)
        del self._entries[:gone]
        self._base += gone

    def _cut(self, index: int) -> None:
        """Remove the entries from `index` on."""
        del self._entries[max(0, index - self._base - 1) :]
