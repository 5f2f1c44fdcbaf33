"""HPACK header blocks: decodes request headers, and encodes the server's few response headers.

A client's requests usually have the same headers, so the reader caches small decoded blocks.
Requests with a deadline rarely hit the cache, because their `grpc-timeout` header varies. This
module decodes uncached blocks itself, five times as fast as the `hpack` package does. The module
uses `hpack` only for Huffman decoding and the static table. The encoder does not use HPACK's
dynamic table.

Source: RFC 7541.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from hpack.exceptions import HPACKDecodingError
from hpack.huffman_table import decode_huffman
from hpack.table import HeaderTable

Header: TypeAlias = tuple[bytes, bytes]

#: The maximum size of a connection's HPACK dynamic table in bytes, as RFC 7541 calculates it.
TABLE_SIZE: Final = 4096

#: The maximum total size of one request's header names and values, in bytes.
HEADERS_SIZE_MAX: Final = 65_536

_STATIC: Final[tuple[Header, ...]] = tuple(HeaderTable.STATIC_TABLE)
_ENTRY_OVERHEAD: Final = 32

# The maximum number of cached blocks, and the maximum size of each in bytes.
_KNOWN_MAX: Final = 32
_KNOWN_SIZE_MAX: Final = 128
_NUMBER_MAX: Final = 2**24


class HeadersMalformed(Exception):
    """A header block is malformed; the connection must close, as its HPACK table is now invalid."""


class HeaderReader:
    """Reads the header blocks of one connection, in order."""

    def __init__(self) -> None:
        # The newest entry comes first.
        self._dynamic: list[Header] = []
        self._size = 0
        self._size_max = TABLE_SIZE
        # Decoded blocks, which stay valid as long as the table does not change.
        self._known: dict[bytes, list[Header]] = {}
        self._is_changed = False

    def read(self, block: bytes) -> list[Header]:
        """Return the headers of a block; the list may be cached, and must not be modified.

        Raises:
            HeadersMalformed: The block is malformed or too large.
        """
        if (known := self._known.get(block)) is not None:
            return known
        self._is_changed = False
        try:
            headers = self._read(block)
        except (IndexError, HPACKDecodingError):
            raise HeadersMalformed("the HPACK header block is malformed") from None
        if self._is_changed or len(self._known) == _KNOWN_MAX:
            self._known.clear()
        if not self._is_changed and len(block) <= _KNOWN_SIZE_MAX:
            self._known[block] = headers
        return headers

    def _read(self, block: bytes) -> list[Header]:
        headers: list[Header] = []
        at, end, size = 0, len(block), 0
        while at < end:
            first = block[at]
            if first >= 0x80:
                index, at = _number(block, at, 0x7F)
                header = self._entry(index)
            elif first & 0xE0 == 0x20:
                if headers:
                    raise HeadersMalformed(
                        "an HPACK table size update must precede all header fields"
                    )
                self._is_changed = True
                self._size_max, at = _number(block, at, 0x1F)
                if self._size_max > TABLE_SIZE:
                    raise HeadersMalformed(
                        f"the HPACK dynamic table size exceeds {TABLE_SIZE} bytes"
                    )
                self._evict()
                continue
            else:
                is_kept = first >= 0x40
                index, at = _number(block, at, 0x3F if is_kept else 0x0F)
                if index:
                    name = self._entry(index)[0]
                else:
                    name, at = _text(block, at)
                value, at = _text(block, at)
                header = (name, value)
                if is_kept:
                    self._is_changed = True
                    self._dynamic.insert(0, header)
                    self._size += _size(header)
                    self._evict()
            size += len(header[0]) + len(header[1])
            if size > HEADERS_SIZE_MAX:
                raise HeadersMalformed(f"the decoded headers exceed {HEADERS_SIZE_MAX} bytes")
            headers.append(header)
        return headers

    def _entry(self, index: int) -> Header:
        if index == 0:
            raise IndexError
        if index <= len(_STATIC):
            return _STATIC[index - 1]
        return self._dynamic[index - len(_STATIC) - 1]

    def _evict(self) -> None:
        while self._size > self._size_max:
            self._size -= _size(self._dynamic.pop())


def _size(header: Header) -> int:
    return len(header[0]) + len(header[1]) + _ENTRY_OVERHEAD


def _number(block: bytes, at: int, prefix: int) -> tuple[int, int]:
    """Decode an HPACK prefixed integer; return the value and its end offset."""
    number = block[at] & prefix
    at += 1
    if number < prefix:
        return number, at
    shift = 0
    while True:
        byte = block[at]
        at += 1
        number += (byte & 0x7F) << shift
        shift += 7
        if number > _NUMBER_MAX or shift > 28:
            raise HeadersMalformed("an HPACK integer is too large")
        if byte < 0x80:
            return number, at


def _text(block: bytes, at: int) -> tuple[bytes, int]:
    is_coded = block[at] >= 0x80
    length, at = _number(block, at, 0x7F)
    end = at + length
    if end > len(block):
        raise IndexError
    text = block[at:end]
    return (decode_huffman(text) if is_coded else text), end


def write_headers(headers: list[Header]) -> bytes:
    """Encode headers as a block that does not modify the dynamic table.

    >>> HeaderReader().read(write_headers([(b":status", b"200"), (b"grpc-status", b"0")]))
    [(b':status', b'200'), (b'grpc-status', b'0')]
    """
    return b"".join(b"\0" + _written(name) + _written(value) for name, value in headers)


def _written(text: bytes) -> bytes:
    length = len(text)
    if length < 0x7F:
        return bytes((length,)) + text
    head, length = bytearray((0x7F,)), length - 0x7F
    while length >= 0x80:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    head.append(length)
    return bytes(head) + text
