"""Compresses a large message that differs little from the previous one, such as a member list.

A seed sends almost the same list to every member that joins. LZW takes tenths of a second for
10,000 members, so compressing each copy would stall the seed. An uncompressed list has three times
the size, and the peer's deadline does not allow for that on a slow link.

LZW starts a new table after about 5 kB of output, so its output is a series of independent blocks.
A `Compressor` keeps the blocks of the last message, finds their text in the next message, and
compresses only the gaps between them. The result is ordinary LZW data, which every peer decodes.

A gap usually ends with a short block, whose table is not full, and which compresses less well. When
such blocks would add more than `WASTE_MAX` to the size, their text is compressed again. If that is
not enough, the whole message is.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, TypeAlias

from memberlist.wire.lzw import BLOCK_SIZE, Block, compress_blocks, join_blocks

#: The fraction by which reuse may enlarge a message.
WASTE_MAX: Final = 0.01
#: How far from its expected position a block's text is searched for, in bytes.
_SHIFT_MAX: Final = 1 << 16
#: A block is short below this size.
_SHORT: Final = BLOCK_SIZE * 7 // 8

#: Blocks, each with the offset of its text.
_Found: TypeAlias = list[tuple[int, Block]]


class Compressor:
    """Holds the last message and its compressed form."""

    __slots__ = ("_parts",)

    def __init__(self) -> None:
        self._parts: dict[int, list[Block]] = {}

    def compress(self, parts: Sequence[bytes]) -> bytes:
        """Return the LZW data for the concatenation of `parts`.

        Each part is compared with the part at the same index in the last message. No block spans
        two parts, so a change at the end of one part does not affect the next.

        Complexity: O(size), of which LZW handles only the changed blocks.
        """
        found = [_find(self._parts.get(index, ()), part) for index, part in enumerate(parts)]
        blocks = (
            _reuse(parts, found)
            or _reuse(parts, [[it for it in part if len(it[1].data) >= _SHORT] for part in found])
            or list(map(compress_blocks, parts))
        )
        self._parts = dict(enumerate(blocks))
        return join_blocks(block for part in blocks for block in part)


def _find(blocks: Sequence[Block], text: bytes) -> _Found:
    """Return the blocks that occur in `text`, in order and without overlap."""
    found = []
    end = expected = 0
    for block in blocks:
        size = len(block.text)
        if text.startswith(block.text, expected):
            at = expected
        else:
            at = text.find(
                block.text, max(end, expected - _SHIFT_MAX), expected + _SHIFT_MAX + size
            )
        if at < 0:
            expected += size
        else:
            found.append((at, block))
            end = expected = at + size
    return found


def _reuse(parts: Sequence[bytes], found: list[_Found]) -> list[list[Block]] | None:
    """Return each part's blocks, including those in `found`; None if that would waste too much."""
    reused = sum(len(block.text) for part in found for _, block in part)
    if 2 * reused <= sum(map(len, parts)):  # Do not risk compressing most of the text twice.
        return None
    blocks = list(map(_fill_gaps, parts, found))
    size = sum(len(block.data) for part in blocks for block in part)
    return blocks if sum(map(_waste, blocks)) <= WASTE_MAX * size else None


def _fill_gaps(text: bytes, found: _Found) -> list[Block]:
    blocks: list[Block] = []
    end = 0
    for at, block in found:
        blocks += (*compress_blocks(text[end:at]), block)
        end = at + len(block.text)
    return blocks + compress_blocks(text[end:])


def _waste(blocks: list[Block]) -> float:
    """Estimate how many bytes would be saved by compressing the text of `blocks` in one pass.

    At best, the strings in an LZW table grow linearly as it fills. A block with a fraction f of the
    full size then holds f * f of a full block's text, and wastes f * (1 - f) of the full size. One
    pass also ends with a short block, so the worst block does not count.
    """
    wastes = [len(block.data) * max(1 - len(block.data) / BLOCK_SIZE, 0) for block in blocks]
    return sum(wastes) - max(wastes, default=0)
