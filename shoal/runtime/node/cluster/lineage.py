"""Cluster IDs, which show whether one cluster was recovered or restored from another.

A bootstrapped cluster's ID has 16 hexadecimal digits. A recovered or restored cluster's ID is
`ORIGIN-TIME-NONCE`: the ID of the bootstrapped cluster from which its data descends, the time of
the recovery in microseconds, and random digits. Gossip, backups and data directories carry the ID.
"""

from __future__ import annotations

import re
from enum import Enum
from typing import Final

_ID: Final = re.compile(r"([0-9a-f]{16})(?:-([0-9a-f]{1,16})-[0-9a-f]+)?")


class Relation(Enum):
    """What another cluster is to this one."""

    PREDECESSOR = "predecessor"
    SUCCESSOR = "successor"
    UNRELATED = "unrelated"

    @property
    def description(self) -> str:
        return {
            Relation.PREDECESSOR: "another cluster, from before this one's recovery or restore",
            Relation.SUCCESSOR: "another cluster, a later recovery or restore of this one",
            Relation.UNRELATED: "another cluster",
        }[self]


def successor_id(cluster: str, microseconds: int, nonce: bytes) -> str:
    """Return the ID for a recovery of `cluster`; it is later even if the clock is behind.

    `nonce` is 8 random bytes, which also stand in for an unknown `cluster`.

    >>> first = successor_id("c4d2e1f0a9b8c7d6", 255, bytes(8))
    >>> first, successor_id(first, 0, bytes(8))
    ('c4d2e1f0a9b8c7d6-ff-000000', 'c4d2e1f0a9b8c7d6-100-000000')
    """
    origin, time = _parse(cluster if _ID.fullmatch(cluster) else nonce.hex())
    return f"{origin}-{max(microseconds, time + 1):x}-{nonce[:3].hex()}"


def numeric_id(cluster: str) -> str:
    """Return the last 16 digits, which are still unique but no longer show the origin.

    >>> numeric_id("c4d2e1f0a9b8c7d6-5f3a1b2c3d4e5-8f03a1")
    'a1b2c3d4e58f03a1'
    """
    return cluster.replace("-", "")[-16:]


def recovered_at(cluster: str) -> int:
    """Return the time of the cluster's recovery in microseconds; 0 if it was bootstrapped."""
    return _parse(cluster)[1]


def relation(own: str, other: str) -> Relation:
    """Return what the cluster `other` is to the different cluster `own`."""
    (origin, time), (other_origin, other_time) = _parse(own), _parse(other)
    if origin != other_origin:
        return Relation.UNRELATED
    return Relation.SUCCESSOR if (other_time, other) > (time, own) else Relation.PREDECESSOR


def are_related(own: str, other: str) -> bool:
    """Return whether `other` is a predecessor or a successor of `own`."""
    return own != other and relation(own, other) is not Relation.UNRELATED


def _parse(cluster: str) -> tuple[str, int]:
    found = _ID.fullmatch(cluster)
    return (cluster, 0) if found is None else (found[1], int(found[2] or "0", 16))
