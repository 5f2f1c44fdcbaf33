"""Applies log entries in steps that are short enough for an event loop."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from typing import Final

from kvstore.steps import Steps
from kvstore.store import Store
from kvstore.watches.watches import Watches
from raft import Entries
from raft.statemachine.replicated.state import CannotApply
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.responses import Done

#: A step ends once it has applied this many entries or commands, or has changed this many keys.
ENTRIES_MAX, CHANGES_MAX = 2048, 4096

#: The slices of a large deletion in one step; see `Store.resume`.
_SLICES: Final = 4

#: The records of a replaced store that one step frees.
_RELEASED: Final = 32_768


class _Step:
    """The limits of a step that begins with the entry at `index`."""

    def __init__(self, store: Store, index: int) -> None:
        self._state = state = store._settled_state  # noqa: SLF001
        self._index_max = index + ENTRIES_MAX
        self._applied_max = state.applied + ENTRIES_MAX  # an entry may hold many commands
        self._sequence_max = state.tree.history.sequence + CHANGES_MAX

    def is_over(self, index: int) -> bool:
        return (
            index >= self._index_max
            or self._state.applied >= self._applied_max
            or self._state.tree.history.sequence >= self._sequence_max
        )


class StepwiseApplier:
    """Applies entries to a replica and its watches."""

    def __init__(self, replica: Replica, watches: Watches) -> None:
        self._replica = replica
        self._watches = watches

    def apply(self, entries: Entries) -> Steps[object]:
        """Yield between steps, and return what `Replica.apply_entries` would."""
        replica = self._replica
        results: list[object] = []
        if replica.halted is not None:
            return replica.results(results)
        store, included, apply = replica.store, replica.index, replica.apply
        store.sliced = True
        step = _Step(store, entries.first_index) if len(entries.payloads) > 1 else None
        for index, entry in entries.commands():
            if step is not None and step.is_over(index):
                yield
                step = _Step(store, index)
            try:
                results.append(apply(index, entry) if index > included else None)
            except CannotApply as error:
                replica.halt(index, error)
                break
            if store.busy or replica.remaining is not None:
                response = yield from self._completing()
                if response is not None and results[-1] is not None:
                    results[-1] = Done(response)
            if replica.store is not store:  # the entry restored a snapshot
                garbage = contents(store)
                store = replica.store
                store.sliced, step = True, _Step(store, index)
                self._watches.reset(store)
                yield from releasing(garbage)
        return replica.results(results)

    def _completing(self) -> Steps[bytes | None]:
        """Do the work that the last entry has left; return the result of `Replica.remaining`."""
        replica, response = self._replica, None
        replica.read_gate.is_open = False
        store = replica.store
        try:
            while replica.remaining is not None:
                yield
                for _ in range(_SLICES):
                    next(replica.remaining)
        except StopIteration as end:
            replica.remaining, response = None, end.value
        while True:
            while store.busy:
                yield
                for _ in range(_SLICES):
                    store.resume()
            if len(self._watches):
                yield from islice(self._watches.distributing(), 0, None, 2 * _SLICES)
            yield from islice(replica.follow_deletion(), 0, None, 2 * _SLICES)
            if not store.busy:
                replica.read_gate.is_open = True
                return response


def contents(store: Store) -> list[object]:
    """Return references that keep most of a store's memory, so that `releasing` can free it."""
    tree = store._settled_state.tree  # noqa: SLF001
    return [*tree.history.changes, *tree.records.values()]


def releasing(garbage: list[object]) -> Iterator[None]:
    while len(garbage) > _RELEASED:
        yield
        del garbage[-_RELEASED:]
