"""Sending a snapshot in pipelined chunks, and resending the chunks that the receiver lacks.

This module tracks the progress of one snapshot transfer to one follower.

Source: Raft paper section 7 and figure 13 (chunks with offsets).
"""

from __future__ import annotations

from math import inf
from zlib import crc32

from raft.config import Config
from raft.messages import InstallSnapshot
from raft.server.message_size import chunk_size
from raft.stored import Snapshot


class SnapshotSending:
    """The transfer of one snapshot to one follower.

    Attributes:
        snapshot: The snapshot that is being sent.
        file: The file with the snapshot's data; None if the data is in memory, or if the follower
            is a witness and so receives no data.
        index: Last index that the snapshot covers.
        size: Number of bytes to send: the snapshot's size, or 0 for a witness.
        acked: Number of bytes that the follower has acknowledged.
        sent: Offset of the next byte to send. Invariant: acked <= sent <= size.
    """

    def __init__(self, snapshot: Snapshot, config: Config, now: float, *, is_witness: bool) -> None:
        self.snapshot = snapshot
        self._config = config
        # A witness needs the index and the configuration of a snapshot, not its data.
        self.file = file = None if is_witness else snapshot.file
        self._data = b"" if is_witness or file is not None else snapshot.data
        self._checksum = crc32(self._data) if file is None else file.checksum
        self._chunk_size = 0
        self._begun = False
        self._active_at = now
        self._rewound_at = -inf
        # The receiver's offset, if the receiver lacks the next chunk and the chunk was not yet
        # resent.
        self._stuck_at: int | None = None
        self.index = snapshot.index
        self.size = len(self._data) if file is None else file.size
        self.acked = 0
        self.sent = 0

    def next_chunk(self, to: str, source: str, term: int) -> InstallSnapshot | None:
        """Return the `InstallSnapshot` message with the next chunk.

        The result is None if all chunks have been sent, or if the maximum number of unacknowledged
        chunks is in flight.

        Only one chunk is in flight until the receiver has acknowledged some data. The receiver may
        already have the beginning of the snapshot, from this leader or an earlier leader. The
        acknowledgement then gives the offset at which to continue.

        If the snapshot is in a file, the message's `chunk` is empty, and the driver must read the
        data.
        """
        config, snapshot = self._config, self.snapshot
        chunks = config.snapshot_chunks_max if self.acked else 1
        if not self._chunk_size:
            self._chunk_size = chunk_size(config, snapshot.configuration, to, source)
        if self._begun and (
            self.sent >= self.size or self.sent - self.acked >= chunks * self._chunk_size
        ):
            return None
        offset = self.sent
        chunk = bytes(self._data[offset : offset + self._chunk_size])
        self._begun = True
        self.sent = min(offset + self._chunk_size, self.size)
        return InstallSnapshot(
            to,
            source,
            term,
            snapshot.index,
            snapshot.term,
            snapshot.configuration,
            snapshot.configuration_index,
            self.size,
            self._checksum,
            offset,
            chunk,
        )

    def acknowledged(self, offset: int, now: float) -> bool:
        """Record that the receiver has `offset` bytes; return whether to try sending a chunk.

        `acked` is the previously acknowledged offset. A lower `offset` suggests that the receiver
        lost data in a crash, and an equal `offset` suggests that the next chunk was lost. However,
        responses that arrive out of order have the same symptoms. Each resent chunk causes another
        response, which could trigger another resend. To avoid such a loop, this method triggers a
        resend at most once per heartbeat interval.
        """
        if not 0 <= offset <= self.size:
            return False
        self._active_at = now
        if offset > self.acked:
            self.acked = offset
            self.sent = max(self.sent, offset)
            self._stuck_at = None
            return True
        if now - self._rewound_at < self._config.heartbeat_interval:
            self._stuck_at = offset
            return False
        self._rewound_at = now
        self._rewind(offset)
        return True

    def retry(self, now: float) -> bool:
        """Prepare to resend chunks that appear to be lost.

        A chunk appears to be lost if the receiver reported it as missing, or if the receiver has
        not responded to any chunk for an election timeout.

        The leader calls this method for each heartbeat response from the receiver. Return True if
        the leader should now try to send a chunk.
        """
        if self._stuck_at is not None:
            return self.acknowledged(self._stuck_at, now)
        if now - self._active_at < self._config.election_timeout:
            return False
        self._active_at = now
        self._rewind(self.acked)
        return True

    def _rewind(self, offset: int) -> None:
        """Resume the transfer at byte `offset`, treating all later bytes as unsent."""
        self.acked = self.sent = offset
        self._begun = False
        self._stuck_at = None
