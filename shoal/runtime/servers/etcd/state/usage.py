"""Computes the database size for the storage quota, from keys, uncompacted history and leases."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final

from kvstore.change import CHANGED_KEY, NEW, OLD, Change
from kvstore.dialects.etcd import Etcd
from kvstore.entry import KEY, VALUE, Record
from kvstore.steps import Steps, complete, slices
from kvstore.store import Store

#: `EMPTY` is the size of an empty database, and `OVERHEAD` is the size that is added for each key
#: version or lease. Both are in bytes.
EMPTY, OVERHEAD = 4096, 64


def _size(record: Record | None) -> int:
    return 0 if record is None else len(record[KEY]) + len(record[VALUE]) + OVERHEAD


def _add(totals: array[int], changes: list[Change]) -> int:
    """Append the superseded bytes after each change; return the growth of the live data."""
    growth = 0
    for change in changes:
        old, new = _size(change[OLD]), _size(change[NEW])
        growth += new - old
        totals.append(totals[-1] + old + (0 if new else len(change[CHANGED_KEY]) + OVERHEAD))
    return growth


class Usage:
    """Tracks the size of a store in bytes, by processing each new change in the store's history.

    Args:
        etcd: The `Etcd` object whose store is measured. `etcd.store` may be replaced at any time.
    """

    def __init__(self, etcd: Etcd) -> None:
        self._etcd: Final = etcd
        self._store: Store | None = None
        self._live = 0
        # For each sequence number from `_first` on: the bytes that earlier changes superseded.
        self._first = 0
        self._superseded = array("q")
        # The store, applied index and history floor at which `_size` was computed.
        self._version: tuple[Store, int, int] | None = None
        self._size = 0

    @property
    def size(self) -> int:
        """The current database size in bytes, as counted for the storage quota."""
        store = self._etcd.store
        version = store, store.applied_index, store.floor
        if version != self._version:
            self._version, self._size = version, self._compute()
        return self._size

    def _compute(self) -> int:
        self.update()
        state = self._etcd.store._settled_state  # noqa: SLF001
        kept = state.tree.history.first_after(self._etcd.compacted_revision) - self._first
        history = self._superseded[-1] - self._superseded[max(kept, 0)]
        return EMPTY + self._live + history + OVERHEAD * len(state.sessions.table)

    def updating(self) -> Iterator[None]:
        """Do most of the work of `update` in short steps."""
        state = self._etcd.store._settled_state  # noqa: SLF001
        while state.tree.history.sequence - self._first - len(self._superseded) > state.slice_size:
            self.update(state.slice_size)
            yield

    def recounting(self, store: Store) -> Steps[None]:
        """Measure `store`, which must not change meanwhile, and then track it."""
        tree, size = store._settled_state.tree, 8 * store._settled_state.slice_size  # noqa: SLF001
        first, totals, live = tree.history.floor_sequence, array("q", [0]), 0
        for changes in slices(tree.history.since(first), size):
            _add(totals, changes)
            if len(changes) == size:
                yield
        for records in slices(tree.records.values(), size):
            live += sum(map(_size, records))
            if len(records) == size:
                yield
        self._store, self._first, self._superseded, self._live = store, first, totals, live

    def update(self, limit: int | None = None) -> None:
        """Update the byte counts with the store's changes since the previous call, up to `limit`.

        Call this method before a compaction. Otherwise the compaction may discard uncounted
        changes, and the next call must then recount all keys.
        """
        store = self._etcd.store
        history = store._settled_state.tree.history  # noqa: SLF001
        if store is not self._store or self._first + len(self._superseded) <= history.freed:
            complete(self.recounting(store))
        totals = self._superseded
        counted = self._first + len(totals) - 1
        end = counted + limit if limit else history.sequence
        self._live += _add(totals, history.between(counted, end))
        if 2 * (compacted := history.floor_sequence - self._first) > len(totals):
            del totals[:compacted]
            self._first += compacted
