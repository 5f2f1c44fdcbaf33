"""Snapshot frames with valid checksums and arbitrary contents."""

from __future__ import annotations

import zlib
from struct import pack

from kvstore.snapshots.frames import (
    MAGIC,
)


def forged(*frames: tuple[int, int, bytes], magic: bytes = MAGIC) -> bytes:
    """Return a stream of frames with valid checksums, and a footer only if one is given."""
    stream, checksum = magic, zlib.crc32(magic)
    for tag, flags, payload in frames:
        frame = bytes([tag, flags]) + pack(">I", len(payload)) + payload
        checksum = zlib.crc32(frame, checksum)
        stream += frame + pack(">I", checksum)
    return stream
