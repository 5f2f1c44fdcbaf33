"""A sorted set of keys that supports range queries."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import filterfalse, islice
from math import ceil
from typing import Final

from sortedcontainers import SortedList

from kvstore.keys import VISIBLE

#: From this many keys in one sublist, rebuilding the sublist is faster than single changes.
_BULK_MIN: Final = 16


class _SortedList(SortedList):  # type: ignore[misc]  # the library has no annotations
    """Adds bulk changes of sorted keys, which are ten times as fast as single changes."""

    def add_all(self, keys: list[str]) -> None:
        lists, maxes, start = self._lists, self._maxes, 0
        while start < len(keys):
            at = min(bisect_left(maxes, keys[start]), len(maxes) - 1)
            end = len(keys) if at == len(maxes) - 1 else bisect_right(keys, maxes[at], start)
            if end - start < _BULK_MIN or not maxes:
                self.add(keys[start])
                start += 1
                continue
            merged = sorted(lists[at] + keys[start:end])
            size = ceil(len(merged) / max(1, len(merged) // self._load))
            self._replace(at, [merged[n : n + size] for n in range(0, len(merged), size)])
            start = end

    def remove_all(self, keys: list[str]) -> None:
        start = 0
        while start < len(keys):
            at = bisect_left(self._maxes, keys[start])
            end = bisect_right(keys, self._maxes[at], start)
            if end - start < _BULK_MIN:
                for key in keys[start:end]:
                    self.remove(key)
            else:
                kept = list(filterfalse(set(keys[start:end]).__contains__, self._lists[at]))
                self._replace(at, [kept] if kept else [])
            start = end

    def count_between(self, low: str, high: str | None) -> int:
        """Count without the library's positional index, which a read would have to build."""
        first, skipped = self._locate(low)
        last, rest = (len(self._lists), 0) if high is None else self._locate(high)
        return sum(map(len, self._lists[first:last])) - skipped + rest

    def _locate(self, key: str) -> tuple[int, int]:
        """Return the sublist in which `key` belongs, and its position there."""
        at = bisect_left(self._maxes, key)
        return at, bisect_left(self._lists[at], key) if at < len(self._lists) else 0

    def _replace(self, at: int, sublists: list[list[str]]) -> None:
        self._len += sum(map(len, sublists)) - len(self._lists[at])
        self._lists[at : at + 1] = sublists
        self._maxes[at : at + 1] = [sublist[-1] for sublist in sublists]
        del self._index[:]


class OrderedKeys:
    """A sorted set of strings. Callers must add only absent keys and remove only present keys.

    Each call takes O(log n), plus the time for the keys that it returns. `count` takes one step
    for about 1,000 keys.

    >>> keys = OrderedKeys(["b", "d"])
    >>> keys.add("c")
    >>> keys.between("c", None), keys.count("", "d")
    (['c', 'd'], 2)
    """

    def __init__(self, keys: Iterable[str] = ()) -> None:
        self._keys = _SortedList(keys)
        # Bind these methods directly to save a call on every creation or deletion of a key.
        self.add = self._keys.add
        self.remove = self._keys.remove
        self.add_all, self.remove_all = self._keys.add_all, self._keys.remove_all

    def __len__(self) -> int:
        return len(self._keys)

    def __iter__(self) -> Iterator[str]:
        keys: Iterator[str] = iter(self._keys)
        return keys

    def between(
        self, low: str, high: str | None, limit: int | None = None, *, reverse: bool = False
    ) -> list[str]:
        """Return at most `limit` keys from `low` (inclusive) to `high` (exclusive).

        A `low` of "" skips the hidden keys. For `high` and `limit`, None means no bound.
        """
        low = low or VISIBLE
        if high is not None and high <= low:
            return []
        found = self._keys.irange(low, high, (True, False), reverse)
        return list(found if limit is None else islice(found, min(limit, len(self._keys))))

    def iterate(self, low: str, high: str | None, *, reverse: bool = False) -> Iterator[str]:
        """Iterate from `low` (inclusive) to `high` (exclusive), while the set is unchanged."""
        keys: Iterator[str] = self._keys.irange(low, high, (True, False), reverse)
        return keys

    def has(self, low: str, high: str | None) -> bool:
        """Return whether [`low`, `high`) contains a key; the bounds are as for `between`."""
        return bool(self.between(low, high, 1))

    def count(self, low: str, high: str | None) -> int:
        """Return the number of keys in [`low`, `high`); the bounds are as for `between`."""
        low = low or VISIBLE
        if high is not None and high <= low:
            return 0
        return self._keys.count_between(low, high)
