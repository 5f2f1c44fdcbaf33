"""A bounded cache that avoids decoding a gossip message again each time it arrives."""

from __future__ import annotations

from typing import Final, Generic, TypeVar

Value = TypeVar("Value")

#: The initial and maximum number of entries in each of a cache's two generations.
MEMO_SIZE_MIN: Final = 256
MEMO_SIZE: Final = 16384
#: The maximum key size in bytes.
MEMO_KEY_SIZE_MAX: Final = 1152  # a member with the largest name and metadata takes 1100


class Memo(Generic[Value]):
    """A bounded cache of values that are computed from `bytes` keys; it keeps recent entries.

    The cache has two generations, each a dict. When the recent generation is full, it replaces the
    older generation, whose entries are discarded. An entry that is found in the older generation is
    copied to the recent generation. As a fast path, callers may look up a key directly in `recent`.

    Attributes:
        recent: The dict of the recent generation. Callers must not modify the dict. They must not
            keep a reference either, because the cache starts a new dict when this one is full.
    """

    __slots__ = ("_older", "_size", "recent")

    def __init__(self, size: int) -> None:
        self._size = size
        self.recent: dict[bytes, Value] = {}
        self._older: dict[bytes, Value] = {}

    def reserve(self, size: int) -> None:
        """Let a generation hold `size` entries, up to `MEMO_SIZE`."""
        self._size = max(self._size, min(size, MEMO_SIZE))

    def get(self, key: bytes) -> Value | None:
        """Return the cached value for `key`, or None."""
        value = self.recent.get(key)
        if value is None:
            value = self._older.get(key)
            if value is not None:
                self.put(key, value)
        return value

    def get_all(self, keys: list[bytes]) -> list[Value | None]:
        """Return a list with the cached value of each key, and None for each key not cached."""
        values = list(map(self.recent.get, keys))
        if all(values) or not self._older or self._older.keys().isdisjoint(keys):
            return values
        return list(map(self.get, keys))

    def put_all(self, values: dict[bytes, Value]) -> None:
        """Cache several values, except those whose key exceeds `MEMO_KEY_SIZE_MAX` bytes."""
        has_room = len(self.recent) + len(values) <= self._size
        if has_room and max(map(len, values), default=0) <= MEMO_KEY_SIZE_MAX:
            self.recent.update(values)
        else:
            for key, value in values.items():
                self.put(key, value)

    def put(self, key: bytes, value: Value) -> None:
        """Cache a value, unless its key is longer than `MEMO_KEY_SIZE_MAX` bytes."""
        if len(key) <= MEMO_KEY_SIZE_MAX:
            if len(self.recent) >= self._size:
                self._older = self.recent
                self.recent = {}
            self.recent[key] = value
