"""Decides when the store takes a snapshot, and encodes the snapshot incrementally.

Source: Raft dissertation 5.1 (memory-based snapshots).
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import Final

from raft.statemachine import ReplicatedStateMachine, TakeSnapshot
from shoal.runtime.node.state.pacing import Pace
from shoal.runtime.node.state.replica import CannotSnapshot, Replica

#: Default minimum number of entries between two snapshots.
COMPACT_EVERY: Final = 10_000

#: A snapshot is due, whatever the number of entries, when the entries since the last one have this
#: size and half the size of that snapshot.
COMPACT_BYTES: Final = 16 << 20

#: While a snapshot is encoded, it gains at least this many bytes for each byte that the log gains
#: beyond `_FREE_GROWTH`. Otherwise large writes would outrun it.
_CATCH_UP: Final = 4
_FREE_GROWTH: Final = 1 << 20


class Snapshots:
    """Takes one server's snapshots when `ReplicatedStateMachine` emits `TakeSnapshot`.

    Args:
        replica: The server's state.
        compact_every: Minimum number of log entries between two snapshots. A snapshot is taken
            earlier if the replica requests one because its state has grown (`Replica.has_grown`);
            see `is_due`.

    Attributes:
        is_writing: Whether a snapshot is in progress.
    """

    def __init__(self, replica: Replica, compact_every: int) -> None:
        self._replica = replica
        self._compact_every = compact_every
        self._writing: _Writing | None = None
        self._retry_at = 0  # the log index from which a failed snapshot is attempted again
        self._peak = 0  # the store's largest size since the last snapshot began
        self.is_writing = False

    @property
    def due(self) -> float | None:
        """The time at which `resume` should encode the next chunk of the snapshot, or None.

        The value is None if no chunk is scheduled.
        """
        return None if self._writing is None else self._writing.due

    def is_due(self, entries: int, size: int, snapshot_size: int) -> bool:
        """Return whether the log has grown enough since the last snapshot to take a new snapshot.

        A snapshot is due if the replica's `has_grown` is true, after `COMPACT_BYTES` of entries,
        or if the store has shrunk by as much. A snapshot is also due if both of these conditions
        hold:

        - The number of new entries (`entries`) is at least `compact_every`.
        - The total size of the new entries (`size`) is at least the size of the last snapshot, or
          `entries` is at least the replica's `snapshot_cost` (roughly the number of keys).

        After a snapshot fails with `CannotSnapshot`, no snapshot is due for the next
        `compact_every` entries.
        """
        if self._replica.index < self._retry_at:
            return False
        limit = max(COMPACT_BYTES, snapshot_size // 2)
        if size >= limit or (snapshot_size > COMPACT_BYTES and self._shrinkage() >= limit):
            return True
        return self._replica.has_grown or (
            entries >= self._compact_every
            and (size >= snapshot_size or entries >= self._replica.snapshot_cost)
        )

    def _shrinkage(self) -> int:
        store = self._replica.store
        if store.quota() is None:  # The size is not tracked.
            return 0
        size = store.usage()[1] + store.history_size
        self._peak = max(self._peak, size)
        return self._peak - size

    def log_grew(self, size: int) -> None:
        """Record that `size` bytes of entries were applied during the snapshot."""
        assert self._writing is not None
        self._writing.growth += size

    def begin(self, task: TakeSnapshot) -> None:
        """Start a snapshot of the replica's current state.

        Later calls of `resume` encode the snapshot in chunks.
        """
        self._writing = _Writing(task, self._replica.snapshot_pieces())
        self.is_writing, self._peak = True, 0
        self._shrinkage()

    def cancel(self, machine: ReplicatedStateMachine) -> None:
        """Abort any snapshot in progress, and notify `machine` that the snapshot failed."""
        if self._writing is not None:
            machine.finished(self._writing.task, None, machine.now)
            self._writing, self.is_writing = None, False

    def resume(self, machine: ReplicatedStateMachine) -> None:
        """Encode the next chunk of the snapshot that is being taken.

        There is a pause between two chunks, and a call during that pause does nothing. After
        the last chunk, pass the complete snapshot to `machine`.
        """
        writing = self._writing
        if writing is None or not (writing.is_due(machine.now) or writing.is_behind):
            return
        try:
            while (piece := next(writing.source, None)) is not None:
                writing.data.write(piece)
                if not (piece and writing.is_behind):
                    return
        except CannotSnapshot:
            self._retry_at = self._replica.index + self._compact_every
            self.cancel(machine)
            return
        self._writing, self.is_writing = None, False
        machine.finished(writing.task, writing.data.getvalue(), machine.now)


class _Writing(Pace):
    """A snapshot that is being encoded in chunks while the store continues to change."""

    __slots__ = ("data", "growth", "source", "task")

    def __init__(self, task: TakeSnapshot, source: Iterator[bytes]) -> None:
        super().__init__()
        self.task = task
        self.source = source
        self.data = BytesIO()  # unlike a list of chunks, this returns the data without copying
        self.growth = 0

    @property
    def is_behind(self) -> bool:
        return self.data.tell() < _CATCH_UP * (self.growth - _FREE_GROWTH)
