"""One log for many groups: what it recovers after a crash, and how large it grows."""

from contextlib import suppress
from random import Random
from unittest.mock import patch

import msgpack
import pytest

from raft import Config, Entries, HardState, Persist, Raft, SnapshotChunk, Stored, StoredInvalid
from raft.entries import NO_ENTRIES
from raft.groups import PersistGroups
from raft.testing import STORAGE_CHECKS, SimulatedDisk
from raft.testing.simulated_disk import DiskStopped
from raft.testing.storage_checks import PersistModel, essence
from raft.wal import GroupStorage, WalFailed, WalStorage, WriteGuard
from raft.wal.groups import _decode
from tests.raft.vocabulary import entries, snapshot


def shared_log(disk, trailing=0):
    return WalStorage(disk, log_id=bytes(16), segment_bytes=2000, trailing=trailing)


def open_storage(disk, snapshot_disk=None):
    return GroupStorage(shared_log(disk), snapshot_disk, slack_bytes=2000)


def write(storage, *persists, removed=()):
    return storage.write([PersistGroups(1, persists, removed)])


class OneGroup:
    def __init__(self, disk):
        self.storage = open_storage(disk)

    def load(self):
        return self.storage.stored("g")

    def write(self, persists):
        write(self.storage, *(("g", persist) for persist in persists))


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: check.__name__)
def test_a_group_passes_the_storage_checks(check):
    disk = SimulatedDisk(Random(1))
    check(lambda: OneGroup(disk))


@pytest.mark.parametrize("number", range(8))
def test_no_acknowledged_write_is_lost_in_a_crash(number):
    rng = Random(number)
    disk, names = SimulatedDisk(rng), ["idle", "g", "h"]
    storage = open_storage(disk)
    for life in range(6):
        models = {name: PersistModel(rng, storage.stored(name)) for name in names}
        durable = dict.fromkeys(names, 0)
        disk.stop_at = disk.operations + rng.randint(5, 120)
        with suppress(DiskStopped):
            while True:
                chosen = rng.choices(names[1:], k=3) if life else names
                write(storage, *((name, models[name].next()) for name in chosen))
                durable = {name: len(model.states) - 1 for name, model in models.items()}
        disk.crash()
        storage = open_storage(disk)

        for name, model in models.items():
            assert model.prefix(storage.stored(name)) >= durable[name], (life, name)


def test_an_idle_group_does_not_keep_the_log_from_shrinking():
    disk = SimulatedDisk(Random(1))
    storage = open_storage(disk)
    write(storage, ("idle", Persist(1, HardState(1), entries(1, 1))))
    write(storage, ("gone", Persist(1, HardState(1), entries(1))))
    write(storage, removed=("gone", "never stored"))
    expected = essence(storage.stored("idle"))

    for term in range(1, 300):
        write(storage, ("voting", Persist(1, HardState(term, "x" * 100), NO_ENTRIES)))

    assert sum(len(disk.read(name)) for name in disk.names() if name.endswith(".wal")) < 8000
    storage = GroupStorage(shared_log(disk, trailing=1024))
    assert (storage.groups, essence(storage.stored("idle"))) == (["idle", "voting"], expected)


def test_a_thousand_groups_share_one_sync_and_can_all_be_deleted():
    disk = SimulatedDisk(Random(1))
    log = shared_log(disk)
    storage = GroupStorage(log, slack_bytes=2000)
    names = tuple(map(str, range(1000)))

    write(storage, *((name, Persist(1, HardState(1), entries(1))) for name in names))
    assert log.syncs == 1
    write(storage, removed=names)

    assert open_storage(disk).groups == []


