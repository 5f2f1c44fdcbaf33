"""Length-prefixed framing of a byte stream, without I/O.

A frame consists of the length of its body (4 bytes, big-endian), followed by the body.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from attrs import evolve

#: Maximum size of a frame in bytes. With the default Raft configuration, frames stay far below this
#: size, because `ENTRY_BYTES_MAX` limits log entries.
FRAME_BYTES_MAX: Final = 64 << 20

_LENGTH: Final = 4


class WireError(Exception):
    """Malformed data was received, so the connection must be closed.

    The error message should not quote the received data, because the data may come from an
    untrusted host.
    """


def frame(body: bytes) -> bytes:
    """Return a frame that consists of the length of `body`, followed by `body`.

    Raises:
        ValueError: `body` is too long.
    """
    if len(body) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame may have at most {FRAME_BYTES_MAX} bytes, not {len(body)}")
    return len(body).to_bytes(_LENGTH, "big") + body


class FrameParser:
    """Splits a stream of bytes into the bodies of frames.

    The parser buffers at most one incomplete frame.

    Args:
        limit: Maximum size of a frame's body, in bytes.

    Attributes:
        limit: Maximum size of a frame's body, in bytes; may be changed.
        gathered: The number of frames that were assembled in the buffer. A frame bypasses the
            buffer only if one call of `feed` receives that whole frame and nothing else.

    >>> parser = FrameParser()
    >>> [*parser.feed(frame(b"one") + frame(b"two")[:3])], [*parser.feed(frame(b"two")[3:])]
    ([b'one'], [b'two'])
    """

    def __init__(self, limit: int = FRAME_BYTES_MAX) -> None:
        self.limit = limit
        self.gathered = 0
        self._buffer = bytearray()

    @property
    def waiting(self) -> int:
        """The number of bytes buffered for an incomplete frame."""
        return len(self._buffer)

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Add received bytes, and yield the body of each frame that they complete.

        A change of `limit` during the iteration applies from the next frame. This matters because
        the limit is increased after the handshake, and a large request may follow the handshake in
        the same `data`.

        Raises:
            WireError: A frame is too long.
        """
        buffer = self._buffer
        size = int.from_bytes(data[:_LENGTH], "big")
        if not buffer and size == len(data) - _LENGTH and size <= self.limit:
            yield data[_LENGTH:]  # the usual case: exactly one frame
            return
        buffer += data
        while len(buffer) >= _LENGTH:
            end = _LENGTH + int.from_bytes(buffer[:_LENGTH], "big")
            if end - _LENGTH > self.limit:
                raise WireError(
                    f"the peer sent a frame that is too long: the limit is {self.limit} bytes"
                )
            if end > len(buffer):
                break
            body = bytes(buffer[_LENGTH:end])
            del buffer[:end]
            self.gathered += 1
            yield body


if TYPE_CHECKING:
    from raft import Config

#: The default maximum size of a log entry in bytes. With its headers, it fits into 4 MiB.
ENTRY_BYTES_MAX: Final = (4 << 20) - (1 << 16)

#: Maximum size in bytes of the header that precedes a client's command in a log entry. The header
#: contains the timestamp and the Raft client session's fields.
ENTRY_HEAD_MAX: Final = 64

#: Bytes reserved in a frame for the fields of the message around an entry or a snapshot chunk.
_ROOM: Final = 1 << 16


def clamp_to_frame_size(config: Config | None) -> Config:
    """Return Raft's configuration with its size limits reduced so that messages fit into frames.

    >>> from raft import Config
    >>> clamp_to_frame_size(None).payload_size_max == ENTRY_BYTES_MAX
    True
    >>> clamp_to_frame_size(Config(payload_size_max=1 << 30)).payload_size_max < FRAME_BYTES_MAX
    True
    """
    from raft import Config  # noqa: PLC0415 - only servers need it, clients need the limits

    if config is None:
        return Config(payload_size_max=ENTRY_BYTES_MAX)
    if config.payload_size_max == Config().payload_size_max:  # the caller has not set a limit
        config = evolve(config, payload_size_max=ENTRY_BYTES_MAX)
    largest = FRAME_BYTES_MAX - _ROOM
    return evolve(
        config,
        payload_size_max=min(config.payload_size_max, largest),
        append_size_max=min(config.append_size_max, largest),
        snapshot_chunk_size=min(config.snapshot_chunk_size, largest),
    )
