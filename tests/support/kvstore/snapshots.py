"""Taking and restoring snapshots of a store."""

from __future__ import annotations

from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store


def snapshot(store: Store) -> bytes:
    return b"".join(SnapshotWriter(store.view()))


def restored(data: bytes) -> Store:
    reader = SnapshotReader(Store.importer)
    reader.feed(data)
    return reader.finish()
