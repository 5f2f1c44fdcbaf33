"""Replay of log records into a server's state.

This module applies each record to the hard state, the snapshot and the entries. `raft.wal.recovery`
parses the bytes and detects damage.
"""

from __future__ import annotations

from raft.entries import Entries
from raft.server.log import Log
from raft.stored import HardState
from raft.wal.records import Body, SnapshotMarker


class Replay:
    """The Raft state that recovery rebuilds by replaying the write-ahead log's records."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.snapshot: SnapshotMarker | None = None
        # The base entry's term is unknown, so the log uses 0.
        self._log = Log()

    def apply(self, body: Body) -> None:
        """Apply the body of a record; raise `ValueError` if its entries cannot follow the log."""
        self.hard_state = body.hard_state
        if body.truncate_from:
            self._truncate(body.truncate_from)
        if body.snapshot is not None:
            self._install(body.snapshot)
        if body.entries:
            self._append(body.entries)

    def entries(self) -> Entries:
        """Return the replayed entries; raise `ValueError` if a gap follows the snapshot."""
        log = self._log
        if log.base_index > self._covered:
            raise ValueError(f"the entries before index {log.first_index} are missing")
        return self.fragment()

    def fragment(self) -> Entries:
        """Return the replayed log entries, even if earlier entries are missing."""
        log = self._log
        return log.entries(log.first_index, log.last_index)

    def begin_at(self, index: int) -> None:
        """Reset the replayed log so that it is empty and its next entry has the index `index`."""
        self._log = Log(index - 1)

    @property
    def _covered(self) -> int:
        """Index up to which the snapshot covers the log; 0 if there is no snapshot."""
        return 0 if self.snapshot is None else self.snapshot.index

    def _install(self, snapshot: SnapshotMarker) -> None:
        """Record the latest snapshot, and discard a log that lacks the snapshot's last entry."""
        self.snapshot = snapshot
        log = self._log
        if snapshot.index > log.base_index and log.term_at(snapshot.index) != snapshot.term:
            self._truncate(log.first_index)

    def _truncate(self, index: int) -> None:
        """Remove the entry at `index` and all later entries."""
        log = self._log
        if log.last_index > log.base_index and log.last_index >= index:
            log.truncate(max(index, log.first_index))

    def _append(self, entries: Entries) -> None:
        """Append `entries`, replacing all existing entries at or after `entries.first_index`."""
        first, log = entries.first_index, self._log
        self._truncate(first)
        if log.last_index == log.base_index and first <= max(log.base_index, self._covered) + 1:
            # These are the first entries, or they replace entries of a segment that was deleted.
            log = self._log = Log(first - 1)
        if first != log.last_index + 1:
            raise ValueError(f"entry {first} does not follow entry {log.last_index}")
        term = entries.runs[0][1]
        if term < log.last_term:
            raise ValueError(
                f"entry terms must not decrease, but the term falls from {log.last_term} to {term}"
            )
        log.extend(entries)
