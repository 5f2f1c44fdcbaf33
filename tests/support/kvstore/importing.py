"""Importing exported state, and comparing the result."""

from __future__ import annotations

from typing import Any

from kvstore.store import Store

Header = dict[str, Any]
Rows = dict[str, list[Any]]


def told(store: Store, since: int | None = None) -> tuple[Header, Rows]:
    """Return everything that a view of a store exports."""
    rows: Rows = {}
    with store.view() as view:
        for section, batch in view.batches(since):
            rows.setdefault(section, []).extend(batch)
        return dict(view.header), rows


def imported(header: Header, rows: Rows) -> Store:
    importer = Store.importer(header)
    for section, batch in rows.items():
        importer.add(section, batch)
    store = importer.finish()
    store.check_invariants()
    return store
