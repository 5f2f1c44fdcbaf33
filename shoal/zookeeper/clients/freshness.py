"""Delays a read on a follower while the follower's log has an unapplied write to the same path.

ZooKeeper does not guarantee that a read without `sync` reflects a write that another server has
acknowledged, but the read nearly always does, and programs rely on that. ZooKeeper's leader sends a
commit to all followers together. Raft's leader reports a commit to a follower only after that
follower has acknowledged the entry, so the slower follower applies the write a round trip later.
The entry itself normally arrives before the write is acknowledged, so the follower can wait for
the commit. Like ZooKeeper's behaviour, the delay is an optimisation and not a guarantee.
"""

from __future__ import annotations

import asyncio
from typing import Final

from shoal.zookeeper.ensemble import ZookeeperNode

#: The maximum delay of a read, in seconds.
DELAY_MAX: Final = 0.25

#: Limits on the unapplied entries that are searched for one read: their number, and their bytes.
ENTRIES_MAX, SIZE_MAX = 64, 1 << 16

#: The number of digits that the server appends to the name of a sequential node.
_SEQUENCE_DIGITS: Final = 10


class Freshness:
    """Decides which reads on one server wait for a write.

    Args:
        node: The server's node.
    """

    def __init__(self, node: ZookeeperNode) -> None:
        self._node = node
        self._overdue = 0  # the index of an entry for which a read has waited in vain

    def pending_write(self, request: bytes, offset: int) -> int:
        """Return the index of the last unapplied entry that may change the node that is read.

        The result is 0 if the read should not wait. An entry is searched for the bytes of the path,
        so a write to a child also matches. A false match only delays the read.

        Args:
            request: A request that reads one node.
            offset: The position of the length-prefixed path in `request`.
        """
        raft = self._node.raft
        applied, last = raft.applied_index, raft.last_index
        if applied >= last or applied < self._overdue or self._node.leads:
            return 0
        size = int.from_bytes(request[offset : offset + 4], "big")
        path = request[offset + 4 : offset + 4 + size]
        if path[-_SEQUENCE_DIGITS:].isdigit():
            path = path[:-_SEQUENCE_DIGITS]
        index, searched = last, 0
        for payload in reversed(raft.entries(max(applied, last - ENTRIES_MAX) + 1, last).payloads):
            if payload.find(path, 0, SIZE_MAX - searched) >= 0:
                return index
            index, searched = index - 1, searched + len(payload)
            if searched >= SIZE_MAX:
                break
        return 0

    async def wait_for(self, index: int, session_timeout: int) -> None:
        """Wait briefly until the local replica has applied an entry.

        If the wait times out, no read waits again until that entry is applied, so that a follower
        without a leader or with a stalled disk keeps serving reads without delay.

        Args:
            index: The result of `pending_write`.
            session_timeout: The reader's session timeout in milliseconds. The wait is at most a
                quarter of that time, because the client's pings are queued after the read.
        """
        node = self._node
        try:
            async with asyncio.timeout(min(DELAY_MAX, session_timeout / 4000)):
                await node.until(lambda: node.copy.index >= index)
        except TimeoutError:
            self._overdue = max(self._overdue, index)
