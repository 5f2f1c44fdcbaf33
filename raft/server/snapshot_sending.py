"""Sending a snapshot in pipelined chunks, and resending the chunks that the receiver lacks.

The receiver acknowledges a prefix, and keeps the chunks that arrive after a gap. Only the oldest
unacknowledged chunk is therefore resent, with its original boundaries.

Source: Raft paper section 7 and figure 13 (chunks with offsets); RFC 8985 for detecting a loss by
time instead of by counting duplicate acknowledgements.
"""

from __future__ import annotations

from typing import Final
from zlib import crc32

from raft.config import Config
from raft.messages import InstallSnapshot
from raft.server.message_size import chunk_size
from raft.server.window import Window
from raft.stored import Snapshot

#: The longest pause between two retries, in election timeouts.
BACKOFF_MAX: Final = 4


class SnapshotSending:
    """The transfer of one snapshot to one follower.

    Attributes:
        file: The file with the snapshot's data; None if the data is in memory, or if the follower
            is a witness and so receives no data.
        index: Last index that the snapshot covers.
        size: Number of bytes to send: the snapshot's size, or 0 for a witness.
        acked: Number of bytes that the follower has acknowledged.
        sent: Offset of the first byte that was not sent. Invariant: acked <= sent <= size.
        end: The offset at which the result of `next_chunk` ends.
    """

    def __init__(
        self, snapshot: Snapshot, config: Config, window: Window, *, is_witness: bool
    ) -> None:
        self.snapshot = snapshot
        self._config = config
        self._window = window
        # A witness needs the index and the configuration of a snapshot, not its data.
        self.file = file = None if is_witness else snapshot.file
        self._data = b"" if is_witness or file is not None else snapshot.data
        self._checksum = crc32(self._data) if file is None else file.checksum
        self._chunk_size = 0
        # The end of each unacknowledged chunk, and when it was last sent.
        self._inflight: list[tuple[int, float]] = []
        self._round_trip = 0.0  # a slowly decaying maximum
        self._backoff = 0.0  # the timeout of a chunk that was resent; 0 before that
        self._is_resend_due = False
        # The receiver's offset, if its last response suggests that the next chunk is lost.
        self._stuck_at: int | None = None
        self._recovered_at = 0  # `sent` when a loss was detected
        self.index = snapshot.index
        self.size = len(self._data) if file is None else file.size
        self.acked = self.sent = self.end = 0

    def next_chunk(self, to: str, source: str, term: int, now: float) -> InstallSnapshot | None:
        """Return the next chunk, or None if all chunks are sent or the window is full.

        Only one chunk is in flight until the receiver has acknowledged some data. The receiver may
        already have the beginning of the snapshot, from this leader or an earlier leader. The
        acknowledgement then gives the offset at which to continue.

        If the snapshot is in a file, the message's `chunk` is empty, and the driver must read the
        data.
        """
        config, snapshot, inflight = self._config, self.snapshot, self._inflight
        if not self._chunk_size:
            self._chunk_size = chunk_size(config, snapshot.configuration, to, source)
        if self._is_resend_due:
            self._is_resend_due = False
            offset, self.end = self.acked, inflight[0][0]
            inflight[0] = self.end, now
        elif not inflight or self._has_room():
            offset = self.sent
            size = min(self._chunk_size, self._window.piece(config.snapshot_chunks_max))
            self.end = self.sent = min(offset + size, self.size)
            inflight.append((self.end, now))
            self._window.sent(self.end, self.sent - self.acked, now)
        else:
            return None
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
            bytes(self._data[offset : self.end]),
        )

    def _has_room(self) -> bool:
        return (
            0 < self.acked <= self.sent < self.size
            and len(self._inflight) < self._config.snapshot_chunks_max
            and self.sent - self.acked < self._window.size
        )

    def acknowledged(self, offset: int, now: float) -> bool:
        """Record that the receiver has `offset` bytes; return whether to try sending a chunk.

        An `offset` below `acked` suggests that the receiver lost data in a crash, and an equal one
        that the next chunk was lost. Reordered responses have the same symptoms, so `retry` waits
        for longer than a round trip.
        """
        if not 0 <= offset <= self.size:
            return False
        if offset <= self.acked:
            self._stuck_at = offset
            return self.retry(now)
        inflight = self._inflight
        if inflight:
            # The response to a resent chunk may be to the first copy, and the estimate too short.
            may_be_late = self._backoff and self._round_trip < self._config.election_timeout
            kept = self._round_trip * (1.5 if may_be_late else 0.875)
            self._round_trip = max(now - inflight[0][1], kept)
        # The last chunk is acknowledged by an `AppendEntriesResponse`.
        self._inflight = [each for each in inflight if each[0] > offset or each[0] == self.size]
        self._window.acknowledged(offset, now, self._config.election_timeout)
        self.acked, self.sent = offset, max(self.sent, offset)
        self._backoff, self._is_resend_due = 0.0, False
        self._stuck_at = offset if offset < self._recovered_at else None
        if self._stuck_at is not None:
            self.retry(now)
        return True

    def retry(self, now: float) -> bool:
        """Prepare to resend the oldest chunk if it is overdue; return whether it is.

        The leader also calls this method for each heartbeat response from the receiver.
        """
        if not self._inflight or now - self._inflight[0][1] < self._timeout():
            return False
        if self._is_resend_due:
            return True
        limit = max(BACKOFF_MAX * self._config.election_timeout, 2 * self._round_trip)
        self._backoff = min(2 * (self._backoff or self._silence()), limit)
        self._window.position = 0
        if self.acked >= self._recovered_at:
            self._recovered_at = self.sent
            if self.acked:
                self._window.lost()
        if self._stuck_at is not None and self._stuck_at < self.acked:
            self.acked = self.sent = self._recovered_at = self._stuck_at
            self._inflight.clear()
        else:
            self._is_resend_due = True
        self._stuck_at = None
        return True

    def _timeout(self) -> float:
        if self._backoff:
            return self._backoff
        is_reported = self._stuck_at is not None and self.acked > 0
        return 1.25 * self._round_trip if is_reported else self._silence()

    def _silence(self) -> float:
        """Return how long a chunk may stay without any response."""
        if not self._round_trip:
            return self._config.election_timeout
        return 2 * max(self._round_trip, self._config.heartbeat_interval)