def test_each_group_has_its_own_snapshot_files():
    disk, files = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    storage = open_storage(disk, files)
    for name in "gh":
        file = storage.snapshots(name).write([name.encode()])
        stored = snapshot(1, 1, "a", contents=file.reference())
        chunks = (SnapshotChunk("partial", 0, b"x"), SnapshotChunk("old", 0, b"x"))
        write(storage, (name, Persist(1, HardState(1), NO_ENTRIES, stored, 0, chunks, ("old",))))
    assert len(files.names()) == 4

    write(storage, removed=("g",))
    assert len(files.names()) == 2
    storage = open_storage(disk, files)

    assert len(files.names()) == 1
    assert storage.stored("h").streaming
    assert list(storage.snapshots("h").read(storage.stored("h").snapshot)) == [b"h"]


def test_the_logs_of_groups_and_of_single_servers_are_not_interchangeable():
    single, shared = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    shared_log(single).write([Persist(1, HardState(1), entries(1))])
    write(open_storage(shared), ("g", Persist(1, HardState(1), entries(1))))

    with pytest.raises(StoredInvalid, match="single Raft group"):
        open_storage(single)
    with pytest.raises(StoredInvalid):
        Raft("a", Config(), rng=Random(1), now=0.0, stored=shared_log(shared).stored)


@pytest.mark.parametrize(("at", "value", "error"), [(0, 2, "version 2"), (1, 1, "are missing")])
def test_records_that_cannot_be_replayed_are_refused(at, value, error):
    disk = SimulatedDisk(Random(1))
    write(open_storage(disk), ("g", Persist(1, HardState(1), entries(1))))
    record = msgpack.unpackb(shared_log(disk).stored.entries.payloads[0])
    record[at] = value

    class Changed:
        def load(self):
            return Stored(entries=Entries(1, ((1, 1),), (msgpack.packb(record),)))

    with pytest.raises(StoredInvalid, match=error):
        GroupStorage(Changed())


def test_misuse_raises():
    storage = open_storage(SimulatedDisk(Random(1)))
    with pytest.raises(ValueError, match="slack_bytes"):
        GroupStorage(None, slack_bytes=0)
    with pytest.raises(ValueError, match="snapshot_disk"):
        storage.snapshots("g")
    with pytest.raises(ValueError, match="empty"):
        storage.write([])


def test_a_gap_that_passes_the_guard_stops_the_storage():
    storage = open_storage(SimulatedDisk(Random(1)))
    with patch.object(WriteGuard, "admit"), pytest.raises(ValueError, match="is not contiguous"):
        write(storage, ("g", Persist(1, HardState(1), entries(1, first=5))))
    with pytest.raises(WalFailed):
        write(storage)


def test_a_deeply_nested_record_version_is_a_value_error():
    with pytest.raises(ValueError, match="version"):
        _decode(b"\x95" + b"\x91" * 1000 + b"\xc0" * 5)


def test_records_outlive_their_groups_and_the_rewriting_of_the_log():
    disk = SimulatedDisk(Random(1))
    storage = open_storage(disk)
    records = (("empty", b"invited"), ("gone", b"running"), ("back", b"running"))
    storage.write(
        [PersistGroups(1, (("gone", Persist(1, HardState(1), NO_ENTRIES)),), (), records)]
    )
    tombstones = (("gone", b"tombstone"), ("back", b"tombstone"))
    storage.write([PersistGroups(2, (), ("gone", "back"), tombstones)])
    back = ("back", Persist(1, HardState(2), NO_ENTRIES))
    with pytest.raises(ValueError, match="was removed from this host"):
        write(storage, back)
    storage.write([PersistGroups(3, (back,), (), tombstones[1:])])
    first_segment = disk.names()[0]

    for term in range(1, 300):
        write(storage, ("busy", Persist(1, HardState(term), NO_ENTRIES)))
    disk.crash()
    storage = open_storage(disk)

    assert first_segment not in disk.names()
    assert storage.groups == ["back", "busy", "empty"]
    assert storage.records == {"empty": b"invited", **dict(tombstones)}
    assert storage.stored("gone") == Stored(group_record=b"tombstone")
    assert storage.stored("back").hard_state == HardState(2)
