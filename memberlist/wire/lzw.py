"""LZW compression compatible with Go's `compress/lzw`: LSB first, with 8-bit literals.

This is the GIF variant, with codes of 9 to 12 bits, a clear code and an end code. Python's standard
library does not provide this variant. The output is byte-identical to Go's. As in Go, bytes after
the end code are ignored, and a missing end code is an error. codec.py wraps the compressed bytes in
a memberlist message.

Source: Welch (1984); Go `compress/lzw`.
"""

from __future__ import annotations

from memberlist.errors import DecodeError

CLEAR = 256
END = 257
_WIDTH_MAX = 12
_CODE_MAX = (1 << _WIDTH_MAX) - 1
# The number of input bytes read at a time. Larger values were slower in measurements, because
# shifting a longer integer costs more.
_REFILL_BYTES = 15

_LITERALS = [bytes([value]) for value in range(256)] + [b"", b""]


def compress(data: bytes) -> bytes:
    """Return `data` compressed with LZW; long random data grows by about 3/8 of its size.

    Complexity: O(len(data)), about 80 ns per byte.

    >>> compress(b"A").hex()
    '00830404'
    """
    # A key is the code of a known string, followed by one more byte.
    table: dict[int, int] = {}
    find = table.get
    out = bytearray()
    bits, count = CLEAR, 9  # the unwritten bits and their number
    width, high = 9, END  # the next code's width; the table's newest entry
    code = -1
    for byte in data:
        key = code << 8 | byte
        longer = find(key)
        if longer is not None:
            code = longer
            continue
        if code < 0:
            code = byte
            continue
        bits |= code << count
        count += width
        code = byte
        high += 1
        if high == _CODE_MAX:
            bits |= CLEAR << count
            count += width
            table.clear()
            width, high = 9, END
        else:
            table[key] = high
            if not high & (high - 1):
                width += 1
        if count >= 32:
            whole = count >> 3
            out += (bits & ((1 << (whole << 3)) - 1)).to_bytes(whole, "little")
            bits >>= whole << 3
            count &= 7
    return bytes(out) + _ending(bits, count, width, high, code)


def _ending(bits: int, count: int, width: int, high: int, code: int) -> bytes:
    """Return the final bytes: the buffered bits, the pending code if any, and the end code."""
    if code >= 0:
        bits |= code << count
        count += width
        high += 1
        if high == _CODE_MAX:
            bits |= CLEAR << count
            count += width
            width = 9
        elif not high & (high - 1):
            width += 1
    bits |= END << count
    count += width
    return bits.to_bytes((count + 7) >> 3, "little")


def decompress(data: bytes, limit: int) -> bytes:  # noqa: C901 - a call per code doubles it
    """Return the decompressed `data`; fail if the result exceeds `limit` bytes.

    Raises:
        DecodeError: The reason is `truncated` (no end code), `bad-compression` (a code that is not
            defined) or `too-large` (more than `limit` bytes).

    Complexity: O(len(data) + output); the table holds at most 8 MiB.

    >>> decompress(bytes.fromhex("00830404"), limit=100)
    b'A'
    """
    out: list[bytes] = []
    emit = out.append
    table = _LITERALS.copy()
    define = table.append
    size = position = bits = count = 0
    # `high` is the code to be defined next, `known` the size of the table, and `last` the
    # previous expansion, or empty if there is nothing to define.
    width, mask, widen, high, known, last = 9, 511, 512, END, 258, b""
    while True:
        if count < width:
            chunk = data[position : position + _REFILL_BYTES]
            position += _REFILL_BYTES
            bits |= int.from_bytes(chunk, "little") << count
            count += len(chunk) << 3
            if count < width:
                raise DecodeError("truncated", "the LZW data has no end code")
        code = bits & mask
        bits >>= width
        count -= width
        text = table[code] if code < known else b""
        if not text:
            if code == CLEAR:
                del table[258:]
                width, mask, widen, high, known, last = 9, 511, 512, END, 258, b""
                continue
            if code == END:
                return b"".join(out)
            if code != high or not last:
                raise DecodeError("bad-compression", f"the LZW data uses the undefined code {code}")
            text = last + last[:1]  # a code used just as it is being defined
        emit(text)
        size += len(text)
        if size > limit:
            raise DecodeError(
                "too-large", f"the decompressed data exceeds the limit of {limit} bytes"
            )
        if last:
            define(last + text[:1])
            known += 1
        if high < _CODE_MAX:
            high += 1
            last = text
            if high == widen:  # never 4096: `high` stops before that
                width += 1
                widen <<= 1
                mask = widen - 1
        else:
            last = b""
