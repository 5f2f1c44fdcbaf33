"""A sorted set of keys that supports range queries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from sortedcontainers import SortedList

from kvstore.keys import VISIBLE


class OrderedKeys:
    """A sorted set of strings. Callers must add only absent keys and remove only present keys.

    Each call takes O(log n), plus the time for the keys that it returns.

    >>> keys = OrderedKeys(["b", "d"])
    >>> keys.add("c")
    >>> keys.between("c", None), keys.count("", "d")
    (['c', 'd'], 2)
    """

    def __init__(self, keys: Iterable[str] = ()) -> None:
        self._keys = SortedList(keys)
        # Bind these methods directly to save a call on every creation or deletion of a key.
        self.add = self._keys.add
        self.remove = self._keys.remove

    def __len__(self) -> int:
        return len(self._keys)

    def __iter__(self) -> Iterator[str]:
        keys: Iterator[str] = iter(self._keys)
        return keys

    def between(
        self, low: str, high: str | None, limit: int | None = None, *, reverse: bool = False
    ) -> list[str]:
        """Return at most `limit` keys from `low` (inclusive) to `high` (exclusive).

        Args:
            low: The inclusive start of the range. "" selects from the first key but skips hidden
                keys (keys that begin with a NUL character).
            high: The exclusive end of the range, or None for no upper bound.
            limit: Maximum number of keys, or None for all.
            reverse: Whether to return the keys in descending order, starting at the end of the
                range.
        """
        low = low or VISIBLE
        if high is not None and high <= low:
            return []
        found = self._keys.irange(low, high, (True, False), reverse)
        return list(found if limit is None else islice(found, min(limit, len(self._keys))))

    def iterate(self, low: str, high: str | None) -> Iterator[str]:
        """Iterate from `low` (inclusive) to `high` (exclusive), while the set is unchanged."""
        keys: Iterator[str] = self._keys.irange(low, high, (True, False))
        return keys

    def has(self, low: str, high: str | None) -> bool:
        """Return whether the range from `low` (inclusive) to `high` (exclusive) contains a key.

        If `low` is "", the range excludes hidden keys, which begin with a NUL character. If
        `high` is None, the range has no upper bound.
        """
        return bool(self.between(low, high, 1))

    def count(self, low: str, high: str | None) -> int:
        """Return the number of keys from `low` (inclusive) to `high` (exclusive).

        If `low` is "", hidden keys (keys that begin with a NUL character) are not counted. If
        `high` is None, there is no upper bound.
        """
        keys = self._keys
        low = low or VISIBLE
        if high is not None and high <= low:
            return 0
        found: int = (len(keys) if high is None else keys.bisect_left(high)) - keys.bisect_left(low)
        return found
