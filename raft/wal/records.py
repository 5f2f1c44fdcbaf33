"""The byte format of the write-ahead log: segment preambles, records and record bodies.

A segment is a file that contains a preamble and then a sequence of records. The first record
repeats the current hard state and the snapshot marker (the snapshot's metadata). After that, each
`Persist` is written as one record, or as several records if the `Persist` is large.

Every record contains its own number, and the number of the last record known to be durable at the
time of writing. A separate file, the watermark file, also records how much of the log is durable.
Recovery uses this information to distinguish corruption from a torn tail, which is a last write
that a crash interrupted. An unreadable record counts as corruption if a later record or the
watermark file shows that it was durable. Otherwise, the unreadable record normally counts as a torn
tail.

Checksums are seeded with the log's random ID, the segment number and the record's byte offset.
A record is therefore valid only at the position where it was written. Recovery does not mistake an
entry's payload for a record, and does not accept an old record in a reused or misplaced disk block.

Rules for extending the format:
- add optional elements at the end of a record body or of a snapshot marker. Earlier releases ignore
  these elements, and do not copy them into the next segment;
- any other change needs a new `FORMAT_VERSION`, or a new kind of record. Earlier releases reject
  such a log with `WalForeign` and leave it unchanged, so the later release can still open it.

Source: the format and the detection of torn tails were designed for this package. etcd's wal
package also stores checksummed records in segment files, but in a different format. The checksum is
CRC-32 (zlib).
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from zlib import crc32

import msgpack
from attrs import define, evolve, frozen

from raft.entries import INDEX_MAX, NO_ENTRIES, Entries
from raft.membership.configuration import Configuration
from raft.packing import (
    ENTRIES_COLUMNS,
    apply_supplement,
    pack_entries,
    pack_supplement,
    unpack_entries,
)
from raft.stored import HardState, Snapshot, SnapshotData

FORMAT_VERSION = 1
"""The log's format version, stored in each segment's preamble. Other versions are rejected."""

LOG_ID_BYTES = 16
"""Length in bytes of the random ID that all segments of a log share."""

BODY_BYTES_MAX = 2**31
"""Maximum size of a record's body, in bytes."""

SPLIT_BYTES = 16 * 2**20
"""Payload size in bytes above which the entries of one `Persist` are split into several records."""

_MAGIC = b"RAFTWAL"
_PREAMBLE = Struct("<7sB16sQI")
PREAMBLE_BYTES = _PREAMBLE.size

#: The first bytes of every record. Recovery searches for these bytes to find the records that
#: follow a damaged part of a segment.
RECORD_MAGIC = b"\xf5\xd7\x1a"
# Magic, kind, size of the body, number, durable number, checksum of the body, checksum of the
# header.
_HEADER = Struct("<3sBIQQI")
_CHECKSUM = Struct("<I")
HEADER_BYTES = _HEADER.size + _CHECKSUM.size
_U32 = 0xFFFFFFFF


class RecordKind(IntEnum):
    """The kinds of records."""

    SEGMENT = 1
    """The first record of a segment, which repeats the current hard state and snapshot marker."""
    PERSIST = 2
    """A record with one `Persist` (a write request), or with one part of a large `Persist`.

    A `Persist` is split into parts if its entries exceed `SPLIT_BYTES`.
    """
    MARK = 3
    """A record without a body, whose header shows how much of the log is durable."""


RECORD_KINDS = frozenset(RecordKind)


