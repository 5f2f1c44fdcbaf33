"""Computes the database size for the storage quota, from keys, uncompacted history and leases."""

from __future__ import annotations

from array import array
from collections.abc import Iterator
from typing import Final

from kvstore.change import CHANGED_KEY, NEW, OLD
from kvstore.dialects.etcd import Etcd
from kvstore.entry import KEY, VALUE, Record
from kvstore.store import Store

#: `EMPTY` is the size of an empty database, and `OVERHEAD` is the size that is added for each key
#: version or lease. Both are in bytes.
EMPTY, OVERHEAD = 4096, 64


def _size(record: Record | None) -> int:
    return 0 if record is None else len(record[KEY]) + len(record[VALUE]) + OVERHEAD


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
        state = self._etcd.store.state
        kept = state.tree.history.first_after(self._etcd.compacted_revision) - self._first
        history = self._superseded[-1] - self._superseded[max(kept, 0)]
        return EMPTY + self._live + history + OVERHEAD * len(state.sessions.table)

    def updating(self) -> Iterator[None]:
        """Do most of the work of `update` in short steps."""
        state = self._etcd.store.state
        while state.tree.history.sequence - self._first - len(self._superseded) > state.slice_size:
            self.update(state.slice_size)
            yield

    def update(self, limit: int | None = None) -> None:
        """Update the byte counts with the store's changes since the previous call, up to `limit`.

        Call this method before a compaction. Otherwise the compaction may discard uncounted
        changes, and the next call must then recount all keys.
        """
        store, totals = self._etcd.store, self._superseded
        history = store.state.tree.history
        counted = self._first + len(totals) - 1
        is_continued = store is self._store and counted >= history.freed
        if not is_continued:
            self._store, self._first = store, history.floor_sequence
            counted, totals = self._first, array("q", [0])
            self._superseded = totals
        end = counted + limit if limit and is_continued else history.sequence
        for change in history.between(counted, end):
            old, new = _size(change[OLD]), _size(change[NEW])
            self._live += new - old
            totals.append(totals[-1] + old + (0 if new else len(change[CHANGED_KEY]) + OVERHEAD))
        if not is_continued:
            self._live = sum(map(_size, store.state.tree.records.values()))
        if 2 * (compacted := history.floor_sequence - self._first) > len(totals):
            del totals[:compacted]
            self._first += compacted
