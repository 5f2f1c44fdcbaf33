"""Small write-ahead logs to damage."""

from __future__ import annotations

from raft import Configuration, Entries, HardState, Persist, Snapshot
from raft.entries import NO_ENTRIES
from raft.wal import (
    WalStorage,
)

LOG = bytes(16)
THREE = Configuration(("n1", "n2", "n3"))


def open_log(disk, trailing=2):
    return WalStorage(disk, log_id=LOG, trailing=trailing)


def entry(index):
    return Persist(index, HardState(1, "n1", index - 1), Entries(index, ((index, 1),), (b"x" * 9,)))


def snapshot(index, configuration=THREE):
    data = Snapshot(index, 1, configuration, 1, b"the state at %d" % index)
    return Persist(index, HardState(1, "n1", index), NO_ENTRIES, data)


def contents(disk):
    return {name: disk.read(name) for name in disk.names()}


def replace(disk, name, data):
    disk.delete(name)
    if data is not None:
        disk.append(name, data)


def last_index(stored):
    covered = stored.snapshot.index if stored.snapshot else 0
    return stored.entries.last_index if stored.entries else covered
