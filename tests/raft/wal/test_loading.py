"""`load` returns the current state, or raises."""

from operator import attrgetter, methodcaller
from random import Random

import pytest

from raft import Entries, Entry, HardState, Persist
from raft.groups import PersistGroups
from raft.testing import DiskStopped, SimulatedDisk
from raft.wal import GroupStorage, StreamingStorage, WalFailed, WalStorage


@pytest.mark.parametrize("load", [methodcaller("load"), attrgetter("stored")])
@pytest.mark.parametrize("streaming", [False, True])
def test_load_includes_completed_writes_and_raises_after_a_failed_one(streaming, load):
    disk = SimulatedDisk(Random(1))
    log = WalStorage(disk, log_id=bytes(16))
    storage = StreamingStorage(log, disk) if streaming else log
    persist = Persist(1, HardState(1, "a"), Entries.of([Entry(1, 1, b"x")]))

    storage.write([persist])
    stored = load(storage)

    assert (stored.hard_state, stored.entries) == (persist.hard_state, persist.entries)
    assert stored.streaming == streaming
    disk.stop_at = disk.operations
    with pytest.raises(DiskStopped):
        storage.write([persist])
    with pytest.raises(WalFailed):
        load(storage)


def test_load_includes_the_writes_of_a_later_storage():
    disk = SimulatedDisk(Random(1))
    first = WalStorage(disk, log_id=bytes(16))

    WalStorage(disk, log_id=bytes(16)).write([Persist(1, HardState(7), Entries.of([]))])

    assert first.load().hard_state.term == 7


def test_a_group_storage_returns_no_state_after_a_failed_write():
    disk = SimulatedDisk(Random(1))
    storage = GroupStorage(WalStorage(disk, log_id=bytes(16)))
    disk.stop_at = disk.operations
    with pytest.raises(DiskStopped):
        storage.write([PersistGroups(1, (("g", Persist(1, HardState(7), Entries.of([]))),))])

    with pytest.raises(WalFailed):
        storage.stored("g")


def test_a_streaming_storage_keeps_the_state_of_discovery_in_its_log():
    disk = SimulatedDisk(Random(1))
    storage = StreamingStorage(WalStorage(disk, log_id=bytes(16)), disk)
    assert storage.load_discovery() is None
    storage.save_discovery(b"promise")
    disk.crash()
    assert WalStorage(disk, log_id=bytes(16)).load_discovery() == b"promise"
