"""Snapshot files: their contents, their damage, and what a crash at any moment leaves."""

from contextlib import suppress
from random import Random
from zlib import crc32

import pytest

from raft import HardState, Persist, SnapshotChunk, SnapshotFile
from raft.entries import NO_ENTRIES
from raft.testing import STORAGE_CHECKS, SimulatedDisk
from raft.testing.simulated_disk import DiskStopped
from raft.wal import SnapshotFiles, StreamingStorage, WalDamaged, WalFailed, WalStorage, streaming
from tests.raft.vocabulary import snapshot


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(streaming, "READ_BYTES", 4)
    monkeypatch.setattr(streaming, "SYNC_BYTES", 8)


def open_storage(disk):
    return StreamingStorage(WalStorage(disk, log_id=bytes(16)), disk)


def of_file(file, index=1):
    return snapshot(index, 1, "a", contents=file.reference())


def chunk_files(disk):
    return [name for name in disk.names() if name.endswith(".chunks")]


def test_any_snapshot_is_read_in_bounded_chunks():
    files = SnapshotFiles(SimulatedDisk(Random(1)))
    streamed = of_file(files.write([b"012", memoryview(b"345678"), b"9"]))
    in_memory = snapshot(1, 1, "a", contents=b"0123456789")

    for each in (streamed, in_memory):
        assert (list(files.read(each)), each.size) == ([b"0123", b"4567", b"89"], 10)


def test_a_failed_write_leaves_no_file():
    disk = SimulatedDisk(Random(1))

    with pytest.raises(TypeError, match="iterable of bytes, not of int"):
        SnapshotFiles(disk).write(b"not in a list")
    assert disk.names() == []
    with pytest.raises(TypeError, match="Files"):
        SnapshotFiles("a path")


@pytest.mark.parametrize("fields", [("../x", 1, 1), ("x", -1, 1), ("x", 1, 1 << 32)])
def test_an_invalid_file_description_is_rejected(fields):
    with pytest.raises(ValueError, match=r"valid name|out of range"):
        SnapshotFile(*fields)


def test_damage_is_reported_before_the_last_chunk():
    disk = SimulatedDisk(Random(1))
    files = SnapshotFiles(disk)
    stored = of_file(files.write([b"0123456789"]))
    disk.flip(disk.names()[0], 0, 1)
    seen = []

    with pytest.raises(WalDamaged, match=disk.names()[0]):
        seen.extend(files.read(stored))
    assert len(seen) == 2


def test_a_missing_file_prevents_the_start_and_a_read_error_is_not_hidden(monkeypatch):
    disk = SimulatedDisk(Random(1))
    storage = open_storage(disk)
    stored = of_file(storage.snapshots.write([b"state"]))
    storage.write([Persist(1, HardState(1), NO_ENTRIES, stored)])
    with monkeypatch.context() as patch:
        patch.setattr(disk, "read", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            list(storage.snapshots.read(stored))

    disk.delete(chunk_files(disk)[0])

    with pytest.raises(WalDamaged, match="damaged or missing"):
        open_storage(disk)


@pytest.mark.parametrize("operations", range(24))
def test_a_crash_leaves_the_old_or_the_new_snapshot_and_no_other_file(operations):
    disk = SimulatedDisk(Random(operations))
    log_disk = SimulatedDisk(Random(operations))
    storage = StreamingStorage(WalStorage(log_disk, log_id=bytes(16)), disk)
    old = storage.snapshots.write([b"old"])
    storage.write([Persist(1, HardState(1), NO_ENTRIES, of_file(old))])
    new = of_file(SnapshotFile("new", 6, crc32(b"newest")), 9)
    stopped = (disk, log_disk)[operations % 2]
    stopped.stop_at = stopped.operations + operations // 2
    expected = {b"old", b"newest"}
    with suppress(DiskStopped):
        chunks = SnapshotChunk("new", 0, b"new"), SnapshotChunk("new", 3, b"est")
        storage.write([Persist(2, HardState(1), NO_ENTRIES, chunks=chunks[:1])])
        storage.write([Persist(3, HardState(1), NO_ENTRIES, new, 10, chunks[1:], (old.name,))])
        expected = {b"newest"}
    disk.crash()
    log_disk.crash()

    storage = StreamingStorage(WalStorage(log_disk, log_id=bytes(16)), disk)

    assert b"".join(storage.snapshots.read(storage.load().snapshot)) in expected
    assert len(disk.names()) == 1
    assert storage.snapshots.write([]).name != storage.stored.snapshot.file.name


def test_the_storage_rejects_an_empty_write_and_any_write_after_a_failure():
    disk = SimulatedDisk(Random(1))
    storage = open_storage(disk)
    with pytest.raises(ValueError, match="empty"):
        storage.write([])
    disk.stop_at = 0
    with pytest.raises(DiskStopped):
        storage.write([Persist(1, HardState(1), NO_ENTRIES, chunks=(SnapshotChunk("a", 0, b"x"),))])

    with pytest.raises(WalFailed):
        storage.write([Persist(2, HardState(1), NO_ENTRIES)])


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: check.__name__)
def test_the_storage_passes_the_storage_checks(check):
    disk = SimulatedDisk(Random(1))
    check(lambda: open_storage(disk))


def test_close_closes_the_log_and_the_directory_that_can_be_closed():
    class Closing(SimulatedDisk):
        is_closed = False

        def close(self):
            self.is_closed = True

    disk = Closing(Random(1))
    for storage in open_storage(SimulatedDisk(Random(1))), open_storage(disk):
        storage.close()
        with pytest.raises(ValueError, match="closed"):
            storage.write([Persist(1, HardState(1), NO_ENTRIES)])

    assert disk.is_closed
