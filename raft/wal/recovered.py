"""The recovered contents of a log, and the state that a server starts from.

This module combines the log with the snapshot's data, which is in a separate file.
"""

from __future__ import annotations

from collections.abc import Mapping

from attrs import field, frozen

from raft.entries import Entries
from raft.stored import HardState, Snapshot, SnapshotData, Stored
from raft.wal.errors import SnapshotMissing
from raft.wal.records import SnapshotMarker


@frozen
class TornTail:
    """The position at which the readable log ends and an incomplete (torn) write begins.

    Attributes:
        segment: Number of the segment.
        position: Byte offset in the segment at which the first unreadable record begins.
    """

    segment: int
    position: int


@frozen
class Recovered:
    """The recovered contents of a log.

    For an intact log, the contents include every synced write, and possibly some later unsynced
    writes.

    Attributes:
        hard_state: The term, the vote and the commit index.
        snapshot: The last snapshot, without its data, or None.
        entries: The recovered log entries.
        torn: The position of unreadable bytes that recovery ignored at the end of the log, such as
            an incomplete last write, or None.
        log_id: The random id of the log, or None if the log has no readable segment yet.
        last_number: Sequence number of the last record that was read; 0 if there is none.
        segments: The highest entry index in each segment, keyed by segment number in ascending
            order. The value is 0 for a segment without entries.
        snapshot_record: Sequence number of the record that first stored the snapshot's metadata; 0
            if there is no snapshot, or if that record's segment has been deleted.
        sizes: The number of readable bytes in each segment, keyed by segment number.
    """

    hard_state: HardState
    snapshot: SnapshotMarker | None
    entries: Entries
    torn: TornTail | None
    log_id: bytes | None
    last_number: int
    segments: Mapping[int, int] = field(factory=dict)
    snapshot_record: int = 0
    sizes: Mapping[int, int] = field(factory=dict, eq=False, repr=False)

    def stored(
        self, data: SnapshotData | None = None, *, applied: int = 0, trailing: int = 1024
    ) -> Stored:
        """Return the state that a server starts from.

        Args:
            data: The snapshot's data; None only if there is no snapshot.
            applied: Index up to which the application's own state is durable; 0 if the application
                has no durable state.
            trailing: Number of recent entries to keep in the log although the snapshot covers them.
                A slow follower can use these entries to catch up without a snapshot.

        Raises:
            SnapshotMissing: The log refers to a snapshot, but `data` is None or does not match that
                snapshot.
        """
        marker = self.snapshot
        if marker is None:
            return Stored(hard_state=self.hard_state, entries=self.entries, applied=applied)
        if data is None or not marker.matches(data):
            raise SnapshotMissing(marker)
        first = max(self.entries.first_index, marker.index + 1 - trailing)
        return Stored(
            hard_state=self.hard_state,
            snapshot=Snapshot(
                marker.index, marker.term, marker.configuration, marker.configuration_index, data
            ),
            entries=self.entries.between(first, self.entries.last_index),
            applied=applied,
        )
