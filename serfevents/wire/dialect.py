"""Encoding and decoding of message fields in the variant of msgpack that Serf uses.

The encoders write strings and bytes with msgpack's old "raw" types (never str8 or bin), and write
integers in their shortest form. `encode_bytes` writes empty bytes as nil. The layout of each
message is in codec.py.

The decoders accept more forms than the encoders write:

- raw, str8 and bin values;
- fields in any order, and unknown fields;
- nil in place of 0, false or an empty value;
- an array of integers from 0 to 255 in place of bytes.

Unlike go-msgpack, the decoders reject these forms, which no peer writes:

- a struct encoded as an array;
- a map where bytes or an array are expected;
- an integer in place of a bool;
- an unknown field that contains an invalid msgpack timestamp extension.

Source: hashicorp/go-msgpack, with the options that Serf gives it.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping
from typing import Final, TypeAlias

import msgpack

from serfevents.errors import DecodeError
from serfevents.wire.claims import check_claims

Fields: TypeAlias = Mapping[bytes, object]

#: The maximum size in bytes of the input to `decode_value` and `decode_fields`. Decoded objects
#: take up to a hundred times their encoded size (an empty map is one byte on the wire), so this
#: bounds the memory that hostile input can allocate.
MESSAGE_SIZE_MAX: Final = 131072
#: Maximum number of elements in a map or an array; no valid field has that many.
ELEMENTS_MAX: Final = 4096

U8_MAX: Final = 2**8 - 1
U16_MAX: Final = 2**16 - 1
U32_MAX: Final = 2**32 - 1
U64_MAX: Final = 2**64 - 1
#: The largest signed 64-bit integer. Durations and some ports are signed on the wire.
INT_MAX: Final = 2**63 - 1

NIL: Final = b"\xc0"
TRUE: Final = b"\xc3"
FALSE: Final = b"\xc2"

_FIXRAW = [bytes([0xA0 + size]) for size in range(32)]
_FIXINT = [bytes([value]) for value in range(128)]
_U8 = struct.Struct(">BB").pack
_U16 = struct.Struct(">BH").pack
_U32 = struct.Struct(">BI").pack
_U64 = struct.Struct(">BQ").pack


def encode_raw(value: bytes) -> bytes:
    """Encode `value` as a fixraw, raw16 or raw32; empty bytes become an empty raw, not nil.

    >>> encode_raw(b"go1").hex(" "), encode_raw(bytes(40))[:3].hex(" ")
    ('a3 67 6f 31', 'da 00 28')
    """
    size = len(value)
    if size < 32:
        return _FIXRAW[size] + value
    if size <= U16_MAX:
        return _U16(0xDA, size) + value
    return _U32(0xDB, size) + value


def encode_bytes(value: bytes) -> bytes:
    """Encode bytes as a msgpack raw value; encode empty bytes as nil, like a nil slice in Go."""
    return encode_raw(value) if value else NIL


def encode_text(value: str) -> bytes:
    """Encode a string as a msgpack raw value, using UTF-8 with `surrogateescape`."""
    return encode_raw(value.encode("utf-8", "surrogateescape"))


def encode_uint(value: int) -> bytes:
    """Encode an integer, 0 to 2**64 - 1, in its shortest form."""
    if 0 <= value < 128:
        return _FIXINT[value]
    if not 0 <= value <= U64_MAX:
        raise ValueError(f"an unsigned integer must be from 0 to 2**64 - 1, not {value}")
    if value <= U16_MAX:
        return _U8(0xCC, value) if value < 256 else _U16(0xCD, value)
    return _U32(0xCE, value) if value <= U32_MAX else _U64(0xCF, value)


def encode_bool(value: bool) -> bytes:
    return TRUE if value else FALSE


def _encode_count(count: int, fix: int, first: int) -> bytes:
    if count < 16:
        return bytes([fix + count])
    return _U16(first, count) if count <= U16_MAX else _U32(first + 1, count)


def encode_array(values: Iterable[bytes]) -> bytes:
    values = list(values)
    return _encode_count(len(values), 0x90, 0xDC) + b"".join(values)


def encode_map(pairs: Iterable[tuple[str, bytes]]) -> bytes:
    """Encode a map whose values are already encoded, in the given order."""
    pairs = list(pairs)
    body = b"".join(encode_text(key) + value for key, value in pairs)
    return _encode_count(len(pairs), 0x80, 0xDE) + body


def decode_fields(data: bytes) -> Fields:
    """Decode the msgpack map at the start of `data`; nil is decoded as an empty map.

    Bytes after the map are ignored, as in Serf.

    Raises:
        DecodeError: `data` exceeds `MESSAGE_SIZE_MAX` bytes (reason `too-large`), or cannot be
            decoded (reason `malformed`).
    """
    return decode_fields_and_rest(data)[0]


def decode_fields_and_rest(data: bytes) -> tuple[Fields, bytes]:
    """Decode the msgpack map at the start of `data`; return the map and the remaining bytes.

    Raises:
        DecodeError: `data` exceeds `MESSAGE_SIZE_MAX` bytes (reason `too-large`), or cannot be
            decoded (reason `malformed`).
    """
    value, rest = decode_value(data)
    if type(value) is dict:
        return value, rest
    if value is None:
        return {}, rest
    raise DecodeError("malformed", f"the message body must be a map, not {type(value).__name__}")


def decode_value(data: bytes) -> tuple[object, bytes]:
    """Decode the first msgpack value in `data`; return the value and the remaining bytes.

    Raises:
        DecodeError: `data` exceeds `MESSAGE_SIZE_MAX` bytes (reason `too-large`), or cannot be
            decoded (reason `malformed`).
    """
    if len(data) > MESSAGE_SIZE_MAX:
        raise DecodeError(
            "too-large", f"the message has {len(data)} bytes; the limit is {MESSAGE_SIZE_MAX}"
        )
    try:
        check_claims(data)
        value = msgpack.unpackb(
            data, raw=True, max_array_len=ELEMENTS_MAX, max_map_len=ELEMENTS_MAX
        )
    except msgpack.ExtraData as extra:
        return extra.unpacked, bytes(extra.extra)
    except (ValueError, TypeError) as error:
        raise DecodeError("malformed", str(error)) from None
    return value, b""


def take_int(fields: Fields, key: bytes, minimum: int, maximum: int) -> int:
    """Return the integer `fields[key]`, or 0 if the field is missing or nil.

    Raises:
        DecodeError: The value has the wrong type or is out of range (reason `bad-field`).
    """
    value = fields.get(key)
    if type(value) is int and minimum <= value <= maximum:
        return value
    if value is None:
        return 0
    raise DecodeError(
        "bad-field", f"the field {key.decode()} must be an integer from {minimum} to {maximum}"
    )


def take_uint(fields: Fields, key: bytes, maximum: int) -> int:
    """Return the integer `fields[key]`, or 0 if the field is missing or nil."""
    return take_int(fields, key, 0, maximum)


def to_bytes(value: object, what: str) -> bytes:
    """Convert a decoded msgpack value (bytes, a list of byte values, or nil) to bytes.

    Nil becomes `b""`. `what` names the value in the error message.
    """
    if type(value) is bytes:
        return value
    if value is None:
        return b""
    if type(value) is list and all(type(item) is int and 0 <= item < 256 for item in value):
        return bytes(value)
    raise DecodeError("bad-field", f"{what} must be a byte string")


def to_text(value: object, what: str) -> str:
    """Convert a decoded msgpack value to a string, using UTF-8 with `surrogateescape`."""
    return to_bytes(value, what).decode("utf-8", "surrogateescape")


def take_raw(fields: Fields, key: bytes) -> bytes:
    """Return a bytes field; empty if it is missing or nil."""
    value = fields.get(key)
    return value if type(value) is bytes else to_bytes(value, key.decode())


def take_text(fields: Fields, key: bytes) -> str:
    """Return a text field, with surrogate escapes for bytes that are not UTF-8."""
    return take_raw(fields, key).decode("utf-8", "surrogateescape")


def take_bool(fields: Fields, key: bytes) -> bool:
    """Return a bool field; False if it is missing or nil."""
    value = fields.get(key)
    if value is None or type(value) is bool:
        return bool(value)
    raise DecodeError("bad-field", f"the field {key.decode()} must be a bool")


def take_list(fields: Fields, key: bytes) -> list[object]:
    """Return an array field; empty if it is missing or nil."""
    value = fields.get(key)
    if value is None:
        return []
    if type(value) is list:
        return value
    raise DecodeError("bad-field", f"the field {key.decode()} must be an array")
