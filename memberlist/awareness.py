"""Lifeguard's local health multiplier, which lengthens timeouts on an unhealthy member.

Source: Lifeguard (2018), LHA-Probe; memberlist `awareness.go`.
"""

from __future__ import annotations


class Awareness:
    """The local health score, from 0 (healthy) to `limit` - 1 (the least healthy).

    >>> health = Awareness(limit=8)
    >>> health.apply(+3), health.apply(-1), health.scale(1.0)
    (3, 2, 3.0)
    """

    __slots__ = ("limit", "score")

    def __init__(self, limit: int) -> None:
        self.limit = limit
        # Invariant: 0 <= score < limit.
        self.score = 0

    def apply(self, delta: int) -> int:
        """Add `delta` to the local health score, and return the new score."""
        self.score = min(max(self.score + delta, 0), self.limit - 1)
        return self.score

    def scale(self, duration: float) -> float:
        """Return `duration` multiplied by (local health score + 1)."""
        return duration * (self.score + 1)
