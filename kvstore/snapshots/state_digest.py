"""The digest of a whole state, which `kvstore.state.digest` defines."""

from __future__ import annotations

from kvstore.snapshots.export import View
from kvstore.state.digest import EntriesDigest, header_hash, rows_hash, total
from kvstore.state.state import State
from kvstore.state.tables_digest import TablesDigest


class StateDigest:
    """Computes one state's digest, and caches the sums of its large sections."""

    def __init__(self) -> None:
        self.entries = EntriesDigest()
        self._tables = TablesDigest()

    def value(self, state: State) -> int:
        large = self.entries.value(state.tree), self._tables.value(state)
        with View(state) as view:
            rest = (rows_hash(*batch) for batch in view.small_batches(omit=TablesDigest.SECTIONS))
            return total(*large, *rest, header_hash(view.header))
