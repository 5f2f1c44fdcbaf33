"""A bounded cache for the results of reads."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final, Generic, TypeVar

T = TypeVar("T")

#: The maximum total size of one cache, in bytes.
SIZE_MAX: Final = 32 << 20
#: The maximum size of one cached result, in bytes.
RESULT_MAX: Final = 4 << 20
#: The bytes that are added to the size of each entry, as an estimate of the memory overhead of its
#: Python objects.
_OVERHEAD: Final = 2048


class VersionedCache(Generic[T]):
    """Holds one result per key, and evicts the least recently used results.

    Each result is stored with the version of the state from which the result was read, and is
    returned only for that version. The cache therefore needs no invalidation.

    Attributes:
        size: The total size of the entries, in bytes; at most `SIZE_MAX`.
    """

    def __init__(self) -> None:
        self._entries: OrderedDict[Hashable, tuple[object, T, int]] = OrderedDict()
        self.size = 0

    def get(self, key: Hashable, version: object) -> T | None:
        """Return the result cached for `key` at `version`, or None if there is no such result."""
        entry = self._entries.get(key)
        if entry is None or entry[0] != version:
            return None
        self._entries.move_to_end(key)
        return entry[1]

    def put(self, key: Hashable, version: object, result: T, size: int) -> None:
        """Store a result; `size` is the total size in bytes of `key`, `version` and `result`."""
        if (replaced := self._entries.pop(key, None)) is not None:
            self.size -= replaced[2]
        self._entries[key] = version, result, size + _OVERHEAD
        self.size += size + _OVERHEAD
        while self.size > SIZE_MAX:
            self.size -= self._entries.popitem(last=False)[1][2]
