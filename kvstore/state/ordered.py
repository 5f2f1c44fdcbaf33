"""A sorted set of keys that supports range queries."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from sortedcontainers import SortedList

from kvstore.keys import VISIBLE


class OrderedKeys:
    """A sorted set of strings. Keys that are added must be absent, those removed present.

    Each call is O(log n), besides the keys that it returns.

    >>> keys = OrderedKeys(["b", "d"])
    >>> keys.add("c")
    >>> keys.between("c", None), keys.count("", "d")
    (['c', 'd'], 2)
    """

    def __init__(self, keys: Iterable[str] = ()) -> None:
        self._keys = SortedList(keys)
        # Bound directly to save a call: these run for every key that is created or deleted.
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
        """Return the keys from `low` up to but not including `high`, the first `limit` of them.

        Args:
            low: The first key; "" is the first that is not hidden.
            high: The exclusive end of the range, or None for no upper bound.
            limit: Maximum number of keys, or None for all.
            reverse: Begin at the end.
        """
        low = low or VISIBLE
        if high is not None and high <= low:
            return []
        found = self._keys.irange(low, high, (True, False), reverse)
        return list(found if limit is None else islice(found, min(limit, len(self._keys))))

    def has(self, low: str, high: str | None) -> bool:
        """Return whether there is a key from `low` up to but not including `high`."""
        return bool(self.between(low, high, 1))

    def count(self, low: str, high: str | None) -> int:
        """Return how many keys there are from `low` up to but not including `high`."""
        keys = self._keys
        low = low or VISIBLE
        if high is not None and high <= low:
            return 0
        found: int = (len(keys) if high is None else keys.bisect_left(high)) - keys.bisect_left(low)
        return found
