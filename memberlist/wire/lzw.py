"""LZW compression compatible with Go's `compress/lzw`: LSB first, with 8-bit literals.

This is the GIF variant, with codes of 9 to 12 bits, a clear code and an end code. Python's standard
library does not provide this variant. The output of `compress` is byte-identical to Go's. As in Go,
bytes after the end code are ignored, and a missing end code is an error. codec.py wraps the
compressed bytes in a memberlist message.

Source: Welch (1984); Go `compress/lzw`.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator
from functools import cache
from operator import length_hint
from typing import NamedTuple

from memberlist.errors import DecodeError

CLEAR = 256
END = 257
_WIDTH_MIN, _WIDTH_MAX = 9, 12
_CODE_MAX = (1 << _WIDTH_MAX) - 1
#: The number of codes that are decoded between two checks of the size limit.
_RUN_MAX = 512

#: The size in bytes of a block whose table is full.
BLOCK_SIZE = 5408

#: Go starts with a clear code. Eight of them fill whole bytes.
_START = sum(CLEAR << _WIDTH_MIN * index for index in range(8)).to_bytes(_WIDTH_MIN, "little")
_LITERALS = [bytes([value]) for value in range(256)] + [b"", b""]


class Block(NamedTuple):
    """A `text`, and its compressed `data`, which is whole bytes and ends with a clear code."""

    text: bytes
    data: bytes


def looks_random(data: bytes) -> bool:
    """Return whether `data` is too close to random for LZW to shorten it.

    Deflate compresses better than LZW, and is far faster than LZW in Python, so it makes the trial.
    The trial needs all the data, because a sample of padded records can be random. It needs level
    2, because level 1 of zlib-ng, which some Pythons use, hardly shortens hexadecimal text.

    >>> from random import Random
    >>> looks_random(Random(1).randbytes(1000)), looks_random(b"some text " * 100)
    (True, False)
    """
    return len(data) >= 512 and len(zlib.compress(data, 2)) > 0.85 * len(data)


def compress(data: bytes) -> bytes:
    """Return `data` compressed with LZW; long random data grows by about 3/8 of its size.

    >>> compress(b"A").hex()
    '00830404'
    """
    out = bytearray()
    bits, count = CLEAR, _WIDTH_MIN  # the unwritten bits and their number
    for codes, _ in _blocks(data):
        bits, count = _append(bits, count, codes)
        out += bits.to_bytes(count // 8 + 1, "little")
        bits, count = out.pop(), count % 8
    if count:
        out.append(bits)
    return bytes(out)


def compress_blocks(text: bytes) -> list[Block]:
    """Compress `text` into blocks that do not depend on each other; see `join_blocks`."""
    blocks, start = [], 0
    for codes, end in _blocks(text):
        if start < end:
            bits, count = _append(0, 0, [*codes[:-1], CLEAR])
            # Each further clear code has nine bits, and so fills one more bit of the last byte.
            bits, count = _append(bits, count, [CLEAR] * (-count % 8))
            blocks.append(Block(text[start:end], bits.to_bytes(count // 8, "little")))
        start = end
    return blocks


def join_blocks(blocks: Iterable[Block]) -> bytes:
    """Return the LZW data for the concatenated texts of any blocks.

    >>> decompress(join_blocks(compress_blocks(b"ab") * 2), limit=100)
    b'abab'
    """
    return b"".join((_START, *(block.data for block in blocks), END.to_bytes(2, "little")))


def _append(bits: int, count: int, codes: list[int]) -> tuple[int, int]:
    """Append the codes of one table to `count` bits; return the bits and their number."""
    start, width = 0, _WIDTH_MIN
    while run := codes[start : (1 << width) - END]:
        bits |= _pack(run, width) << count
        count += len(run) * width
        start += len(run)
        width += 1
    return bits, count


def _blocks(data: bytes) -> Iterator[tuple[list[int], int]]:
    """Yield the codes of each table, which end with `CLEAR` or `END`, and where its text ends."""
    codes: list[int] = []
    if data:
        # The table is a trie of codes. Most nodes have at most one child, so a node's first child
        # is kept in lists, which are faster than the dict.
        first_byte, first_child = [-1] * _CODE_MAX, [0] * _CODE_MAX
        other_children: dict[int, int] = {}
        code, high = data[0], END
        rest = iter(data[1:])
        for byte in rest:
            if first_byte[code] == byte:
                code = first_child[code]
            elif (key := byte << _WIDTH_MAX | code) in other_children:
                code = other_children[key]
            else:
                codes.append(code)
                high += 1
                if high == _CODE_MAX:
                    yield [*codes, CLEAR], len(data) - length_hint(rest) - 1
                    codes, first_byte, other_children, high = [], [-1] * _CODE_MAX, {}, END
                elif first_byte[code] < 0:
                    first_byte[code], first_child[code] = byte, high
                else:
                    other_children[key] = high
                code = byte
        codes.append(code)
        if high + 1 == _CODE_MAX:
            yield [*codes, CLEAR], len(data)
            codes = []
    yield [*codes, END], len(data)


def decompress(data: bytes, limit: int) -> bytes:  # noqa: C901  # hot path
    """Return the decompressed `data`; fail if the result exceeds `limit` bytes.

    Raises:
        DecodeError: The reason is `truncated` (no end code), `bad-compression` (a code that is not
            defined) or `too-large` (more than `limit` bytes).

    Complexity: O(len(data) + output); the table holds at most 10 MiB.

    >>> decompress(bytes.fromhex("00830404"), limit=100)
    b'A'
    """
    out = bytearray()
    table = _LITERALS.copy()
    position, last = 0, b""  # the next bit; the previous code's string
    while True:
        # Read a run of codes that have the same width.
        del table[_CODE_MAX + 1 :]
        width = min(len(table).bit_length(), _WIDTH_MAX)
        count = _RUN_MAX if width == _WIDTH_MAX else (1 << width) - len(table) + (not last)
        count = min(count, _RUN_MAX, (8 * len(data) - position) // width)
        if not count:
            raise DecodeError("truncated", "the LZW data has no end code")
        texts = []
        for code in _unpack(data, position, count, width):
            try:
                text = table[code]
            except IndexError:
                if code != len(table) or not last:
                    raise DecodeError(
                        "bad-compression", f"the LZW data uses the undefined code {code}"
                    ) from None
                text = last + last[:1]  # a code used just as it is being defined
            texts.append(text)
            if not text:
                del table[END + 1 :]
                if code == END or width > _WIDTH_MIN:
                    break
            elif last:
                table.append(last + _LITERALS[text[0]])
            last = text
        position, last = position + len(texts) * width, text
        out += b"".join(texts)
        if len(out) > limit:
            raise DecodeError(
                "too-large", f"the decompressed data exceeds the limit of {limit} bytes"
            )
        if code == END:
            return bytes(out)


# A run of codes is converted as one long integer, which is several times faster than a loop over
# the codes. Packing starts with a code in every 16 bits. It closes the gap in each pair of codes,
# then in each pair of pairs, and so on.


@cache
def _steps(width: int) -> list[tuple[int, int]]:
    """Return for each step the mask of the bits that stay, and the distance that the rest moves."""
    steps = []
    for codes in (1 << step for step in range(width - 1)):
        pair = ((1 << codes * width) - 1).to_bytes(4 * codes, "little")
        mask = int.from_bytes(pair * ((1 << width - 2) // codes), "little")
        steps.append((mask, codes * (16 - width)))
    return steps


def _pack(codes: list[int], width: int) -> int:
    bits = int.from_bytes(struct.pack(f"<{len(codes)}H", *codes), "little")
    for mask, gap in _steps(width):
        kept = bits & mask
        bits = kept | (bits ^ kept) >> gap
    return bits


def _unpack(data: bytes, position: int, count: int, width: int) -> tuple[int, ...]:
    size = count * width
    bits = int.from_bytes(data[position // 8 : (position + size + 7) // 8], "little")
    bits = bits >> position % 8 & (1 << size) - 1
    for mask, gap in reversed(_steps(width)):
        kept = bits & mask
        bits = kept | (bits ^ kept) << gap
    return struct.unpack(f"<{count}H", bits.to_bytes(2 * count, "little"))
