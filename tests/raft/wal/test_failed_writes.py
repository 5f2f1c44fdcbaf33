"""A failed write deletes only the files to which the log cannot refer."""

from random import Random

import pytest

from raft import Configuration, HardState, Persist, Snapshot
from raft.entries import NO_ENTRIES
from raft.outputs import PersistGroups
from raft.stored import SnapshotChunk
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, StreamingStorage, WalStorage
from raft.wal.names import settled_names


def snapshot_at(index, data, chunks=()):
    snapshot = Snapshot(index, 1, Configuration(voters=["a"]), 1, data)
    return Persist(1, HardState(1, None, index), NO_ENTRIES, snapshot, chunks=chunks)


def fail(*_):
    raise OSError("full")


def test_an_unfinished_snapshot_is_deleted(monkeypatch):
    disk = SimulatedDisk(Random(1))
    log = WalStorage(disk, log_id=bytes(16))
    log.write([snapshot_at(1, b"old")])
    names = disk.names()
    monkeypatch.setattr(disk, "sync", fail)
    with pytest.raises(OSError, match="full"):
        log.write([snapshot_at(2, b"new")])
    assert disk.names() == names


@pytest.mark.parametrize("has_groups", [False, True])
def test_unreferenced_snapshot_files_are_deleted(has_groups, monkeypatch):
    log, disk = WalStorage(SimulatedDisk(Random(1)), log_id=bytes(16)), SimulatedDisk(Random(1))
    storage = (GroupStorage if has_groups else StreamingStorage)(log, disk)
    files = storage.snapshots("g") if has_groups else storage.snapshots

    def write(persist):
        storage.write([PersistGroups(1, (("g", persist),)) if has_groups else persist])

    write(snapshot_at(1, files.write([b"current"]).reference()))
    files.write([b"unused"])
    doubtful = files.write([b"in doubt"]).reference()
    monkeypatch.setattr(log, "write", fail)
    with pytest.raises(OSError, match="full"):
        write(snapshot_at(2, doubtful, (SnapshotChunk("received", 0, b"partial"),)))
    assert [disk.read(name) for name in disk.names()] == [b"current", b"in doubt"]


def test_groups_without_snapshot_files_raise_the_logs_error(monkeypatch):
    log = WalStorage(SimulatedDisk(Random(1)), log_id=bytes(16))
    storage = GroupStorage(log)
    monkeypatch.setattr(log, "write", fail)
    with pytest.raises(OSError, match="full"):
        storage.write([PersistGroups(1, (("g", snapshot_at(1, b"state")),))])


def test_the_last_segment_and_the_small_files_are_not_settled():
    settled = {"00000001.wal", "00000000000000000002.snapshot", "local1.chunks"}
    assert settled_names([*settled, "00000002.wal", "watermark", "discovery"]) == settled
