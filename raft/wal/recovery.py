"""Recovering a server's state from the bytes of the write-ahead log.

This module parses the log's segment files incrementally, and distinguishes a torn tail from
corruption. The caller passes the file contents to `Recovery`, one segment at a time.
`raft.wal.replay` applies the parsed records.

An unreadable record is called a hole. Records after a hole in the same segment are not replayed.
They are only searched for proof that the unreadable record had been synced to disk. If such proof
exists, durable data was lost, and the log is corrupted. The server must not start from a corrupted
log, because the server may have acknowledged the lost record. The watermark file, which records how
far the log was durable, also serves as proof. For the log's last record, the watermark is the only
possible proof. Without proof, the hole is normally treated as a torn tail: a last write that was
never acknowledged. Replay then resumes in a later segment if that segment continues from the last
replayed record.
"""

from __future__ import annotations

from typing import Final

from raft.stored import HardState
from raft.wal.errors import WalCorrupted, WalForeign
from raft.wal.records import (
    FORMAT_VERSION,
    HEADER_BYTES,
    PREAMBLE_BYTES,
    RECORD_KINDS,
    RECORD_MAGIC,
    Body,
    Header,
    RecordKind,
    decode_body,
    decode_header,
    decode_preamble,
    encode_body,
    is_body,
    segment_seed,
)
from raft.wal.recovered import Recovered, TornTail
from raft.wal.replay import Replay
from raft.wal.watermark import last_watermark

FIRST_SEGMENT_BYTES: Final = PREAMBLE_BYTES + HEADER_BYTES + len(encode_body(Body(HardState())))
"""Initial size in bytes of a new log's first segment: the preamble plus the first record."""


