"""Recently received payloads, for detecting the duplicates that gossip delivers.

A duplicate is recognised by its bytes alone, before decoding. Payloads are kept in two generations,
so that evicting the oldest takes constant time.
"""

from __future__ import annotations

from typing import Final

#: Larger payloads are not remembered; gossiped payloads always fit a packet.
PAYLOAD_SIZE_MAX: Final = 2048


class RecentPayloads:
    """Remembers the newest payloads: at most `limit`, and `limit` / 2 just after an eviction."""

    __slots__ = ("_generation", "_older", "_younger")

    def __init__(self, limit: int) -> None:
        self._generation = limit // 2
        self._younger: set[bytes] = set()
        self._older: set[bytes] = set()

    def __contains__(self, payload: bytes) -> bool:
        return payload in self._younger or payload in self._older

    def __len__(self) -> int:
        return len(self._younger) + len(self._older)

    def add(self, payload: bytes) -> None:
        """Remember a payload."""
        if len(payload) > PAYLOAD_SIZE_MAX:
            return
        if len(self._younger) >= self._generation:
            self._older, self._younger = self._younger, set()
        if self._generation:
            self._younger.add(payload)
