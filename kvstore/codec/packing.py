"""msgpack encoding and decoding, with resource limits.

This module bounds the cost of decoding a malicious message. The decoder rejects non-empty maps,
non-empty extension values, and arrays of more than `ARRAY_LENGTH_MAX` elements. A forged array
length therefore cannot make the decoder allocate much memory. A list of arbitrary length is encoded
not as an array, but as a binary string of its concatenated elements. This module does not check
whether the decoded data forms a valid command or result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

import msgpack

from kvstore.errors import DecodeError

#: Maximum length of an array. No encoded class has this many fields. msgpack limits nesting to
#: about a thousand levels, so nested arrays together reserve less than a megabyte.
ARRAY_LENGTH_MAX: Final = 64
#: Maximum size in bytes of a list that `unpack_short_list` first tries to decode as one element.
_SHORT_SIZE_MAX: Final = 64
#: Maximum size in bytes of the elements that `replace_element` decodes.
_HEAD_SIZE_MAX: Final = 1024


def packer() -> Callable[[object], bytes]:
    """Return a function that encodes one object. It has a buffer, so threads must not share it."""
    encode: Callable[[object], bytes] = msgpack.Packer().pack
    return encode


def pack(value: object) -> bytes:
    data: bytes = msgpack.Packer().pack(value)
    return data


def unpack(data: bytes) -> Any:
    """Decode one msgpack object, with arrays as tuples.

    Raises:
        DecodeError: With the reason `malformed`, if the bytes are not exactly one msgpack object. A
            non-empty map or extension value, or an array of more than `ARRAY_LENGTH_MAX` elements,
            raises the same error, because no valid message contains one.
    """
    try:
        return msgpack.unpackb(
            data,
            use_list=False,
            max_array_len=ARRAY_LENGTH_MAX,
            max_map_len=0,
            max_ext_len=0,
        )
    except (ValueError, TypeError, msgpack.UnpackException):
        # Do not use msgpack's error text: replicas must refuse an entry identically, whatever their
        # versions of msgpack.
        raise DecodeError("malformed", "invalid or unsupported msgpack data") from None


def unpack_list(data: bytes) -> list[Any]:
    """Decode a concatenation of msgpack objects, as written by `pack_list`, into a list.

    Raises:
        DecodeError: With the reason `malformed`, if an element is invalid or truncated.
    """
    if not data:
        return []
    # The unpacker does not report whether the data ends within an element. Therefore, append a
    # None, which is unpacked as an extra element only if the last element was complete.
    unpacker = msgpack.Unpacker(
        use_list=False,
        max_buffer_size=len(data) + 1,
        max_array_len=ARRAY_LENGTH_MAX,
        max_map_len=0,
        max_ext_len=0,
    )
    try:
        unpacker.feed(data)
        unpacker.feed(b"\xc0")
        elements = list(unpacker)
    except (ValueError, TypeError, msgpack.UnpackException):
        raise DecodeError("malformed", "invalid or unsupported msgpack data") from None
    if not elements or elements.pop() is not None:
        raise DecodeError("malformed", "the last element of a list is cut off")
    return elements


def unpack_short_list(data: bytes) -> tuple[Any, ...]:
    """Decode a list that usually has one small element, such as the session IDs of a renewal.

    The elements and the errors are the same as for `unpack_list`. For one small element, this
    function avoids creating a streaming unpacker, which takes ten times as long as the decoding.
    """
    if 0 < len(data) <= _SHORT_SIZE_MAX:
        try:
            return (unpack(data),)
        except DecodeError:
            pass  # the list has several elements or is malformed
    return tuple(unpack_list(data))


def unpack_head(data: bytes, count: int) -> list[Any]:
    """Decode at most the first `count` elements of the msgpack array in `data`.

    Decoding stops before a nested array, a map or an invalid element. The result is empty if `data`
    does not begin with an array, or if the array has a 32-bit length.

    The bytes after the returned elements are deliberately ignored. Limits such as the nesting depth
    differ between builds of msgpack, so decoding those bytes could succeed on one replica and fail
    on another.
    """
    if data[:1] == b"\xdc":
        length, values = int.from_bytes(data[1:3], "big"), data[3:]
    elif data and 0x90 <= data[0] <= 0x9F:
        length, values = data[0] & 0x0F, data[1:]
    else:
        return []
    unpacker = msgpack.Unpacker(max_buffer_size=len(data) + 1, max_ext_len=0)
    unpacker.feed(values)
    found: list[Any] = []
    try:
        while len(found) < min(count, length) and not _begins_container(values[unpacker.tell()]):
            found.append(unpacker.unpack())
    except (ValueError, TypeError, IndexError, msgpack.UnpackException):
        pass
    return found


def replace_element(data: bytes, position: int, value: object) -> tuple[bytes, list[Any]]:
    """Replace one of the first elements of the array in `data`, without decoding the later ones.

    Return the new bytes, and the old elements up to and including the replaced one.

    Raises:
        DecodeError: Those elements are missing, invalid or containers, or exceed `_HEAD_SIZE_MAX`.
    """
    head, found = data[:_HEAD_SIZE_MAX], list[Any]()
    unpacker = msgpack.Unpacker(max_buffer_size=_HEAD_SIZE_MAX, max_ext_len=0)
    unpacker.feed(head)
    with suppress(ValueError, TypeError, IndexError, msgpack.UnpackException):
        if unpacker.read_array_header() > position:
            while not _begins_container(head[start := unpacker.tell()]):
                found.append(unpacker.unpack())
                if len(found) > position:
                    return data[:start] + pack(value) + data[unpacker.tell() :], found
    raise DecodeError("malformed", "invalid or unsupported msgpack data")


def _begins_container(byte: int) -> bool:
    """Return whether a msgpack value that begins with this byte is an array or a map."""
    return 0x80 <= byte <= 0x9F or 0xDC <= byte <= 0xDF


def number_or_type(value: object) -> str:
    """Format `value` for an error message: an integer as digits, anything else as its type.

    >>> number_or_type(7), number_or_type(b"seven")
    ('7', 'of type bytes')
    """
    return str(value) if type(value) is int else f"of type {type(value).__name__}"


def pack_list(elements: Iterable[object]) -> bytes:
    """Encode each element with msgpack, and concatenate the results without an array header."""
    return b"".join(map(packer(), elements))


def pack_short_list(elements: tuple[object, ...]) -> bytes:
    """Encode a list like `pack_list`, but faster if the list has one element."""
    return pack(elements[0]) if len(elements) == 1 else pack_list(elements)
