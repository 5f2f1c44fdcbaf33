"""A simulated server's disk, which tracks which `Persist`s are durable and which are unsynced.

This module decides what survives a crash. Unlike `raft.wal`, the module does not encode data as
bytes, so a `Persist` survives either completely or not at all. The invariant checker uses this disk
to verify, for example, that a server grants a vote only after the vote is durable.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable
from random import Random

from raft.entries import (
    NO_ENTRIES,
    Entries,
    Entry,
    Mark,
    TermRun,
    index_of,
    slice_marks,
    slice_runs,
)
from raft.outputs import Persist
from raft.stored import HardState, Snapshot, Stored
from raft.wal.streaming import SnapshotFiles


class Disk:
    """The simulated disk of one server.

    Args:
        trailing: Maximum number of entries that are kept in the log after a snapshot has made them
            redundant.

    Attributes:
        hard_state: The durable term, vote and commit index.
        snapshot: The durable snapshot, or None.
        pending: `Persist`s that were written and are not durable yet, oldest first.
        applied: The application's applied index at the last `checkpoint`; 0 if there was no
            checkpoint.
        is_liar: Whether the disk has ever lost entries that it had reported as durable (see
            `lose`).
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
        # The durable entries, in the representation of `Entries`.
        self._payloads: list[bytes] = []
        self._runs: tuple[TermRun, ...] = ()
        self._marks: tuple[Mark, ...] = ()

    @property
    def first_index(self) -> int:
        """Index of the first durable entry, or of the next entry if the log is empty."""
        return self._base + 1

    @property
    def last_index(self) -> int:
        """The index of the last durable entry. The entry may be in the log or in the snapshot."""
        return self._base + len(self._payloads)

    def term_at(self, index: int) -> int | None:
        """Return the term of the durable entry at `index`; None if the disk lacks that term.

        The term of the snapshot's last entry is also available.
        """
        if self._base < index <= self._base + len(self._payloads):
            return self._runs[bisect_right(self._runs, index, key=index_of) - 1][1]
        if self.snapshot is not None and index == self.snapshot.index:
            return self.snapshot.term
        return None

    def covers(self, index: int, term: int) -> bool:
        """Return whether the durable log or snapshot includes the entry with `index` and `term`.

        `term` is not checked if the entry has been compacted and its term is no longer stored.
        """
        if self.snapshot is not None and index < self.snapshot.index and index <= self._base:
            return True
        return index == 0 or self.term_at(index) == term

    def write(self, persist: Persist) -> None:
        """Add the state changes in `persist` to the pending writes, which are not durable yet."""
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
        """Durably save the application's `state` and its applied index, `index`."""
        self.applied, self.state = index, state

    def crash(self, rng: Random) -> None:
        """Simulate a power loss: only a random prefix of the pending writes survives."""
        if self.pending:
            self.sync(rng.randint(0, len(self.pending)))
            self.pending.clear()

    def lose(self, index: int) -> None:
        """Delete the durable log entries after `index`, as a faulty disk would."""
        assert self._base <= index
        self.is_liar = True
        self._cut(index + 1)

    def stored(self) -> Stored:
        """Return the durable state, from which a server starts or restarts."""
        return Stored(
            hard_state=self.hard_state,
            snapshot=self.snapshot,
            entries=self._entries,
            applied=self.applied,
        )

    @property
    def _entries(self) -> Entries:
        """The durable entries.

        Setting this property does not update `_base`, the index before the first entry. A subclass
        that sets the property must therefore also set `_base`.
        """
        if not self._payloads:
            return NO_ENTRIES
        return Entries(self.first_index, self._runs, tuple(self._payloads), self._marks)

    @_entries.setter
    def _entries(self, entries: Iterable[Entry]) -> None:
        batch = Entries.of(entries)
        self._payloads, self._runs, self._marks = list(batch.payloads), batch.runs, batch.marks

    def _keep(self, persist: Persist) -> None:
        """Apply the write request `persist` to the simulated disk's durable state."""
        self.hard_state = persist.hard_state
        if persist.snapshot is not None:
            self._keep_snapshot(persist.snapshot, persist.truncate_from)
        if persist.entries.payloads:
            self._append(persist.entries)

    def _append(self, entries: Entries) -> None:
        """Store `entries`, replacing any durable entries at or after `entries.first_index`."""
        following = self._base + len(self._payloads) + 1
        if entries.first_index != following:
            assert entries.first_index < following, f"the log has a gap before {entries!r}"
            assert entries.first_index > self._base, (
                f"cannot append {entries!r}: the log is compacted up to index {self._base}"
            )
            self._cut(entries.first_index)
        runs = entries.runs
        self._runs += runs[1:] if self._runs and self._runs[-1][1] == runs[0][1] else runs
        self._marks += entries.marks
        self._payloads += entries.payloads

    def _keep_snapshot(self, snapshot: Snapshot, truncate_from: int) -> None:
        """Store a new snapshot, and keep at most `trailing` of the entries that it covers."""
        foreign = truncate_from and self.term_at(snapshot.index) != snapshot.term
        self.snapshot = snapshot
        if truncate_from:
            self._cut(truncate_from)
        if foreign or self.last_index < snapshot.index:
            self._cut(self.first_index)
            self._base = snapshot.index
            return
        gone = max(0, snapshot.index - self.trailing - self._base)
        del self._payloads[:gone]
        self._base += gone
        self._trim_runs_and_marks()

    def _cut(self, index: int) -> None:
        del self._payloads[max(0, index - self._base - 1) :]
        self._trim_runs_and_marks()

    def _trim_runs_and_marks(self) -> None:
        """Discard the terms and the marks of entries that are no longer in the log."""
        first, last = self.first_index, self.last_index
        self._runs = slice_runs(self._runs, first, last)
        self._marks = slice_marks(self._marks, first, last)
