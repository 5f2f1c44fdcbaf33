"""Identifies a cluster, and the clusters from whose backups it descends."""

from __future__ import annotations

from collections import deque
from collections.abc import Container
from typing import TypeAlias

#: A cluster's ID and its origin. A backup that records no origin has 0, which matches any other.
Cluster: TypeAlias = tuple[str, int]
#: A cluster, followed by its predecessors; empty if unknown.
Lineage: TypeAlias = tuple[Cluster, ...]

_ID_BYTES_MAX = 64
_REPLACED_MAX = 64


def read_lineage(value: object) -> Lineage:
    """Return a decoded lineage, or an empty one if `value` is malformed."""
    return value if type(value) is tuple and all(map(_is_cluster, value)) else ()


def _is_cluster(value: object) -> bool:
    match value:
        case (str(id_), origin) if type(origin) is int:
            return len(id_.encode()) <= _ID_BYTES_MAX and 0 <= origin < 1 << 63
        case _:
            return False


def is_among(lineage: Lineage, clusters: Container[Cluster]) -> bool:
    """Return whether the cluster with this lineage is known to be one of `clusters`."""
    if not lineage:
        return False
    any_origin = lineage[0][0], 0
    # A restore may keep a cluster ID that the user has chosen.
    return lineage[0] in clusters or (any_origin in clusters and any_origin not in lineage[1:])


def continues(lineage: Lineage, previous: Lineage) -> bool:
    """Return whether a cluster may be `previous`, or descend from one of its backups."""
    if not lineage or not previous:
        return True
    id_, origin = previous[0]
    return any(each[0] == id_ and (not origin or each[1] in (0, origin)) for each in lineage)


class Clusters:
    """Follows a client from one cluster to the next, but never back to a replaced one.

    The replies to commands and the answers to reads can share it.

    Attributes:
        moves: How often the client has moved to another cluster.
        is_astray: Whether its latest move was to a cluster that is no restore of the one before.
    """

    def __init__(self) -> None:
        self.moves, self.is_astray = 0, False
        self._current: Lineage = ()
        self._replaced: deque[Cluster] = deque(maxlen=_REPLACED_MAX)

    def is_replaced(self, lineage: Lineage) -> bool:
        """Return whether any cluster of the client descends from a backup of this one."""
        return lineage != self._current and is_among(lineage, self._replaced)

    def is_other(self, lineage: Lineage) -> bool:
        """Return whether a cluster is known to differ from the client's."""
        return not continues(lineage[:1], self._current)

    def follow(self, lineage: Lineage) -> bool:
        """Note which cluster has served the client. Return false if it is replaced."""
        if not lineage or lineage == self._current:
            return True
        if self.is_replaced(lineage):
            return False
        replaced = [each for each in lineage[1:][:_REPLACED_MAX] if each not in self._replaced]
        has_moved = bool(self._current) and (bool(replaced) or self.is_other(lineage))
        self.moves += has_moved
        if has_moved:
            self.is_astray = not continues(lineage, self._current)
        self._replaced += replaced
        if has_moved or not self._current or lineage[0][1]:  # Keep an origin that is known.
            self._current = lineage
        return True
