"""A storage that keeps the log in memory."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import chain

from attrs import evolve

from raft.entries import Entries
from raft.outputs import Persist
from raft.stored import NOTHING_STORED, HardState, Snapshot, Stored
from raft.wal.guard import WriteGuard


class MemoryStorage:
    """A server's storage in memory, for examples and tests. It also serves `raft.discovery`.

    A server restarts from the same object. **If the process exits, the server must not return under
    the same ID**, because it has forgotten its votes and its log. In production, use a
    `shoal.disk.LogDirectory`.

    >>> from raft import Entries, HardState, Persist
    >>> storage = MemoryStorage()
    >>> storage.write([Persist(1, HardState(1, "n1"), Entries(1, ((1, 1),), (b"set x 1",)))])
    >>> storage.load().entries
    <Entries 1/1>
    """

    def __init__(self) -> None:
        self._guard = WriteGuard(NOTHING_STORED)
        self._hard_state = HardState()
        self._snapshot: Snapshot | None = None
        self._batches: deque[Entries] = deque()  # the entries after the snapshot
        self._discovery: bytes | None = None

    def load(self) -> Stored:
        """Return the stored state, including every write."""
        entries = Entries.of(chain.from_iterable(self._batches))
        return Stored(hard_state=evolve(self._hard_state), snapshot=self._snapshot, entries=entries)

    def write(self, persists: Iterable[Persist]) -> None:
        """Store the `Persist`s in order.

        Raises:
            ValueError: The log would have a gap.
            WriteRefused: See `raft.wal.WriteGuard.admit`. Nothing is stored.
        """
        persists = tuple(persists)
        self._guard.admit(persists)
        for persist in persists:
            self._hard_state = persist.hard_state
            if persist.truncate_from:
                self._truncate(persist.truncate_from)
            if persist.snapshot is not None:
                self._compact(persist.snapshot)
            if persist.entries:
                self._truncate(persist.entries.first_index)
                self._batches.append(persist.entries)

    def load_discovery(self) -> bytes | None:
        """Return the state of `raft.discovery`, or None."""
        return self._discovery

    def save_discovery(self, data: bytes) -> None:
        """Store the state of `raft.discovery`."""
        self._discovery = data

    def _truncate(self, index: int) -> None:
        batches = self._batches
        while batches and batches[-1].last_index >= index:
            if (last := batches.pop()).first_index < index:
                batches.append(last.between(last.first_index, index - 1))

    def _compact(self, snapshot: Snapshot) -> None:
        batches, index = self._batches, snapshot.index
        while batches and batches[0].first_index <= index:
            if (first := batches.popleft()).last_index < index:
                continue
            if first.term_at(index) != snapshot.term:
                batches.clear()  # The later entries conflict with the leader's snapshot.
            elif first.last_index > index:
                batches.appendleft(first.between(index + 1, first.last_index))
        self._snapshot = snapshot
