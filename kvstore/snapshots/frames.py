"""Snapshot framing, which detects lost, reordered and corrupt data.

This module defines the outer layout, and treats payloads as opaque. A stream begins with an 8-byte
magic number, whose last byte is the major version. A series of frames follows, and the last frame
is the footer. Each frame has these fields:

    tag (1 byte), flags (1), length (4, big-endian), payload, checksum (4, big-endian)

A frame's checksum is the CRC-32 of the whole stream up to the end of that frame's payload,
excluding the checksums of earlier frames. A frame that is moved within the stream therefore fails
its checksum. The footer's payload begins with the SHA-256 of all bytes before the footer's frame. A
reader does not need to seek or to know the total length.

A payload larger than `FRAME_SIZE_MAX` continues in further frames with the same tag. A reader
rejects a frame whose length field exceeds `FRAME_SIZE_MAX`, so a corrupt length cannot make the
reader buffer a huge frame. A reader may skip a frame with an unknown tag if the tag's highest bit
is set. For any other unknown tag, the reader must reject the stream.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from hashlib import sha256
from struct import Struct
from typing import Final, TypeAlias

from kvstore.errors import DecodeError

MAGIC: Final = b"shoalkv\x01"
#: Maximum size of a frame's payload before compression, in bytes.
FRAME_SIZE_MAX: Final = 1 << 18
#: The maximum compression ratio of a frame. This limit keeps a reader's memory use proportional to
#: the size of the stream. A frame that would compress by a higher ratio is written uncompressed.
RATIO_MAX: Final = 64
FOOTER: Final = 0x7F
#: The bit that is set in the tags of frames that readers may skip.
OPTIONAL: Final = 0x80

COMPRESSED: Final = 1
CONTINUED: Final = 2

_HEAD: Final = Struct(">BBI")
_CHECKSUM: Final = Struct(">I")
_HASH_SIZE: Final = 32

#: A tag and its payload.
Frame: TypeAlias = tuple[int, bytes]


class FrameWriter:
    """Encodes payloads as the frames of one stream.

    Args:
        compress: Whether to compress payloads. A payload stays uncompressed if compression would
            not make it smaller, or if the compression ratio would exceed `RATIO_MAX`. With
            compression, the output also depends on the version of zlib.
    """

    def __init__(self, *, compress: bool = False) -> None:
        self._compress = compress
        self._checksum = 0
        self._hash = sha256()
        self.size = 0

    def begin(self) -> bytes:
        """Return the magic number, which must be written at the start of the stream."""
        self._checksum = zlib.crc32(MAGIC)
        return self._written(MAGIC)

    def frame(self, tag: int, payload: bytes) -> bytes:
        """Encode `payload` as one or more frames with the tag `tag`, and return their bytes."""
        view, size = memoryview(payload), len(payload)
        return b"".join(
            self._frame(
                tag,
                CONTINUED if start + FRAME_SIZE_MAX < size else 0,
                view[start : start + FRAME_SIZE_MAX],
            )
            for start in range(0, max(size, 1), FRAME_SIZE_MAX)
        )

    def end(self, payload: bytes = b"") -> bytes:
        """Return the footer frame, which ends the stream and contains the stream's SHA-256 hash."""
        return self._frame(FOOTER, 0, self._hash.digest() + payload)

    def _frame(self, tag: int, flags: int, payload: bytes | memoryview) -> bytes:
        if self._compress:
            smaller = zlib.compress(payload, 1)
            if len(smaller) < len(payload) <= RATIO_MAX * len(smaller):
                payload, flags = smaller, flags | COMPRESSED
        head = _HEAD.pack(tag, flags, len(payload))
        self._checksum = zlib.crc32(payload, zlib.crc32(head, self._checksum))
        return self._written(b"".join((head, payload, _CHECKSUM.pack(self._checksum))))

    def _written(self, data: bytes) -> bytes:
        self._hash.update(data)
        self.size += len(data)
        return data