class Recovery:
    """Reads a log. Call `begin` and `feed` for each segment in ascending order, then `finish`.

    The parser holds in memory only the state recovered so far and the record that it is reading.

    Args:
        watermark: The content of the watermark file. Without the watermark, a log that has lost its
            last durable records may be indistinguishable from a log whose last write was torn.

    Attributes:
        last_segment: Number of the last segment from which a record was read; 0 if no record has
            been read yet.

    >>> Recovery().finish().entries
    <Entries >
    """

    def __init__(self, watermark: bytes = b"") -> None:
        self.last_segment = 0
        self._watermark = last_watermark(watermark)
        # The first segment from which a record was read, and the end of the previous segment.
        self._first_segment = 0
        self._previous_end = TornTail(0, 0)
        self._snapshot_record = 0
        self._replay = Replay()
        self._log_id: bytes | None = None
        self._segment = 0
        # The largest index of an entry in each segment.
        self._segments: dict[int, int] = {}
        self._sizes: dict[int, int] = {}
        # Number of the last record that was replayed; 0 before the first.
        self._number = 0
        self._is_first = True
        # Bytes that were fed and are not decoded yet, and where in the segment they begin.
        self._buffer = bytearray()
        self._position = 0
        self._seed = 0
        self._wants_preamble = False
        self._wants_segment_record = False
        # Size of the longest segment so far, in bytes.
        self._longest = 0
        # The position of the first unreadable record, or None.
        self._hole: TornTail | None = None

    def begin(self, segment: int) -> None:
        """Begin reading a segment.

        Args:
            segment: The segment's number, from its file name.

        Raises:
            ValueError: The number is not above the previous segment's number.
        """
        if segment <= self._segment:
            raise ValueError(
                f"segment numbers must increase, but segment {segment} follows segment "
                f"{self._segment}"
            )
        self._end_segment()
        is_next = segment == self._segment + 1
        end = TornTail(self._segment, self._position)
        self._previous_end = end if is_next else TornTail(self._segment + 1, 0)
        self._segment = segment
        self._segments[segment] = 0
        self._buffer.clear()
        self._position = 0
        self._wants_preamble = self._wants_segment_record = True

    def feed(self, data: bytes) -> None:
        """Parse the next bytes of the current segment. `data` may have any length.

        Raises:
            ValueError: `begin` has not been called to start a segment.
            WalCorrupted: A later record proves that an unreadable record was durable, or a record
                is invalid or out of order.
            WalForeign: The segment belongs to another log, was renamed, or has the format of a
                later release.
        """
        if not self._segment:
            raise ValueError("call `begin` with the segment's number first")
        self._buffer += data
        if self._wants_preamble and len(self._buffer) >= PREAMBLE_BYTES:
            self._read_preamble()
        if self._wants_preamble:
            return
        while self._is_in_order() and self._read_record():
            pass
        if not self._is_in_order():
            self._search_proof()

    def finish(self) -> Recovered:
        """Return the contents of the log.

        Raises:
            WalCorrupted: The beginning of the log cannot be read, the log ends before the
                watermark, or entries after the snapshot are missing. The watermark is stored in a
                separate file, and records how much of the log was durable.
            WalForeign: The watermark belongs to another log.
        """
        self._end_segment()
        self._check_watermark()
        # Only the first record of a segment repeats the state of the segments before it. That
        # record is durable before any other record is written. If no such record can be read, that
        # is harmless only if no record was ever durable.
        if self._is_first and (
            self._longest > FIRST_SEGMENT_BYTES or min(self._segments, default=1) > 1
        ):
            raise self._corrupted("the beginning of the log can't be read")
        return self.prefix()

    def prefix(self) -> Recovered:
        """Return the log's contents up to the first damaged record.

        This method may be called even after another method of this object has raised
        `WalCorrupted`.

        Raises:
            WalCorrupted: There is a gap between the snapshot and the entries of the first segment.
        """
        try:
            entries = self._replay.entries()
        except ValueError as error:
            raise WalCorrupted(max(1, self._first_segment - 1), 0, str(error)) from None
        return Recovered(
            self._replay.hard_state,
            self._replay.snapshot,
            entries,
            self._hole,
            self._log_id,
            self._number,
            self._segments,
            self._snapshot_record,
            self._sizes,
        )

    # --- internals

    def _check_watermark(self) -> None:
        """Raise if the log ends before the last record that is known to have been durable."""
        watermark = self._watermark
        if watermark is None:
            return
        if self._log_id not in (None, watermark.log_id):
            raise WalForeign(
                self._segment, "the segment and the watermark file belong to different logs"
            )
        if self._number >= watermark.number:
            return
        reason = f"record {watermark.number} was durable, but the log ends at record {self._number}"
        if watermark.segment not in self._segments:
            raise WalCorrupted(watermark.segment, 0, reason)
        raise self._corrupted(reason)

    def _is_in_order(self) -> bool:
        """Return whether the next record should be replayed.

        After an unreadable record, only the first record of a segment is. A server that restarts
        after a torn write continues its log in a new segment, so replay may resume there.
        """
        return self._hole is None or self._wants_segment_record

    def _open_hole(self) -> None:
        """Mark the record at the current position as unreadable."""
        self._wants_preamble = self._wants_segment_record = False
        if self._hole is None:
            self._hole = TornTail(self._segment, self._position)

    def _corrupted(self, reason: str) -> WalCorrupted:
        """Return a `WalCorrupted` error for the first unreadable record, or else this position."""
        at = self._hole or TornTail(self._segment, self._position)
        return WalCorrupted(at.segment, at.position, reason)

    def _end_segment(self) -> None:
        """Finish reading a segment, and mark an incomplete last record as unreadable."""
        if self._buffer and self._hole is None:
            self._open_hole()
        self._longest = max(self._longest, self._position + len(self._buffer))
        self._sizes[self._segment] = self._position

    def _consume(self, size: int) -> None:
        """Remove `size` parsed bytes from the buffer, and advance the position."""
        del self._buffer[:size]
        self._position += size

    def _read_preamble(self) -> None:
        """Parse and verify the segment's preamble: format version, log ID and segment number."""
        self._wants_preamble = False
        preamble = decode_preamble(bytes(self._buffer[:PREAMBLE_BYTES]))
        if preamble is None:
            self._open_hole()
            log_id = self._log_id or bytes(16)
        else:
            version, log_id, segment = preamble
            if version != FORMAT_VERSION:
                raise WalForeign(
                    self._segment,
                    f"the segment has format version {version}, expected {FORMAT_VERSION}",
                )
            if segment != self._segment:
                raise WalForeign(
                    self._segment,
                    f"the segment's preamble contains the segment number {segment}, "
                    f"expected {self._segment}",
                )
            if self._log_id not in (None, log_id):
                raise WalForeign(self._segment, "the segment belongs to another log")
            self._log_id = log_id
            self._consume(PREAMBLE_BYTES)
        self._seed = segment_seed(log_id, self._segment)

    def _read_record(self) -> bool:
        """Parse and replay the next buffered record; return whether a record was replayed."""
        if len(self._buffer) < HEADER_BYTES:
            return False
        seed = self._seed + self._position
        header = decode_header(bytes(self._buffer[:HEADER_BYTES]), seed)
        if header is None:
            self._open_hole()
            return False
        if header.kind not in RECORD_KINDS:
            raise WalForeign(
                self._segment,
                f"the segment has a record of kind {header.kind}, which a later release wrote",
            )
        end = HEADER_BYTES + header.size
        if len(self._buffer) < end:
            return False
        body = bytes(self._buffer[HEADER_BYTES:end])
        if not is_body(header, body, seed):
            self._open_hole()
            return False
        if self._wants_segment_record and not self._continues(header):
            return False
        if header.number != self._number + 1 or (
            (header.kind == RecordKind.SEGMENT) is not self._wants_segment_record
        ):
            raise self._corrupted(f"record {header.number} is out of order")
        self._replay_record(header, body)
        self._consume(end)
        return True

    def _continues(self, header: Header) -> bool:
        """Return whether the segment that begins with `header` continues the record numbers."""
        if self._is_first:
            self._number = header.number - 1  # The earlier segments were deleted.
        if header.number > self._number + 1:
            self._hole = self._hole or self._previous_end
            self._open_hole()
            return False
        # An earlier recovery ended at the hole, if there is one, and the log continued in this
        # segment.
        self._hole = None
        return True

    def _replay_record(self, header: Header, body: bytes) -> None:
        """Decode a verified record, and apply its changes to the state recovered so far."""
        is_first = self._is_first
        self._wants_segment_record = self._is_first = False
        self._number, self.last_segment = header.number, self._segment
        if header.kind == RecordKind.MARK:
            return
        try:
            decoded = decode_body(body)
            if is_first:
                self._first_segment = self._segment
                self._replay.begin_at(decoded.entries.first_index)
            self._replay.apply(decoded)
        except ValueError as error:
            raise self._corrupted(str(error)) from None
        if decoded.snapshot is not None and header.kind == RecordKind.PERSIST:
            self._snapshot_record = header.number
        entries = decoded.entries
        if entries:
            largest = max(self._segments[self._segment], entries.last_index)
            self._segments[self._segment] = largest

    def _search_proof(self) -> None:
        """Raise `WalCorrupted` if a later header shows that the unreadable record was durable.

        Each header contains the number of the last record that was durable when it was written.
        """
        at = 0
        buffer = self._buffer
        while (at := buffer.find(RECORD_MAGIC, at)) >= 0 and at + HEADER_BYTES <= len(buffer):
            head = bytes(buffer[at : at + HEADER_BYTES])
            header = decode_header(head, self._seed + self._position + at)
            if header is not None and header.durable > self._number:
                raise self._corrupted(f"record {self._number + 1} was durable, but cannot be read")
            at += 1
        rest = len(RECORD_MAGIC) - 1 if at < 0 else len(buffer) - at
        self._consume(max(0, len(buffer) - rest))
