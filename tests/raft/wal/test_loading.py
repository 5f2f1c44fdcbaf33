"""`load` returns the current state, or raises."""

from random import Random

import pytest

from raft import Entries, Entry, HardState, Persist
from raft.testing import DiskStopped, SimulatedDisk
from raft.wal import StreamingStorage, WalFailed, WalStorage


@pytest.mark.parametrize("streaming", [False, True])
def test_load_includes_completed_writes_and_raises_after_a_failed_one(streaming):
    disk = SimulatedDisk(Random(1))
    log = WalStorage(disk, log_id=bytes(16))
    storage = StreamingStorage(log, disk) if streaming else log
    persist = Persist(1, HardState(1, "a"), Entries.of([Entry(1, 1, b"x")]))

    storage.write([persist])
    stored = storage.load()

    assert (stored.hard_state, stored.entries) == (persist.hard_state, persist.entries)
    assert stored.streaming == streaming
    disk.stop_at = disk.operations
    with pytest.raises(DiskStopped):
        storage.write([persist])
    with pytest.raises(WalFailed):
        storage.load()
