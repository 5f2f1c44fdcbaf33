"""Encodes the records of the write-ahead log, and determines which segments can be deleted.

This module numbers the records and divides them into segments, but does no I/O. The caller, such as
`WalStorage`, must name, write and sync the files according to the rules in `raft.wal`.
`raft.wal.recovery` reads the log back.
"""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from raft.entries import Entries
from raft.outputs import Persist
from raft.stored import HardState
from raft.wal.records import (
    BODY_BYTES_MAX,
    LOG_ID_BYTES,
    PREAMBLE_BYTES,
    Body,
    RecordKind,
    SnapshotMarker,
    encode_body,
    encode_preamble,
    encode_record,
    segment_seed,
    split_entries,
)
from raft.wal.recovered import Recovered
from raft.wal.watermark import encode_watermark

SEGMENT_BYTES: Final = 64 * 2**20
"""Default size in bytes at which a segment (one file of the write-ahead log) is full."""

TRAILING_BYTES: Final = 16 * 2**20
"""Maximum total size in bytes of the segments that are kept only for their trailing entries."""

_PERSIST: Final = RecordKind.PERSIST


class WalWriter:
    """Encodes `Persist`s as records, which the driver appends to the log's segment files.

    Args:
        recovered: The result of `Recovery.finish`. This argument is required even for a new log.
        log_id: 16 random bytes for a new log; an existing log keeps its ID.
        segment_bytes: Size of a segment, in bytes, at which `is_full` becomes true.

    Raises:
        ValueError: `segment_bytes` is less than 1, or a new log is not given a 16-byte `log_id`.

    Attributes:
        segment: Number of the segment to append to; 0 before the first `begin_segment`.
        last_number: Sequence number of the last record that was encoded or recovered.
        durable: The record number up to which all records are durable.
    """

    def __init__(
        self,
        recovered: Recovered,
        *,
        log_id: bytes | None = None,
        segment_bytes: int = SEGMENT_BYTES,
    ) -> None:
        log_id = recovered.log_id or log_id
        if log_id is None or len(log_id) != LOG_ID_BYTES:
            raise ValueError(f"log_id must be {LOG_ID_BYTES} random bytes for a new log")
        if segment_bytes < 1:
            raise ValueError("segment_bytes must be at least 1")
        self.segment = 0
        self.last_number = recovered.last_number
        self._log_id = log_id
        self._segment_bytes = segment_bytes
        # By rule 6 of `raft.wal`, all recovered data has been synced.
        self.durable = recovered.last_number
        self._hard_state = recovered.hard_state
        self._snapshot = recovered.snapshot
        self._durable_snapshot_index = recovered.snapshot.index if recovered.snapshot else 0
        # Numbers of records with snapshots that may not be durable yet, each with the snapshot's
        # index.
        self._snapshots_pending: list[tuple[int, int]] = []
        # Last index of the log, ignoring the snapshot. The next segment's first record stores it.
        self._last_index = recovered.entries.last_index if recovered.entries else 0
        # Segments in order, each with the largest index of an entry in it.
        self._segments = dict(recovered.segments)
        # The size of each segment before `segment`.
        self._sizes = dict(recovered.sizes)
        # Number of the first record of `segment`.
        self._header_number = 0
        self._position = 0
        self._seed = 0
        # The last configuration that was written: its index, and the number of its voters.
        self._configuration_index = self._voters = 0
        self._record_voters(recovered.snapshot, recovered.entries)

    @property
    def is_full(self) -> bool:
        """Whether a new segment should begin before the next record."""
        return self._position >= self._segment_bytes

    def begin_segment(self) -> bytes:
        """Set `segment` to the next segment number, and return the new file's first bytes."""
        self._sizes[self.segment] = self._position
        self.segment = max(self._segments, default=0) + 1
        self._segments[self.segment] = 0
        self._seed = segment_seed(self._log_id, self.segment)
        self._position = PREAMBLE_BYTES
        self._header_number = self.last_number + 1
        log = Entries(self._last_index + 1, (), ())
        body = encode_body(Body(self._hard_state, self._snapshot, entries=log))
        return encode_preamble(self._log_id, self.segment) + self._record(RecordKind.SEGMENT, body)

    def append(self, persist: Persist, *, marker: SnapshotMarker | None = None) -> bytes:
        """Encode a `Persist` as records, and return the bytes to append to the current segment.

        Afterwards, `last_number` is the sequence number of the last of these records.

        Args:
            persist: A `Persist` output. Pass the outputs in the order in which Raft emitted them.
            marker: The metadata of `persist.snapshot`, if the caller has already computed the
                checksum of the snapshot's data. If None, this call computes the checksum of the
                snapshot's data.

        Raises:
            ValueError: No segment was begun, `synced` was not called after `begin_segment` (rule 1
                of `raft.wal`), or an entry is too large.
        """
        self._check_begun()
        if persist.snapshot is not None and marker is None:
            marker = SnapshotMarker.of(persist.snapshot)
        entries, records = persist.entries, []
        for body in _encode_bodies(persist, marker):
            records.append(self._record(_PERSIST, body))  # noqa: PERF401  # hot path
        self._hard_state = persist.hard_state
        if marker is not None or entries.marks:
            self._record_voters(marker, entries)
        if persist.truncate_from:
            self._last_index = min(self._last_index, persist.truncate_from - 1)
        if marker is not None:
            self._snapshot = marker
            self._snapshots_pending.append((self.last_number, marker.index))
        if entries.payloads:
            self._last_index = entries.last_index
            if self._last_index > self._segments[self.segment]:  # noqa: PLR1730  # hot path
                self._segments[self.segment] = self._last_index
        return b"".join(records)

    def mark(self) -> bytes:
        """Return a record with no body, whose header holds the last durable record's number.

        Raises:
            ValueError: `begin_segment` has not been called, or `synced` was not called after it.
        """
        self._check_begun()
        return self._record(RecordKind.MARK, b"")

    def watermark(self) -> bytes:
        """Return the bytes to append to the watermark file.

        The watermark records how much of the log is durable. Call this method after each call of
        `synced`. Rule 5 in the docstring of `raft.wal` describes how to write the file.

        Raises:
            ValueError: No segment was begun, or `synced` was not called after `begin_segment`.
        """
        self._check_begun()
        return encode_watermark(self._log_id, self.segment, self.durable, self._voters)

    def synced(self, number: int) -> None:
        """Mark all records up to and including record `number` as durable.

        Raises:
            ValueError: `number` is above `last_number`.
        """
        if number > self.last_number:
            raise ValueError(f"record {number} has not been written yet")
        if number > self.durable:  # noqa: PLR1730  # hot path
            self.durable = number
        while self._snapshots_pending and self._snapshots_pending[0][0] <= number:
            self._durable_snapshot_index = self._snapshots_pending.pop(0)[1]

    def release(self, *, trailing: int = 1024) -> tuple[int, ...]:
        """Return the segments that the driver may delete, oldest first, and stop tracking them.

        Args:
            trailing: The number of entries to retain in the log although the last durable snapshot
                covers them. These entries let slow followers catch up without the snapshot. At
                most `TRAILING_BYTES` of segments are kept for them.

        Returns:
            The segment numbers. The sequence stops before the first segment that contains an entry
            that is still needed. The current segment is never returned, and no segment is returned
            until the current segment's first record is durable.
        """
        if len(self._segments) == 1 or not self.segment or self.durable < self._header_number:
            return ()
        segments, index = self._segments, self._durable_snapshot_index
        covered = list(
            takewhile(
                lambda segment: segment != self.segment and segments[segment] <= index, segments
            )
        )
        size = 0
        while covered and segments[covered[-1]] > index - trailing:
            size += self._sizes.get(covered[-1], 0)
            if size > TRAILING_BYTES:
                break
            covered.pop()
        for segment in covered:
            del segments[segment]
            self._sizes.pop(segment, None)
        return tuple(covered)

    def _record_voters(self, snapshot: SnapshotMarker | None, entries: Entries) -> None:
        """Update the watermark's voter count from the latest configuration, if there is one."""
        if snapshot is not None and snapshot.configuration_index >= self._configuration_index:
            self._configuration_index = snapshot.configuration_index
            self._voters = len(snapshot.configuration.voters)
        for index, configuration in entries.marks:
            if configuration is not None:
                self._configuration_index, self._voters = index, len(configuration.voters)

    def _check_begun(self) -> None:
        """Raise `ValueError` unless a WAL segment is open and its first record is durable."""
        if not self.segment:
            raise ValueError("the log has no open segment: begin a segment first")
        if self.durable < self._header_number:
            raise ValueError("sync the new segment and call `synced` before appending to it")

    def _record(self, kind: RecordKind, body: bytes) -> bytes:
        """Encode `body` as the next record, and advance the record number and file position."""
        number = self.last_number + 1
        record = encode_record(kind, body, number, self.durable, self._seed + self._position)
        self.last_number = number
        self._position += len(record)
        return record


def _encode_bodies(persist: Persist, marker: SnapshotMarker | None) -> list[bytes]:
    """Encode `persist` as the bodies of one or more WAL records.

    The entries may be split across several records. If a record has entries, its commit index is
    capped at the index of its last entry.

    Raises:
        ValueError: An entry is too large.
    """
    bodies, truncate_from = [], persist.truncate_from
    for part in split_entries(persist.entries):
        state = persist.hard_state
        if part.payloads and state.commit >= part.first_index + len(part.payloads):
            state = HardState(state.term, state.voted_for, part.last_index, state.regressed)
        body = encode_body(Body(state, marker, truncate_from, part))
        if len(body) > BODY_BYTES_MAX:
            raise ValueError(f"an entry is larger than the limit of {BODY_BYTES_MAX} bytes")
        bodies.append(body)
        truncate_from, marker = 0, None
    return bodies