@frozen
class SnapshotMarker:
    """A snapshot's metadata as stored in the log. The snapshot's data is in a separate file.

    Attributes:
        index: Last index that the snapshot covers.
        term: Term of the entry at `index`.
        configuration: The configuration as of `index`.
        configuration_index: Index of the log entry that contains `configuration`.
        size: Size of the snapshot's data, in bytes.
        checksum: CRC-32 of the data.
    """

    index: int
    term: int
    configuration: Configuration
    configuration_index: int
    size: int
    checksum: int

    @classmethod
    def of(cls, snapshot: Snapshot, checksum: int | None = None) -> SnapshotMarker:
        """Return the metadata that the log stores for a snapshot.

        Args:
            snapshot: The snapshot.
            checksum: CRC-32 of the snapshot's data, if known. If None, this call computes the
                checksum. The computation takes about a second per gigabyte, so run it on a separate
                thread. A program that writes the data in pieces can instead compute the checksum
                incrementally, with `zlib.crc32(piece, checksum)`.

        Complexity: O(1) with a checksum, else O(bytes of the data).
        """
        data = snapshot.data
        return cls(
            snapshot.index,
            snapshot.term,
            snapshot.configuration,
            snapshot.configuration_index,
            len(memoryview(data).cast("B")),
            crc32(data) if checksum is None else checksum,
        )

    def matches(self, data: SnapshotData) -> bool:
        """Return whether `data` has this marker's size and checksum. Complexity: O(bytes)."""
        return len(memoryview(data).cast("B")) == self.size and crc32(data) == self.checksum


@define
class Body:
    """The contents of a log record, which are changes to the server's persistent state.

    The class is not frozen, for speed.

    Attributes:
        hard_state: The new hard state.
        snapshot: The metadata of a new snapshot, or None. In a segment's first record, this field
            repeats the metadata of the latest snapshot.
        truncate_from: If above 0, entries from this index on are deleted.
        entries: New log entries, which replace all existing entries at or after
            `entries.first_index`. In a segment's first record, `entries` is empty and
            `entries.first_index` is the index of the last entry in the WAL plus 1, even if the
            snapshot has a higher index.
    """

    hard_state: HardState
    snapshot: SnapshotMarker | None = None
    truncate_from: int = 0
    entries: Entries = NO_ENTRIES


@frozen
class Header:
    """The header of a record.

    Attributes:
        kind: The record's kind. The value is a `RecordKind`, or an unknown number if a later
            release wrote the record.
        size: Size of the record's body, in bytes.
        number: The record's sequence number. Numbering starts at 1 and continues across segments.
        durable: The record number up to which all records were durable when this record was
            written.
        checksum: The checksum of the body.
    """

    kind: int
    size: int
    number: int
    durable: int
    checksum: int


# --- segments


def encode_preamble(log_id: bytes, segment: int) -> bytes:
    """Return a segment's preamble: magic, format version, log ID, segment number and checksum."""
    body = _PREAMBLE.pack(_MAGIC, FORMAT_VERSION, log_id, segment, 0)[: -_CHECKSUM.size]
    return body + _CHECKSUM.pack(crc32(body))


def decode_preamble(data: bytes) -> tuple[int, bytes, int] | None:
    """Return a preamble's format version, log ID and segment number; None if it is damaged."""
    magic, version, log_id, segment, checksum = _PREAMBLE.unpack(data)
    if magic != _MAGIC or checksum != crc32(data[: -_CHECKSUM.size]):
        return None
    return version, log_id, segment


def segment_seed(log_id: bytes, segment: int) -> int:
    """Return the initial value (seed) for the checksums of a segment's records.

    Each record's checksum starts from this seed plus the record's byte offset in the segment.
    """
    return crc32(encode_preamble(log_id, segment)[: -_CHECKSUM.size])


# --- records


def encode_record(kind: int, body: bytes, number: int, durable: int, seed: int) -> bytes:
    """Encode a record; see `Header` for the fields.

    `body` has at most `BODY_BYTES_MAX` bytes, and is empty for `RecordKind.MARK`. `seed` is
    `segment_seed()` plus the record's byte offset in the segment.
    """
    seed &= _U32
    head = _HEADER.pack(RECORD_MAGIC, kind, len(body), number, durable, crc32(body, seed))
    return head + _CHECKSUM.pack(crc32(head, seed)) + body


