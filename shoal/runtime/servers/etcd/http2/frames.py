"""HTTP/2 frames: types, flags, error codes and encoding.

Source: RFC 9113, sections 4 to 7.
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct
from typing import Final

#: The connection preface, which a client sends first.
PREFACE: Final = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

#: The size of a frame header in bytes.
HEAD_SIZE: Final = 9

#: The maximum payload size in bytes, in both directions. Every peer must accept this size.
PAYLOAD_MAX: Final = 16_384

DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY = range(8)
WINDOW_UPDATE, CONTINUATION = 8, 9

END_STREAM: Final = 0x1
ACK: Final = 0x1
END_HEADERS: Final = 0x4
PADDED: Final = 0x8
HAS_PRIORITY: Final = 0x20

#: The SETTINGS parameters that the server sends or obeys.
HEADER_TABLE_SIZE, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE = 1, 3, 4

#: The layout of a frame header: the 24-bit payload length (as a high byte and a 16-bit low part),
#: the type, the flags and the stream ID.
HEAD: Final = Struct(">BHBBI")
NUMBER: Final = Struct(">I")
SETTING: Final = Struct(">HI")


class Error(IntEnum):
    """The HTTP/2 error codes that this server uses in RST_STREAM and GOAWAY frames."""

    NO_ERROR = 0x0
    PROTOCOL_ERROR = 0x1
    FLOW_CONTROL_ERROR = 0x3
    FRAME_SIZE_ERROR = 0x6
    REFUSED_STREAM = 0x7
    CANCEL = 0x8
    COMPRESSION_ERROR = 0x9
    ENHANCE_YOUR_CALM = 0xB


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """Encode an HTTP/2 frame of type `kind` for the stream ID `stream`.

    >>> frame(PING, ACK, 0, bytes(8))[:HEAD_SIZE].hex()
    '000008060100000000'
    """
    size = len(payload)
    return HEAD.pack(size >> 16, size & 0xFFFF, kind, flags, stream) + payload


def number_frame(kind: int, stream: int, number: int) -> bytes:
    """Encode a WINDOW_UPDATE or RST_STREAM frame, whose payload is the 32-bit integer `number`."""
    return frame(kind, 0, stream, NUMBER.pack(number))
