"""A storage that keeps the log in memory."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

from attrs import evolve

from raft.entries import Entries
from raft.outputs import Persist
from raft.stored import NOTHING_STORED, HardState, Snapshot, Stored
from raft.wal.guard import WriteGuard


class _Contents(NamedTuple):
    """A write replaces this value in one step, so that `KeyboardInterrupt` cannot tear it."""

    guard: WriteGuard
    hard_state: HardState
    snapshot: Snapshot | None
    batches: list[Entries]  # the entries after the snapshot
    length: int  # Any later batches belong to an interrupted write.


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
        self._contents = _Contents(WriteGuard(NOTHING_STORED), HardState(), None, [], 0)
        self._discovery: bytes | None = None

    def load(self) -> Stored:
        """Return the stored state, including every write."""
        _, hard_state, snapshot, batches, length = self._contents
        entries = Entries.of(chain.from_iterable(batches[:length]))
        return Stored(hard_state=evolve(hard_state), snapshot=snapshot, entries=entries)

    def write(self, persists: Iterable[Persist]) -> None:
        """Store the `Persist`s in order.

        Raises:
            ValueError: The log would have a gap.
            WriteRefused: See `raft.wal.WriteGuard.admit`. Nothing is stored.
        """
        persists = tuple(persists)
        guard, hard_state, snapshot, batches, length = self._contents
        guard = guard.copy()
        guard.admit(persists)
        del batches[length:]
        for persist in persists:
            hard_state = persist.hard_state
            if persist.truncate_from:
                batches = _before(batches, persist.truncate_from)
            if persist.snapshot is not None:
                snapshot = persist.snapshot
                batches = _after(batches, snapshot)
            if persist.entries:
                batches = _before(batches, persist.entries.first_index)
                batches.append(persist.entries)
        self._contents = _Contents(guard, hard_state, snapshot, batches, len(batches))

    def load_discovery(self) -> bytes | None:
        """Return the state of `raft.discovery`, or None."""
        return self._discovery

    def save_discovery(self, data: bytes) -> None:
        """Store the state of `raft.discovery`."""
        self._discovery = data


def _before(batches: list[Entries], index: int) -> list[Entries]:
    if not batches or batches[-1].last_index < index:
        return batches
    kept = [each for each in batches if each.first_index < index]
    if kept:
        kept[-1] = kept[-1].between(kept[-1].first_index, index - 1)
    return kept


def _after(batches: list[Entries], snapshot: Snapshot) -> list[Entries]:
    index = snapshot.index
    kept = [each for each in batches if each.last_index >= index]
    if kept and kept[0].first_index <= index:
        first = kept.pop(0)
        if first.term_at(index) != snapshot.term:
            return []  # The later entries conflict with the leader's snapshot.
        if first.last_index > index:
            kept.insert(0, first.between(index + 1, first.last_index))
    return kept
