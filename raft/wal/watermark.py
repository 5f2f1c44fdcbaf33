"""Watermarks, which record in a separate file how much of the write-ahead log is durable.

A log whose last segment was truncated, deleted or replaced by an older copy can look exactly like a
log whose last write was torn by a crash. Only information in a separate file, the watermark file,
can distinguish the two cases. After each sync of the log, the storage appends a watermark to the
watermark file. The watermark file itself need not be synced. A watermark covers only records that
were durable, so a lost or outdated watermark never makes an intact log appear damaged.
"""

from __future__ import annotations

from struct import Struct
from typing import Final
from zlib import crc32

from attrs import frozen

# Log ID, segment, record number, voters. A CRC-32 follows.
_FIELDS: Final = Struct("<16sQQI")
_CHECKSUM_BYTES: Final = 4
WATERMARK_BYTES: Final = _FIELDS.size + _CHECKSUM_BYTES


@frozen
class Watermark:
    """Identifies the last record of a write-ahead log that is known to be durable.

    Attributes:
        log_id: The random ID of the log.
        segment: The number of the segment that contains the record.
        number: The record's number. This record and all earlier records were durable when the
            watermark was written.
        voters: Number of voters in the last configuration that was written, or 0 if no
            configuration was written.
    """

    log_id: bytes
    segment: int
    number: int
    voters: int


def encode_watermark(log_id: bytes, segment: int, number: int, voters: int) -> bytes:
    fields = _FIELDS.pack(log_id, segment, number, voters)
    return fields + crc32(fields).to_bytes(_CHECKSUM_BYTES, "little")


def last_watermark(data: bytes) -> Watermark | None:
    """Return the last intact watermark in the content of a watermark file, or None.

    >>> last_watermark(encode_watermark(bytes(16), 2, 41, 3) + b"torn").number
    41
    """
    for begin in reversed(range(0, len(data) - WATERMARK_BYTES + 1, WATERMARK_BYTES)):
        watermark = _FIELDS.unpack_from(data, begin)
        if data[begin : begin + WATERMARK_BYTES] == encode_watermark(*watermark):
            return Watermark(*watermark)
    return None
