"""`WalStorage`: stored state, snapshots, and rejection of writes after a failure."""

from __future__ import annotations

from random import Random

import pytest

from raft.entries import NO_ENTRIES, Entries
from raft.membership.configuration import Configuration
from raft.outputs import Persist
from raft.stored import HardState, Snapshot
from raft.testing import DiskStopped, SimulatedDisk
from raft.wal import SnapshotMissing, WalFailed, WalStorage

LOG = bytes(16)


def test_a_storage_returns_the_written_state() -> None:
    disk = SimulatedDisk(Random(1))
    entries = Entries(1, ((1, 1),), (b"x", b"y"))

    seq = WalStorage(disk, log_id=LOG).write([Persist(5, HardState(1, "n1"), entries)])
    stored = WalStorage(disk, log_id=LOG).load()

    assert seq == 5
    assert stored.hard_state == HardState(1, "n1")
    assert stored.entries == entries


def test_an_empty_write_is_an_error() -> None:
    with pytest.raises(ValueError, match="nothing to write"):
        WalStorage(SimulatedDisk(Random(1)), log_id=LOG).write([])


def test_only_the_newest_snapshot_is_kept() -> None:
    disk = SimulatedDisk(Random(1))
    driver = WalStorage(disk, log_id=LOG)
    for index in (1, 2, 3):
        snapshot = Snapshot(index, 1, Configuration(("n1",)), 1, b"as of %d" % index)
        driver.write([Persist(index, HardState(1), NO_ENTRIES, snapshot)])

    snapshots = [name for name in disk.names() if name.endswith(".snapshot")]

    assert [disk.read(name) for name in snapshots] == [b"as of 3"]
    assert WalStorage(disk, log_id=LOG).load().snapshot == snapshot


def test_a_snapshot_that_a_crash_tore_is_written_again() -> None:
    disk = SimulatedDisk(Random(1))
    snapshot = Snapshot(1, 1, Configuration(("n1",)), 1, b"data")
    persist = Persist(1, HardState(1), NO_ENTRIES, snapshot)
    driver = WalStorage(disk, log_id=LOG)
    disk.append(f"{3:020}.snapshot", b"da")  # the next life's first record is the third
    assert driver.load().snapshot is None

    WalStorage(disk, log_id=LOG).write([persist])

    assert WalStorage(disk, log_id=LOG).load().snapshot == snapshot


def test_a_damaged_snapshot_is_not_started_from() -> None:
    disk = SimulatedDisk(Random(1))
    snapshot = Snapshot(1, 1, Configuration(("n1",)), 1, b"data")
    WalStorage(disk, log_id=LOG).write([Persist(1, HardState(1), NO_ENTRIES, snapshot)])
    (name,) = [name for name in disk.names() if name.endswith(".snapshot")]

    disk.flip(name, 0, 1)

    with pytest.raises(SnapshotMissing):
        WalStorage(disk, log_id=LOG)


def test_a_snapshot_outlives_a_lost_one_with_the_same_data() -> None:
    def snapshot(index: int) -> Persist:
        snapshot = Snapshot(index, 1, Configuration(("n1",)), 1, b"the same")
        return Persist(index, HardState(1), NO_ENTRIES, snapshot)

    disk = SimulatedDisk(Random(1))
    WalStorage(disk, log_id=LOG).write([snapshot(1)])
    # What a crash leaves if it takes the record of a second snapshot, but not its file.
    disk.append(f"{5:020}.snapshot", b"the same")
    storage = WalStorage(disk, log_id=LOG)
    storage.write([snapshot(2)])

    disk.stop_at = disk.operations + 3  # within the next snapshot, of the next records
    with pytest.raises(DiskStopped):
        storage.write([snapshot(3)])
    disk.crash()

    stored = WalStorage(disk, log_id=LOG).load()
    assert stored.snapshot is not None
    assert stored.snapshot.data == b"the same"


def test_nothing_is_written_after_a_write_that_failed() -> None:
    disk = SimulatedDisk(Random(1))
    storage = WalStorage(disk, log_id=LOG)
    disk.stop_at = disk.operations + 1
    with pytest.raises(DiskStopped):
        storage.write([Persist(1, HardState(1), NO_ENTRIES)])
    disk.stop_at = None

    with pytest.raises(WalFailed, match="reopen the log"):
        storage.write([Persist(2, HardState(2), NO_ENTRIES)])

    assert WalStorage(disk, log_id=LOG).load().hard_state == HardState(1)
