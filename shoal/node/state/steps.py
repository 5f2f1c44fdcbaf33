"""Applies log entries in steps that are short enough for an event loop."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import islice
from typing import Final

from kvstore.watches.watches import Watches
from raft import Entries
from raft.statemachine.state import CannotApply
from shoal.node.state.replica import Replica

#: A step ends once it has applied this many entries or commands, or has changed this many keys.
ENTRIES_MAX, CHANGES_MAX = 2048, 4096

#: The slices of a large deletion in one step; see `Store.resume`.
_SLICES: Final = 4


class StepwiseApplier:
    """Applies entries to a replica and its watches.

    Attributes:
        is_deleting: Whether a large deletion is incomplete in the store or in the watches. Using
            either meanwhile is correct, but can complete the deletion in one long step.
    """

    def __init__(self, replica: Replica, watches: Watches) -> None:
        self._replica = replica
        self._watches = watches
        self.is_deleting = False

    def apply(self, entries: Entries) -> Generator[None, None, object]:
        """Yield between steps, and return what `Replica.apply_entries` would."""
        replica = self._replica
        results: list[object] = []
        if replica.halted is not None:
            return replica.results(results)
        store, included, apply = replica.store, replica.index, replica.apply
        store.sliced = replica.is_sliced
        history = store.state.tree.history
        index_max, sequence_max = entries.first_index + ENTRIES_MAX, history.sequence + CHANGES_MAX
        applied_max = store.applied_index + ENTRIES_MAX  # an entry may hold many commands
        for index, entry in entries.commands():
            if (
                index >= index_max
                or history.sequence >= sequence_max
                or store.applied_index >= applied_max
            ):
                yield
                index_max, sequence_max = index + ENTRIES_MAX, history.sequence + CHANGES_MAX
                applied_max = store.applied_index + ENTRIES_MAX
            try:
                results.append(apply(index, entry) if index > included else None)
            except CannotApply as error:
                replica.halt(index, error)
                break
            if replica.store is not store:  # the entry restored a snapshot
                store = replica.store
                self._watches.reset(store)
            elif store.busy:
                yield from self._delete()
        return replica.results(results)

    def _delete(self) -> Iterator[None]:
        store, self.is_deleting = self._replica.store, True
        while store.busy:
            yield
            for _ in range(_SLICES):
                store.resume()
        if len(self._watches):
            yield from islice(self._watches.distributing(), 0, None, 4 * _SLICES)
        yield from islice(self._replica.follow_deletion(), 0, None, 4 * _SLICES)
        self.is_deleting = False
