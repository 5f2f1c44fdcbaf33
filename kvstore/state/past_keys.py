"""The keys of a range at a past revision, without a copy of the range."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import filterfalse, islice

from kvstore.change import CHANGED_KEY, NEW, OLD, Change
from kvstore.keys import first_of
from kvstore.state.ordered import OrderedKeys


class PastKeys:
    """The `current` keys as they were before `changes`, with the queries of `OrderedKeys`.

    It is valid until the next write.
    """

    def __init__(self, current: OrderedKeys, changes: Iterable[Change]) -> None:
        # Each creation or deletion undoes the key's previous one.
        is_new: dict[str, bool] = {}
        for change in changes:
            is_update = change[OLD] is not None and change[NEW] is not None
            if not is_update and is_new.pop(change[CHANGED_KEY], None) is None:
                is_new[change[CHANGED_KEY]] = change[OLD] is None
        self._current, self._is_new = current, is_new.get
        self._created = OrderedKeys(filter(is_new.get, is_new))
        self._deleted = OrderedKeys(filterfalse(is_new.get, is_new))

    def between(
        self, low: str, high: str | None, limit: int | None = None, *, reverse: bool = False
    ) -> list[str]:
        current = self._current.iterate(first_of(low), high, reverse=reverse)
        wanted = None if limit is None else min(limit, len(self._current))
        found = self._deleted.between(low, high, limit, reverse=reverse)
        found += islice(filterfalse(self._is_new, current), wanted)
        return sorted(found, reverse=reverse)[:limit]

    def count(self, low: str, high: str | None) -> int:
        gained = self._created.count(low, high) - self._deleted.count(low, high)
        return self._current.count(low, high) - gained
