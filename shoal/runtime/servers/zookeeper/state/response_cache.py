"""The encoded responses to recent reads, which stay valid until the next transaction."""

from __future__ import annotations

from typing import TypeAlias

from kvstore.store import Store

#: The maximum number of cached responses, and their maximum total size in bytes.
COUNT_MAX, SIZE_MAX = 4096, 4 << 20

#: The opcode of a read, and the path of its node.
Key: TypeAlias = tuple[int, str]


class ResponseCache:
    """A cache of encoded read responses, for reads whose result is the same for every client.

    Args:
        store: The store that holds the znodes. Each command that the store applies invalidates the
            cache.
    """

    __slots__ = ("_responses", "_size", "_state", "_zxid")

    def __init__(self, store: Store) -> None:
        self._state = store._settled_state  # noqa: SLF001
        self._responses: dict[Key, bytes] = {}
        self._size = self._zxid = 0

    def get(self, key: Key) -> bytes | None:
        """Return a cached response, or None."""
        return self._responses.get(key) if self._zxid == self._state.applied else None

    def put(self, key: Key, response: bytes) -> None:
        """Cache a response that reflects the current state, unless the cache is full."""
        if self._zxid != self._state.applied:
            self.clear()
        size = self._size + len(key[1]) + len(response)
        if size <= SIZE_MAX and len(self._responses) < COUNT_MAX:
            self._responses[key], self._size = response, size

    def clear(self) -> None:
        """Discard all responses."""
        self._responses.clear()
        self._size, self._zxid = 0, self._state.applied
