"""Frames: how a stream of bytes is cut into messages. It knows no sockets and no meaning.

frame      length (4 bytes, big-endian), body
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from attrs import evolve

#: The most bytes of a frame. What is sent is far smaller by default: see `limits`.
FRAME_BYTES_MAX: Final = 64 << 20

_LENGTH: Final = 4


class WireError(Exception):
    """Malformed bytes: the connection that they came from has to be closed.

    The message never quotes them, as any host can send them.
    """


def frame(body: bytes) -> bytes:
    """Return a body as a frame.

    Raises:
        ValueError: `body` is too long.
    """
    if len(body) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame has at most {FRAME_BYTES_MAX} bytes, not {len(body)}")
    return len(body).to_bytes(_LENGTH, "big") + body


class FrameParser:
    """Splits a stream of bytes into the bodies of frames.

    It keeps at most one incomplete frame.

    Args:
        limit: The most bytes of a frame.

    Attributes:
        limit: The same; it may change.
        gathered: How many bodies came in several pieces, or with others.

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
        """How many bytes of an incomplete frame have come."""
        return len(self._buffer)

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Add received bytes, and yield the bodies that are complete now.

        A new `limit` holds from the next body on: a large request may come together with the
        greeting that allows it.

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
                raise WireError("a frame is too long")
            if end > len(buffer):
                break
            body = bytes(buffer[_LENGTH:end])
            del buffer[:end]
            self.gathered += 1
            yield body


if TYPE_CHECKING:
    from raft import Config

#: The most bytes of an entry, by default: as many as fit into a frame of the release before, whose
#: servers may be in the same cluster.
ENTRY_BYTES_MAX: Final = (4 << 20) - (1 << 16)

#: What an entry may have besides a client's command: the time, and the session.
ENTRY_HEAD_MAX: Final = 64

#: What a frame has besides an entry or a part of a snapshot.
_ROOM: Final = 1 << 16


def clamp_to_frame_size(config: Config | None) -> Config:
    """Return Raft's configuration with messages that fit into frames.

    >>> from raft import Config
    >>> clamp_to_frame_size(None).payload_size_max == ENTRY_BYTES_MAX
    True
    >>> clamp_to_frame_size(Config(payload_size_max=1 << 30)).payload_size_max < FRAME_BYTES_MAX
    True
    """
    from raft import Config  # noqa: PLC0415 - only servers need it, clients need the limits

    if config is None:
        return Config(payload_size_max=ENTRY_BYTES_MAX)
    if config.payload_size_max == Config().payload_size_max:  # the caller has chosen no limit
        config = evolve(config, payload_size_max=ENTRY_BYTES_MAX)
    largest = FRAME_BYTES_MAX - _ROOM
    return evolve(
        config,
        payload_size_max=min(config.payload_size_max, largest),
        append_size_max=min(config.append_size_max, largest),
        snapshot_chunk_size=min(config.snapshot_chunk_size, largest),
    )
