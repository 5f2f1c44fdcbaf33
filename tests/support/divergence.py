"""Corrupting a running replica."""

from __future__ import annotations

import time


def corrupt(store, key):
    """Damage a value in memory, once the server has it."""
    records = store.replica.store._state.tree.records
    wait(lambda: key in records)
    records[key] = (key, b"corrupt", *records[key][2:])


def wait(condition):
    deadline = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)
