"""When a server's state is encoded for a snapshot, piece by piece between the entries.

Source: Raft dissertation 5.1 (memory-based snapshots).
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import Final

from raft import Raft
from shoal.node.state.replica import Replica

#: The fewest entries between two snapshots, by default.
COMPACT_EVERY: Final = 10_000

#: A snapshot takes at most one part of the time in so many, so that writes don't wait for it.
SNAPSHOT_SHARE: Final = 5

#: Seconds from a piece of a snapshot until we ask for the time, to learn how long it took.
PIECE_TIME_MIN: Final = 0.001


class Snapshots:
    """The snapshots of one server.

    Args:
        raft: Its Raft, which keeps the last one.
        replica: Its state.
        compact_every: The fewest entries between two.
    """

    def __init__(self, raft: Raft, replica: Replica, compact_every: int) -> None:
        self._raft = raft
        self._replica = replica
        self._compact_every = compact_every
        self._writing: _Writing | None = None
        # The bytes of the entries that were applied since the last one was begun.
        self._size_since = 0

    @property
    def due(self) -> float | None:
        """When to call `go_on`, or None."""
        return None if self._writing is None else self._writing.due

    def applied(self, size: int) -> None:
        """Note the bytes of applied entries."""
        self._size_since += size

    def installed(self) -> None:
        """Note that a leader's snapshot has replaced the state."""
        self._writing, self._size_since = None, 0

    def go_on(self, now: float, *, has_applied: bool) -> None:
        """Begin one if it is worth it, or encode the next piece if it is time.

        Args:
            now: The present time.
            has_applied: Whether entries were applied since the last call.
        """
        if self._writing is not None:
            self._encode(self._writing, now)
        elif has_applied and self._is_worth_it():
            self._writing = _Writing(self._replica.index, self._replica.snapshot_pieces(), now)
            self._size_since = 0

    def _is_worth_it(self) -> bool:
        """Return whether the entries since the last snapshot are worth another.

        They are if they are as many as the keys, or have as many bytes as that snapshot.
        """
        if self._replica.has_grown:
            return True
        snapshot = self._raft.snapshot
        count = self._replica.index - (0 if snapshot is None else snapshot.index)
        return count >= self._compact_every and (
            snapshot is None
            or count >= self._replica.store.stats.keys
            or self._size_since >= len(snapshot.data)
        )

    def _encode(self, writing: _Writing, now: float) -> None:
        """Encode one more piece if it is time; pass the snapshot to Raft once it is complete."""
        if not writing.is_due(now):
            return
        piece = next(writing.source, None)
        if piece is not None:
            writing.data.write(piece)
            return
        self._writing = None
        self._raft.compact(writing.index, writing.data.getvalue(), now)


class _Writing:
    """A snapshot that is encoded while the store changes.

    Attributes:
        due: When to call `is_due` again.
    """

    __slots__ = ("_begun", "data", "due", "index", "source")

    def __init__(self, index: int, source: Iterator[bytes], now: float) -> None:
        self.index = index
        self.source = source
        self.data = BytesIO()  # unlike a list of pieces, it returns the whole without a copy
        # When the last piece was begun, or the snapshot; None once we know how long it took.
        self._begun: float | None = now
        self.due = now + PIECE_TIME_MIN

    def is_due(self, now: float) -> bool:
        """Return whether to encode a piece at `now`.

        We have no clock: the first call after a piece tells how long that took at most.
        """
        if self._begun is not None:
            self.due = now + (SNAPSHOT_SHARE - 1) * (now - self._begun)
            self._begun = None
        if now < self.due:
            return False
        self._begun, self.due = now, now + PIECE_TIME_MIN
        return True
