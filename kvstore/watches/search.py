"""Finds the changes of a key range in the history, for the watches that are behind.

The history is divided into blocks. A block is scanned until the scans have cost as much as sorting
it by key; later searches use binary search. One watch therefore pays for no sorting, and thousands
of watches share it. A sorted block takes 16 bytes for each change.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from typing import Final

from kvstore.change import CHANGED_KEY
from kvstore.state.history import History

#: The number of changes in a block.
BLOCK: Final = 16_384
#: The costs of sorting one change and of searching a sorted block, in scanned changes.
SORT_COST: Final = 8
SEARCH_COST: Final = 32


class _Block:
    """The changes of a block before the sequence number `end`, sorted by key."""

    __slots__ = ("end", "keys", "scanned", "sequences")

    def __init__(self) -> None:
        self.end = 0
        self.keys: list[str] = []
        self.sequences = array("q")
        self.scanned = 0  # the changes from `end` on that were scanned, with repetitions

    def sort(self, history: History, first: int, end: int) -> None:
        keys = [change[CHANGED_KEY] for change in history.between(first, end)]
        order = sorted(range(len(keys)), key=keys.__getitem__)
        self.keys = [keys[at] for at in order]
        self.sequences = array("q", [first + at for at in order])
        self.end, self.scanned = end, 0


class HistorySearch:
    """Searches one history; `clear` prepares it for another."""

    def __init__(self) -> None:
        self._blocks: dict[int, _Block] = {}  # by their first sequence numbers
        self._freed = 0  # no block begins before this

    def clear(self) -> None:
        self._blocks, self._freed = {}, 0

    def forget_freed(self, history: History) -> None:
        if history.freed >= self._freed + BLOCK:
            self._freed = freed = history.freed - history.freed % BLOCK
            self._blocks = {first: it for first, it in self._blocks.items() if first >= freed}

    def find(
        self,
        history: History,
        bounds: tuple[str, str | None],
        span: tuple[int, int],
        wanted: int,
        scan_max: int,
    ) -> tuple[list[int], int, int]:
        """Search the beginning of `span` for the keys in `bounds`.

        Args:
            history: The history, which must not have freed any change of `span`.
            bounds: The first key, and the exclusive end or None.
            span: The first sequence number, and the exclusive end, which never decreases.
            wanted: The number of changes after which a scan stops.
            scan_max: The maximum number of changes to scan.

        Returns:
            The sequence numbers that were found, in order; the one at which to continue; and the
            cost, in scanned changes.
        """
        (low, high), (start, end) = bounds, span
        first = start - start % BLOCK
        end = min(end, first + BLOCK)
        block, cost = None, 0
        if end - start > SEARCH_COST:
            block = self._blocks.get(first) or self._blocks.setdefault(first, _Block())
            if start >= block.end and block.scanned >= SORT_COST * (end - first):
                block.sort(history, max(first, history.freed), end)
                cost = SORT_COST * (end - first)
            if start < block.end:
                left = bisect_left(block.keys, low)
                right = len(block.keys) if high is None else bisect_left(block.keys, high, left)
                # A scan soon finds enough changes in a range that has many of them.
                count = right - left
                if count * count <= wanted * len(block.keys) and count < block.end - start:
                    found = sorted(block.sequences[left:right])
                    del found[: bisect_left(found, start)]
                    return found, block.end, cost + SEARCH_COST + count
        found, stop = [], min(end, start + scan_max)
        changes, base = history.changes, history.base
        for sequence in range(start, stop):
            key = changes[sequence - base][CHANGED_KEY]  # type: ignore[index]  # not freed
            if low <= key and (high is None or key < high):
                found.append(sequence)
                if len(found) == wanted:
                    stop = sequence + 1
                    break
        if block is not None and start >= block.end:
            block.scanned += stop - start
        return found, stop, cost + stop - start
