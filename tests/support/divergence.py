"""Corrupting a running replica."""

from __future__ import annotations

from tests.support.waiting import wait_until


def corrupt(store, key):
    """Damage a value in memory, once the server has it."""
    records = store.replica.store._state.tree.records
    wait_until(lambda: key in records)
    records[key] = (key, b"corrupt", *records[key][2:])
