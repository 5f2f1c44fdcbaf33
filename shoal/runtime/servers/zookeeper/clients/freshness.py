"""Delays a read on a follower while the follower's log has an unapplied write to the same path.

ZooKeeper does not guarantee that a read without `sync` reflects a write that another server has
acknowledged. In practice the read nearly always does, because ZooKeeper's leader sends a commit to
all followers at the same time. Some programs therefore rely on such reads being up to date.

Shoal's Raft leader usually reports a commit to a follower only after that follower has acknowledged
the entry. A follower that was not part of the quorum may therefore apply the write a round trip
later. However, such a follower normally receives the log entry before the writing client receives
its response, so the follower can delay a read until the entry is applied. As in ZooKeeper, a read
is likely, but not guaranteed, to see the write.
"""

from __future__ import annotations

from typing import Final

from shoal.base import timeouts
from shoal.runtime.servers.zookeeper.ensemble import ZookeeperNode

#: The maximum delay of a read, in seconds.
DELAY_MAX: Final = 0.25

#: For each read, at most this many unapplied log entries, and this many payload bytes, are searched
#: for the znode's path.
ENTRIES_MAX, SIZE_MAX = 64, 1 << 16

#: The number of digits that the server appends to the name of a sequential node.
_SEQUENCE_DIGITS: Final = 10


class Freshness:
    """Decides whether a read on a follower must wait for an unapplied write to the same znode.

    Args:
        node: The server's Raft node.
    """

    def __init__(self, node: ZookeeperNode) -> None:
        self._node = node
        self._overdue = 0  # the index of an entry for which a read has waited in vain

    @property
    def last_index(self) -> int:
        """The index of the last log entry that this server has received."""
        return self._node.raft.last_index

    def pending_write(self, request: bytes, offset: int) -> int:
        """Return the index of the last unapplied log entry that may change the requested znode.

        The read request should wait until that entry is applied. The result is 0 if the read need
        not wait. This method does not decode the entries, but searches their payloads for the bytes
        of the znode's path. A write to a child znode therefore also matches. A false match only
        delays the read. The search begins at the newest entry, and covers at most `ENTRIES_MAX`
        entries and `SIZE_MAX` bytes.

        Args:
            request: An encoded request that reads one znode.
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
        """Wait up to `DELAY_MAX` seconds for the local replica to apply the log entry `index`.

        If the wait times out, later reads do not wait at all until the replica has applied that
        entry. A lost leader or a stalled disk therefore does not delay every read.

        Args:
            index: The log index to wait for, obtained from `pending_write` or `last_index`.
            session_timeout: The reader's session timeout in milliseconds. The wait is at most a
                quarter of that time, because the client's later pings are not processed until the
                read has finished.
        """
        node = self._node
        try:
            async with timeouts.timeout(min(DELAY_MAX, session_timeout / 4000)):
                await node.until(lambda: node.copy.index >= index)
        except TimeoutError:
            self._overdue = max(self._overdue, index)
