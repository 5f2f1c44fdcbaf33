"""The greeting and the frames of a connection. Sans-I/O.

The format is released. After any TLS handshake, the connecting side sends a greeting. The other
responds with its own, whose second name is empty; after a wrong version or name, it then closes the
connection. Frames follow. Sizes are in bytes, integers are big-endian, and the version is 1.

    greeting  `shoal-raft`, version (1), length of the rest (2), the sender's name, the expected
              receiver's name; at most 1,024 bytes, and a later release may add fields
    name      length (1), UTF-8
    frame     kind (1), length of the data (3), up to 2 MiB of data

    kind 0    from the connecting side: a body, as `call_transport/framing.py` specifies it
    kind 1    from the connecting side: an empty ping, at least once each election timeout
    kind 2    from the accepting side: an empty pong for each ping, which acknowledges the frames
              before it
    kind 3    from the accepting side: why it closes the connection, in UTF-8

Any other frame closes the connection. To show a mismatch, a side without TLS responds to TLS with
`shoal-raft`, and a side with TLS responds to plaintext with an alert.

After a greeting of an unknown version, both sides log a warning.
"""

from __future__ import annotations

from struct import Struct
from typing import Final, NamedTuple

MAGIC: Final = b"shoal-raft"
VERSION: Final = 1
GREETING_MAX: Final = 1024
#: The largest data of a frame. Twice the default of `Config.append_size_max`, to avoid splitting.
DATA_MAX: Final = 2 << 20

BODY, PING, PONG, REFUSAL = range(4)

_GREETING: Final = Struct(f">{len(MAGIC)}sBH")
_HEADER: Final = Struct(">I")  # the kind in one byte, and the length in three
_LENGTH_MASK: Final = (1 << 24) - 1
_HEADER_SIZE: Final = _HEADER.size


class ProtocolError(ValueError):
    """A peer's bytes violate the format. The arguments are a fixed text, and the details."""


class Greeting(NamedTuple):
    sender: str
    receiver: str

    def encode(self) -> bytes:
        names = b"".join(bytes([len(name)]) + name for name in map(str.encode, self))
        return _GREETING.pack(MAGIC, VERSION, len(names)) + names


def read_greeting(data: bytes) -> tuple[Greeting, bytes] | None:
    """Return the greeting and the bytes after it, or None if it is incomplete."""
    if not MAGIC.startswith(data[: len(MAGIC)]):
        raise ProtocolError("it is not a TcpTransport", f"it sent {data[:20]!r}")
    if len(data) < _GREETING.size:
        return None
    _, version, length = _GREETING.unpack_from(data)
    if version != VERSION:
        raise ProtocolError("it uses another protocol version", f"{version}, not {VERSION}")
    if (end := _GREETING.size + length) > GREETING_MAX:
        raise ProtocolError("its greeting is too long", f"{end} bytes")
    if len(data) < end:
        return None
    sender, rest = _read_name(data[_GREETING.size : end])
    receiver, _ = _read_name(rest)
    return Greeting(sender, receiver), data[end:]


def _read_name(data: bytes) -> tuple[str, bytes]:
    if not data or len(data) <= data[0]:
        raise ProtocolError("its greeting is malformed", "a name is truncated")
    end = 1 + data[0]
    return data[1:end].decode(errors="replace"), data[end:]


def frame(kind: int, data: bytes = b"") -> bytes:
    return _HEADER.pack(kind << 24 | len(data)) + data


class FrameReader:
    """Splits a stream into frames. It keeps at most one incomplete frame."""

    def __init__(self) -> None:
        self._partial = bytearray()
        self._needed = 0  # the size at which `_partial` has a whole header, or a whole frame

    def read(self, data: bytes) -> list[tuple[int, bytes]]:
        """Return the kind and the data of each frame that `data` completes."""
        if self._partial:
            self._partial += data
            if len(self._partial) < self._needed:
                return []
            data = bytes(self._partial)
            self._partial.clear()
        frames, start, size = [], 0, len(data)
        while start < size:
            end = start + _HEADER_SIZE
            if end <= size:
                (header,) = _HEADER.unpack_from(data, start)
                if (length := header & _LENGTH_MASK) > DATA_MAX:
                    raise ProtocolError("a frame is too long", f"{length} bytes")
                end += length
            if end > size:
                self._partial += memoryview(data)[start:]
                self._needed = end - start
                break
            frames.append((header >> 24, data[start + _HEADER_SIZE : end]))
            start = end
        return frames