class FrameReader:
    """Decodes one snapshot's frames into payloads. The bytes may arrive in pieces of any size.

    Attributes:
        ended: Whether a valid footer has been read. The payloads are known to be intact only after
            the footer is verified.
    """

    def __init__(self) -> None:
        self.ended = False
        self._begun = False
        self._failed: DecodeError | None = None
        self._buffer = bytearray()
        self._offset = 0
        self._checksum = 0
        self._hash = sha256()
        # The tag of the incomplete payload, and the parts that have been read so far.
        self._tag: int | None = None
        self._parts: list[bytes] = []

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Add `data` to the stream, and yield each completed payload with its tag.

        The stream ends with a frame that has the tag `FOOTER`. That frame's payload is yielded
        without its leading SHA-256 hash.

        Raises:
            DecodeError: The stream is invalid; the error's `reason` is `malformed`, `unsupported`,
                `too-large`, `damaged` or `trailing`. Every later call raises the same error,
                because the next frame cannot be located.
        """
        if self._failed is not None:
            raise self._failed
        self._buffer += data
        try:
            yield from self._frames()
        except DecodeError as error:
            self._failed = error
            self._buffer.clear()
            raise

    def finish(self) -> None:
        """Check that the stream is complete."""
        if self._failed is not None:
            raise self._failed
        if not self.ended:
            raise DecodeError("truncated", "the stream ends without its footer")

    def _frames(self) -> Iterator[Frame]:
        buffer = self._buffer
        if not self._begun:
            self._begin()
        while not self.ended and (end := self._end()) is not None:
            frame = self._frame(bytes(memoryview(buffer)[self._offset : end]))
            # Advance before the frame is yielded, as the caller may not resume this generator.
            self._offset = end
            if frame is not None:
                yield frame
        del buffer[: self._offset]
        self._offset = 0
        if self.ended and buffer:
            raise DecodeError("trailing", "there are bytes after the footer")

    def _begin(self) -> None:
        head = bytes(self._buffer[: len(MAGIC)])
        if not MAGIC.startswith(head):
            if head[:-1] == MAGIC[:-1]:
                raise DecodeError("unsupported", f"the major version is {head[-1]}")
            raise DecodeError("malformed", "these are not the first bytes of a snapshot")
        if len(head) == len(MAGIC):
            self._begun = True
            self._offset = len(head)
            self._hash.update(head)
            self._checksum = zlib.crc32(head)

    def _end(self) -> int | None:
        """Return the buffer offset of the next frame's end, or None if that frame is incomplete."""
        offset = self._offset
        if not self._begun or len(self._buffer) < offset + _HEAD.size:
            return None
        _, _, length = _HEAD.unpack_from(self._buffer, offset)
        if length > FRAME_SIZE_MAX:
            raise DecodeError("too-large", f"a frame of {length} bytes")
        end: int = offset + _HEAD.size + length + _CHECKSUM.size
        return end if end <= len(self._buffer) else None

    def _frame(self, frame: bytes) -> Frame | None:
        """Verify one frame; return (tag, whole payload), or None if the payload continues."""
        tag, flags, _ = _HEAD.unpack_from(frame)
        payload = frame[_HEAD.size : -_CHECKSUM.size]
        self._checksum = zlib.crc32(memoryview(frame)[: -_CHECKSUM.size], self._checksum)
        if _CHECKSUM.pack(self._checksum) != frame[-_CHECKSUM.size :]:
            raise DecodeError("damaged", "a frame's checksum is wrong")
        if flags & ~(COMPRESSED | CONTINUED):
            raise DecodeError("unsupported", f"a frame has the flags {flags}")
        if flags & COMPRESSED:
            payload = _inflate(payload)
        if self._tag not in {None, tag}:
            raise DecodeError("malformed", "a payload continues in a frame of another kind")
        if tag == FOOTER:
            return self._footer(flags, payload)
        self._hash.update(frame)
        if flags & CONTINUED or self._parts:
            self._parts.append(payload)
            self._tag = tag
            if flags & CONTINUED:
                return None
            payload = b"".join(self._parts)
            self._parts, self._tag = [], None
        return tag, payload

    def _footer(self, flags: int, payload: bytes) -> Frame:
        if flags & CONTINUED:
            raise DecodeError("malformed", "the footer spans more than one frame")
        if payload[:_HASH_SIZE] != self._hash.digest():
            raise DecodeError("damaged", "the hash of the stream is wrong")
        self.ended = True
        return FOOTER, payload[_HASH_SIZE:]


def _inflate(payload: bytes) -> bytes:
    inflater = zlib.decompressobj()
    try:
        found = inflater.decompress(payload, min(FRAME_SIZE_MAX, RATIO_MAX * len(payload)))
    except zlib.error as error:
        raise DecodeError("malformed", str(error)) from None
    if inflater.unconsumed_tail:
        raise DecodeError("too-large", "a frame is larger than it may be when decompressed")
    if not inflater.eof or inflater.unused_data:
        raise DecodeError("malformed", "a compressed frame is truncated or has trailing bytes")
    return found
