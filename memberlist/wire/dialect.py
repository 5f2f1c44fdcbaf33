"""Encodes and decodes fields in memberlist's variant of msgpack, and finds where a value ends.

The encoders write strings and bytes only as msgpack's old "raw" types (no str8, no bin), and
integers in their shortest form. Callers write `NIL` for an empty payload or empty metadata. The
decoders accept raw, str8 and bin values, any field order and unknown keys. The decoders read nil as
0, false or an empty string, and accept an array of small integers as bytes. This module does not
depend on the message types, which codec.py handles.

Unlike go-msgpack, these decoders reject some forms that no peer writes. Examples are an array for a
struct, a map for bytes, an integer for a bool, and an unknown field that uses the timestamp
extension type but is not a valid timestamp.

Source: hashicorp/go-msgpack, with the options that memberlist gives it.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from typing import TypeAlias

import msgpack

from memberlist.errors import DecodeError
from memberlist.wire.claims import check_claims

Fields: TypeAlias = Mapping[bytes, object]

#: Maximum size in bytes of the data that `decode_fields` decodes. Decoded objects take up to a
#: hundred times their encoded size (an empty map is one byte on the wire), so this bounds the
#: memory that hostile input can allocate.
MESSAGE_SIZE_MAX = 131072
#: For a value of up to this many bytes, the declared array lengths are not checked by
#: `check_claims`. At each nesting level, msgpack allocates room for at most as many elements as the
#: value has bytes. For a value of this size, msgpack allocates at most about 100 kB, which is
#: faster than the check.
_UNCHECKED_SIZE_MAX = 192

U16_MAX = 2**16 - 1
U32_MAX = 2**32 - 1
#: The maximum length or count. Go's memberlist decodes lengths and counts as signed 64-bit
#: integers.
INT_MAX = 2**63 - 1

NIL = b"\xc0"

_FIXRAW = [bytes([0xA0 + size]) for size in range(32)]
_FIXINT = [bytes([value]) for value in range(128)]
_U8 = struct.Struct(">BB").pack
_U16 = struct.Struct(">BH").pack
_U32 = struct.Struct(">BI").pack
_U64 = struct.Struct(">BQ").pack


def encode_raw(value: bytes) -> bytes:
    """Encode `value` as a MessagePack fixraw, raw16 or raw32.

    Empty bytes are encoded as a fixraw of length 0, not as nil.

    >>> encode_raw(b"go1").hex(" "), encode_raw(bytes(40))[:3].hex(" ")
    ('a3 67 6f 31', 'da 00 28')
    """
    size = len(value)
    if size < 32:
        return _FIXRAW[size] + value
    if size <= U16_MAX:
        return _U16(0xDA, size) + value
    return _U32(0xDB, size) + value


def encode_uint(value: int) -> bytes:
    """Encode an integer, 0 to 2**64 - 1, in its shortest form."""
    if 0 <= value < 128:
        return _FIXINT[value]
    if U16_MAX < value <= U32_MAX:  # the usual range of sequence numbers
        return _U32(0xCE, value)
    if value < 0 or value >> 64:
        raise ValueError(f"an unsigned integer must be from 0 to 2**64 - 1, not {value}")
    if value <= U16_MAX:
        return _U8(0xCC, value) if value < 256 else _U16(0xCD, value)
    return _U64(0xCF, value)


def encode_text(value: str) -> bytes:
    """Encode a string as a msgpack raw value in UTF-8, with the `surrogateescape` error handler."""
    return encode_raw(value.encode("utf-8", "surrogateescape"))


def decode_fields(data: bytes, *, exact: bool = False) -> Fields:
    """Decode the msgpack map at the start of `data`; nil is decoded as an empty map.

    Unless `exact` is true, bytes after the map are ignored, as in HashiCorp's memberlist.

    Raises:
        DecodeError: `data` is too long (reason `too-large`) or is invalid (reason `malformed`).
    """
    if len(data) > MESSAGE_SIZE_MAX:
        raise DecodeError(
            "too-large", f"the message has {len(data)} bytes; the limit is {MESSAGE_SIZE_MAX}"
        )
    try:
        if len(data) > _UNCHECKED_SIZE_MAX:
            check_claims(data)
        value = msgpack.unpackb(data, raw=True)
    except msgpack.ExtraData as extra:
        if exact:
            raise DecodeError(
                "malformed", "the message has trailing bytes after its fields"
            ) from None
        value = extra.unpacked
    except (ValueError, TypeError) as error:
        raise DecodeError("malformed", str(error)) from None
    if type(value) is dict:
        return value
    if value is None:
        return {}
    raise DecodeError("malformed", f"the message body must be a map, not {type(value).__name__}")


def take_uint(fields: Fields, key: bytes, maximum: int) -> int:
    """Return the value of an integer field, or 0 if the field is missing or nil."""
    value = fields.get(key)
    if type(value) is int and 0 <= value <= maximum:
        return value
    if value is None:
        return 0
    raise DecodeError(
        "bad-field", f"the field {key.decode()} must be an integer from 0 to {maximum}"
    )


def take_raw(fields: Fields, key: bytes) -> bytes:
    """Return a bytes field; empty if it is missing or nil."""
    value = fields.get(key)
    if type(value) is bytes:
        return value
    if value is None:
        return b""
    if type(value) is list and all(type(item) is int and 0 <= item < 256 for item in value):
        return bytes(value)
    raise DecodeError("bad-field", f"the field {key.decode()} must be a byte string")


def take_text(fields: Fields, key: bytes) -> str:
    """Return a text field, with surrogate escapes for bytes that are not UTF-8."""
    return take_raw(fields, key).decode("utf-8", "surrogateescape")


def take_bool(fields: Fields, key: bytes) -> bool:
    """Return a bool field; False if it is missing or nil."""
    value = fields.get(key)
    if value is None or type(value) is bool:
        return bool(value)
    raise DecodeError("bad-field", f"the field {key.decode()} must be a bool")


# Each first byte of a msgpack value maps to a tuple (length size, content size, nested values). The
# length size is the size of the length field that follows, or -1 if the byte is not valid msgpack.
# If the number of nested values is 0, the length field counts further bytes. Otherwise the length
# field counts elements, each of which consists of that many values.
_Head: TypeAlias = tuple[int, int, int]


def _head(first: int) -> _Head:
    """Describe the msgpack type whose first byte is `first`.

    The result is a tuple of three numbers: the size of the length field in bytes (-1 for an invalid
    type byte), the fixed size of the contents in bytes, and the number of nested values. For an
    array or a map with a length field, the third number counts the values per element: 1 for an
    array, and 2 for a map (a key and a value). The caller must multiply that count by the length.
    """
    if first < 0x80 or first >= 0xE0:
        return 0, 0, 0
    if first < 0xA0:
        return 0, 0, 2 * (first & 15) if first < 0x90 else first & 15
    if first < 0xC0:
        return 0, first & 31, 0
    return _HEADS_OF_C0[first - 0xC0]


_HEADS_OF_C0: tuple[_Head, ...] = (
    (0, 0, 0),  # nil
    (-1, 0, 0),
    *((0, 0, 0),) * 2,  # false, true
    *((1, 0, 0), (2, 0, 0), (4, 0, 0)),  # bin
    *((1, 1, 0), (2, 1, 0), (4, 1, 0)),  # ext
    *((0, 4, 0), (0, 8, 0)),  # floats
    *((0, 1, 0), (0, 2, 0), (0, 4, 0), (0, 8, 0)) * 2,  # unsigned, signed
    *((0, 2, 0), (0, 3, 0), (0, 5, 0), (0, 9, 0), (0, 17, 0)),  # fixext
    *((1, 0, 0), (2, 0, 0), (4, 0, 0)),  # str8, raw16, raw32
    *((2, 0, 1), (4, 0, 1)),  # arrays
    *((2, 0, 2), (4, 0, 2)),  # maps
)
_HEADS = tuple(_head(first) for first in range(256))


class Extent:
    """Finds the end of the first msgpack value in a growing buffer, without decoding it.

    The object remembers how far it has read, so the scan takes linear time even if the value
    arrives byte by byte.

    Attributes:
        seen: The number of bytes of the buffer that have been scanned; 0 initially and after
            `reset`.
    """

    __slots__ = ("_limit", "_missing", "seen")

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self.reset(limit)

    def reset(self, limit: int) -> None:
        """Reset the scan, to find the end of a new value of at most `limit` bytes."""
        self.seen = 0
        self._missing = 1
        self._limit = limit

    def find(self, buffer: bytearray) -> int:
        """Return the size of the first value in `buffer`, or 0 if that value is incomplete.

        Raises:
            DecodeError: `malformed` for an invalid type byte. `too-large` is raised as soon as a
                declared length or element count shows that the value exceeds the size limit.
        """
        at, missing, limit = self.seen, self._missing, self._limit
        available = len(buffer)
        while missing and at < available:
            length_size, size, values = _HEADS[buffer[at]]
            if length_size:
                if length_size < 0:
                    raise DecodeError("malformed", "the data contains an invalid msgpack type byte")
                if at + length_size >= available:
                    break
                length = int.from_bytes(buffer[at + 1 : at + 1 + length_size], "big")
                if values:
                    values *= length
                else:
                    size += length
            end = at + 1 + length_size + size
            missing += values - 1
            if end + missing > limit:
                raise DecodeError(
                    "too-large", f"a msgpack value exceeds the limit of {limit} bytes"
                )
            if end > available:
                missing += 1 - values
                break
            at = end
        self.seen, self._missing = at, missing
        return 0 if missing else at