def decode_header(data: bytes, seed: int) -> Header | None:
    """Return the header at the start of `data`, or None if the header is invalid.

    `data` has at least `HEADER_BYTES` bytes. `seed` is as in `encode_record`.
    """
    head = data[: _HEADER.size]
    (checksum,) = _CHECKSUM.unpack_from(data, _HEADER.size)
    if not head.startswith(RECORD_MAGIC) or checksum != crc32(head, seed & _U32):
        return None
    _, kind, size, number, durable, body_checksum = _HEADER.unpack(head)
    return Header(kind, size, number, durable, body_checksum)


def is_body(header: Header, body: bytes, seed: int) -> bool:
    return crc32(body, seed & _U32) == header.checksum


# --- bodies


def encode_body(body: Body) -> bytes:
    state, marker = body.hard_state, body.snapshot
    packed = None
    supplement: tuple[bytes, ...] = ()
    if marker is not None or body.entries.marks:
        supplement = pack_supplement(body.entries, None if marker is None else marker.configuration)
    if marker is not None:
        packed = (
            marker.index,
            marker.term,
            marker.configuration.encode(portable=True),
            marker.configuration_index,
            marker.size,
            marker.checksum,
        )
    fields = (
        state.term,
        state.voted_for,
        state.commit,
        state.regressed,
        packed,
        body.truncate_from,
    )
    columns = pack_entries(body.entries, portable=True)
    data: bytes = msgpack.Packer().pack(fields + columns + supplement)
    return data


def decode_body(data: bytes) -> Body:
    """Decode the body of a record. Even one with valid checksums can raise `ValueError`."""
    try:
        elements = msgpack.unpackb(data, use_list=False, max_array_len=64, max_map_len=0)
        term, voted_for, commit, regressed, packed, truncate_from, *columns = elements
        marker = None
        if packed is not None:
            index, marker_term, configuration, configuration_index, size, checksum, *_ = packed
            _check_numbers(index, marker_term, configuration_index, size, checksum)
            decoded = Configuration.decode(configuration)
            marker = SnapshotMarker(
                index, marker_term, decoded, configuration_index, size, checksum
            )
        _check_numbers(term, commit, truncate_from)
        if type(regressed) is not bool or not (voted_for is None or type(voted_for) is str):
            raise ValueError("the record's hard state has a field of the wrong type")
        if term == 0 and voted_for is not None:
            raise ValueError("the record has a vote in term 0, but the first term is 1")
        state = HardState(term, voted_for, commit, regressed)
        entries, full = apply_supplement(
            columns[ENTRIES_COLUMNS:],
            unpack_entries(columns[:ENTRIES_COLUMNS]),
            None if marker is None else marker.configuration,
        )
        if marker is not None and full is not None:
            marker = evolve(marker, configuration=full)
        return Body(state, marker, truncate_from, entries)
    except TypeError as error:
        raise ValueError(f"the record's body is malformed: {error}") from None


def _check_numbers(*numbers: object) -> None:
    """Raise ValueError unless all arguments are integers from 0 to `INDEX_MAX`."""
    for number in numbers:
        if type(number) is not int or not 0 <= number <= INDEX_MAX:
            raise ValueError(
                "a number in the record has the wrong type or is out of range (got "
                f"{type(number).__name__})"
            )


def split_entries(entries: Entries, limit: int = SPLIT_BYTES) -> list[Entries]:
    """Split `entries` into parts of about `limit` payload bytes, without splitting an entry.

    Each part is written as a separate record. If a crash loses the last parts, the log is still
    valid, and ends at an earlier entry.
    """
    if entries.size <= limit:
        return [entries]
    parts = []
    first, size = entries.first_index, 0
    for index, payload in enumerate(entries.payloads, start=entries.first_index):
        if size and size + len(payload) > limit:
            parts.append(entries.between(first, index - 1))
            first, size = index, 0
        size += len(payload)
    return [*parts, entries.between(first, entries.last_index)]
