"""A consistent hash ring over the live members of a cluster."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Mapping
from hashlib import shake_128
from struct import unpack
from typing import Final, NamedTuple

from serfevents import Member as Peer
from shoal.base.engine.fork import ProcessBound
from shoal.base.parsing.arguments import check_count

#: The number of points per member on the ring. With 256 points, a member's share of the hashed keys
#: deviates from the mean by about 6%. All processes must agree on this number and on the hash
#: function, so neither may change.
POINTS: Final = 256


def _points(text: bytes, count: int) -> tuple[int, ...]:
    return unpack(f">{count}Q", shake_128(text).digest(8 * count))


class _Layout(NamedTuple):
    members: tuple[Peer, ...]  # all live members, as the same tuple until one changes
    peers: dict[str, Peer]  # those that have the tags
    points: list[tuple[int, str]]


class Ring(ProcessBound):
    """Maps keys to live members; see `Member.ring`. This class is thread-safe.

    When a member joins or leaves, keys move only to or from that member. Processes with the same
    member list agree on every owner. The processes' member lists can differ shortly after a
    membership change or during a partition, so ownership does not provide mutual exclusion. Use a
    lock if you need mutual exclusion.
    """

    def __init__(self, members: Callable[[], tuple[Peer, ...]], tags: Mapping[str, str]) -> None:
        self._members = members
        self._tags = tuple(tags.items())
        self._layout = _Layout((), {}, [])

    @property
    def members(self) -> tuple[Peer, ...]:
        """The members on the hash ring, ordered by name."""
        return tuple(peer for _, peer in sorted(self._select(self._members()).items()))

    def _select(self, peers: tuple[Peer, ...]) -> dict[str, Peer]:
        for name, value in self._tags:
            peers = tuple(peer for peer in peers if peer.tags.get(name) == value)
        return {peer.name: peer for peer in peers}

    def owner(self, key: str | bytes) -> Peer:
        """Return the member that owns a key.

        Raises:
            LookupError: No live member has the tags that were passed to `Member.ring`.
        """
        for peer in self.owners(key, 1):
            return peer
        raise LookupError(f"no live member has the tags {dict(self._tags)}")

    def owners(self, key: str | bytes, count: int) -> tuple[Peer, ...]:
        """Return up to `count` distinct members, starting with the owner of `key`.

        The other members are the next ones on the hash ring.
        """
        if not isinstance(key, str | bytes):
            raise TypeError(f"key must be str or bytes, not {type(key).__name__}")
        check_count("count", count, 1)
        _, peers, points = self._current_layout()
        count = min(count, len(peers))
        (point,) = _points(b"key:" + (key.encode() if isinstance(key, str) else key), 1)
        at = bisect_left(points, (point, ""))
        found: dict[str, Peer] = {}
        while len(found) < count:
            name = points[at % len(points)][1]
            found[name] = peers[name]
            at += 1
        return tuple(found.values())

    def _current_layout(self) -> _Layout:
        layout, members = self._layout, tuple(self._members())
        if layout.members is members:
            return layout
        peers, points = self._select(members), layout.points
        if peers.keys() != layout.peers.keys():
            points = [each for each in points if each[1] in peers]
            for name in peers.keys() - layout.peers.keys():
                points += [(point, name) for point in _points(b"member:" + name.encode(), POINTS)]
            points.sort()
        layout = self._layout = _Layout(members, peers, points)
        return layout
