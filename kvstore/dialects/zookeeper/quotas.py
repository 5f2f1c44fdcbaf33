"""ZooKeeper's quotas: limits on the number of nodes and bytes at and below a path.

`/zookeeper/quota/PATH/zookeeper_limits` holds the limits for PATH, in the text form in which a
client wrote them. A read of the sibling node `zookeeper_stats` always returns the current usage,
regardless of the data that was written to that node.

Source: ZooKeeper Quotas.java, StatsTrack.java, ZooKeeperServer.java (checkQuota).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import attrs

from kvstore.dialects.zookeeper.nodes import ROOT, Node, is_path
from kvstore.dialects.zookeeper.usage import Usage, lineage
from kvstore.dialects.zookeeper.values import (
    Code,
    CreateRequest,
    CreateResult,
    DeleteRequest,
    Request,
    Result,
    SetDataRequest,
    ZookeeperError,
)
from kvstore.store import Store

QUOTAS: Final = "/zookeeper/quota"

_LIMITS: Final = "/zookeeper_limits"
_STATISTICS: Final = "/zookeeper_stats"

_PAIR: Final = re.compile(rb"([A-Za-z]+)=(-?[0-9]{1,19})(?![0-9])")


def read_limits(data: bytes) -> dict[str, int]:
    """Parse the data of a `zookeeper_limits` node into a dict of limits by name.

    A negative value means no limit, and is omitted from the dict. `count` and `bytes` are the soft
    limits, and `countHardLimit` and `byteHardLimit` are the hard limits.

    >>> read_limits(b"count=5,bytes=-1=;byteHardLimit=-1;countHardLimit=9")
    {'count': 5, 'countHardLimit': 9}
    """
    pairs = ((name.decode(), int(number)) for name, number in _PAIR.findall(data))
    return {name: number for name, number in pairs if number >= 0}


def shown(usage: Usage, path: str, node: Node) -> Node:
    """Return `node` with the data that a client receives when reading `path`.

    The data of a quota's `zookeeper_stats` node is replaced by the subtree's current node count and
    size. A node whose path does not start with "/zookeeper/quota" is returned unchanged.
    """
    if not path.startswith(QUOTAS):
        return node
    limited = path.removeprefix(QUOTAS).removesuffix(_STATISTICS)
    if not limited or len(limited) != len(path) - len(QUOTAS) - len(_STATISTICS):
        return node
    nodes, size = usage.of(limited)
    data = b"count=%d,bytes=%d" % (nodes, size)
    return attrs.evolve(node, data=data, stat=attrs.evolve(node.stat, dataLength=len(data)))


def exceeded(store: Store, usage: Usage) -> Iterator[str]:
    """Yield the path of each subtree whose node count or size exceeds a hard or soft quota."""
    for key in store.range(f"{QUOTAS}/").keys:
        entry = store.get(key) if key.endswith(_LIMITS) and is_path(key) else None
        limited = key.removeprefix(QUOTAS).removesuffix(_LIMITS)
        if entry is None or not limited:
            continue
        limits = read_limits(entry.value)
        nodes, size = usage.of(limited)
        pairs = (
            ("count", nodes),
            ("countHardLimit", nodes),
            ("bytes", size),
            ("byteHardLimit", size),
        )
        if any(found > limits.get(name, found) for name, found in pairs):
            yield limited


class Allowance:
    """Enforces hard quota limits while one transaction runs."""

    def __init__(self, store: Store, usage: Usage) -> None:
        self._store = store
        self._usage = usage
        # The nodes and bytes that earlier requests added, for each path with limits.
        self._added: dict[str, tuple[int, int]] = {}

    def take(self, request: Request, result: Result, size_before: int) -> None:
        """Update the quota usage (znodes and bytes) for a request, and enforce the hard limits.

        The caller must already have validated the request.

        Raises:
            ZookeeperError: The request exceeds a hard limit (QuotaExceeded).
        """
        match request:
            case CreateRequest():
                assert isinstance(result, CreateResult), result
                self._add(result.path, 1, len(request.data or b""))
            case DeleteRequest():
                self._add(request.path, -1, -size_before)
            case SetDataRequest():
                self._add(request.path, 0, len(request.data or b"") - size_before)

    def _add(self, path: str, nodes: int, size: int) -> None:
        """Count a change against the quota of `path` or of its nearest ancestor that has a quota.

        Quotas on more distant ancestors are ignored, and a deletion is never rejected.
        """
        for limited in lineage(path):
            entry = None if limited == ROOT else self._store.get(f"{QUOTAS}{limited}{_LIMITS}")
            if entry is None:
                continue
            limits = read_limits(entry.value)
            added = self._added.get(limited, (0, 0))
            self._added[limited] = added = added[0] + nodes, added[1] + size
            count, length = (a + b for a, b in zip(self._usage.of(limited), added, strict=True))
            is_over = (nodes > 0 and count > limits.get("countHardLimit", count)) or (
                nodes >= 0 and size != 0 and length > limits.get("byteHardLimit", length)
            )
            if is_over:
                raise ZookeeperError(Code.QUOTA_EXCEEDED, path)
            return
