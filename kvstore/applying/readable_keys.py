"""The keys of a range that a token may read, without a copy of the range."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from itertools import starmap
from typing import Final

from kvstore.acl.authorizer import Authorizer
from kvstore.applying.fields import Bounds
from kvstore.keys import HIDDEN, VISIBLE, first_of
from kvstore.state.ordered import OrderedKeys
from kvstore.state.past_keys import PastKeys

#: Reading this many keys costs little more than reading one, and saves searches among short runs.
_AHEAD: Final = 16


class ReadableKeys:
    """The `keys` in [`low`, `high`) that `authorizer` may read, with the queries of `OrderedKeys`.

    It is valid until the next write. Key rules apply only to ordinary keys, so the caller must
    have checked the permission to read any hidden keys in the range.
    """

    def __init__(
        self, keys: OrderedKeys | PastKeys, low: str, high: str | None, authorizer: Authorizer
    ) -> None:
        ahead: list[str] = []

        def seek(start: str) -> str | None:
            if not ahead or ahead[-1] < start:
                ahead[:] = keys.between(start, high, _AHEAD)
            return ahead[bisect_left(ahead, start)] if ahead else None

        self._keys, self._bounds = keys, (low, high)
        self._parts = authorizer.reach(max(low, VISIBLE), high, seek)
        if low.startswith(HIDDEN):
            self._parts.insert(0, (low, VISIBLE))
        self._starts = [start for start, _ in self._parts]
        self._total: int | None = None

    def between(
        self, low: str, high: str | None, limit: int | None = None, *, reverse: bool = False
    ) -> list[str]:
        found: list[str] = []
        for part in self._within(low, high, reverse=reverse):
            room = None if limit is None else limit - len(found)
            if room == 0:
                break
            found += self._keys.between(*part, room, reverse=reverse)
        return found

    def count(self, low: str, high: str | None) -> int:
        """Count all of the keys: the arguments must be those of the constructor."""
        assert (low, high) == self._bounds
        if self._total is None:
            self._total = sum(starmap(self._keys.count, self._parts))
        return self._total

    def _within(self, low: str, high: str | None, *, reverse: bool) -> Iterator[Bounds]:
        """Yield the readable parts of [`low`, `high`); some may be empty."""
        low, starts = first_of(low), self._starts
        stop = len(starts) if high is None else bisect_left(starts, high)
        places = range(max(0, bisect_right(starts, low) - 1), stop)
        for place in reversed(places) if reverse else places:
            start, end = self._parts[place]
            yield max(start, low), high if end is None or (high and high < end) else end
