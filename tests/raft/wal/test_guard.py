"""Every storage refuses a write that would undo durable state."""

import pickle
from random import Random

import pytest

from raft import Configuration, Entries, Entry, HardState, Persist, Snapshot, Stored
from raft.entries import NO_ENTRIES
from raft.outputs import PersistGroups
from raft.statemachine import InlineStateMachine, pump
from raft.stored import SnapshotChunk
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, StreamingStorage, WalStorage, WriteGuard, WriteRefused


def log(first, *terms):
    return Entries.of(Entry(term, index, b"x") for index, term in enumerate(terms, first))


def snapshot(index, term):
    return Snapshot(index, term, Configuration(voters=["a"]), 1, b"state")


def wal(disk):
    return WalStorage(disk, log_id=bytes(16))


def streaming(disk):
    return StreamingStorage(wal(disk), disk)


class Group:
    def __init__(self, disk):
        self.storage = GroupStorage(wal(disk), disk)

    def write(self, persists):
        self.storage.write([PersistGroups(1, (("g", each),)) for each in persists])


STATE = HardState(3, "a", 4)
HISTORY = [Persist(1, STATE, log(1, 1, 1, 2, 2, 2)), Persist(2, STATE, NO_ENTRIES, snapshot(2, 1))]
REFUSED = [
    ("lower the term", Persist(3, HardState(2, "a", 4), NO_ENTRIES)),
    ("change the vote", Persist(3, HardState(3, "b", 4), NO_ENTRIES)),
    ("change the vote", Persist(3, HardState(3, None, 4), NO_ENTRIES)),
    ("lower the commit index", Persist(3, HardState(4, None, 3), NO_ENTRIES)),
    ("committed entry 4", Persist(3, STATE, log(4, 3))),
    ("committed entry 4", Persist(3, STATE, NO_ENTRIES, None, 4)),
    ("committed entry 4", Persist(3, STATE, NO_ENTRIES, snapshot(4, 2), 5)),
    ("committed entry 3", Persist(3, STATE, NO_ENTRIES, snapshot(3, 3))),
    ("replace the snapshot", Persist(3, STATE, NO_ENTRIES, snapshot(1, 1))),
]


@pytest.mark.parametrize("reopens", [False, True])
@pytest.mark.parametrize("open_storage", [wal, streaming, Group])
def test_a_regressive_write_is_refused_before_anything_changes(open_storage, reopens):
    storage = open_storage(disk := SimulatedDisk(Random(1)))
    storage.write(HISTORY)
    storage = open_storage(disk) if reopens else storage
    operations = disk.operations
    valid = Persist(3, STATE, log(6, 3), chunks=(SnapshotChunk("file", 0, b"x"),))
    for message, persist in REFUSED:
        with pytest.raises(WriteRefused, match=message):
            storage.write([valid, persist])
    with pytest.raises(WriteRefused, match="from 9 to 3") as caught:
        storage.write([Persist(3, HardState(9, None, 5), NO_ENTRIES), valid])
    assert str(pickle.loads(pickle.dumps(caught.value))) == str(caught.value)
    assert disk.operations == operations
    storage.write([Persist(3, STATE, log(5, 3), snapshot(4, 2))])
    storage.write([Persist(4, HardState(4, None, 9), NO_ENTRIES, snapshot(9, 4), 10)])


@pytest.mark.parametrize("open_storage", [wal, streaming, Group])
def test_a_write_that_leaves_a_gap_is_refused_before_anything_changes(open_storage):
    storage = open_storage(disk := SimulatedDisk(Random(1)))
    with pytest.raises(ValueError, match="indexes 0 and 2"):
        storage.write([Persist(1, STATE, log(2, 1))])
    storage.write(HISTORY)
    operations = disk.operations
    with pytest.raises(ValueError, match="indexes 5 and 7"):
        storage.write([Persist(4, STATE, log(7, 3))])
    with pytest.raises(ValueError, match="indexes 4 and 6"):
        storage.write([Persist(3, STATE, log(6, 3), None, 5)])
    assert disk.operations == operations
    storage.write([Persist(3, STATE, log(6, 3))])


def test_the_floor_is_what_a_restart_recovers():
    guard = WriteGuard(Stored(hard_state=HardState(1, None, 9), entries=log(1, 1, 1)))
    guard.admit([Persist(1, HardState(1, "a", 2, regressed=True), log(3, 1))])
    guard = WriteGuard(Stored(hard_state=HardState(1), snapshot=snapshot(5, 1)))
    with pytest.raises(WriteRefused, match="committed entry 5"):
        guard.admit([Persist(1, HardState(1), log(5, 1))])


def test_a_salvaged_log_with_trailing_entries_fits_an_empty_storage():
    WriteGuard(Stored()).admit([Persist(1, STATE, log(1, 1, 1, 2, 2), snapshot(3, 2))])


def test_a_removed_group_starts_again_and_its_copy_does_not():
    group, first = Group(SimulatedDisk(Random(1))), Persist(1, HardState(1), log(1, 1))
    group.write(HISTORY)
    write = group.storage.write
    write([PersistGroups(2, (("g", first),), ("g",), (("copy", b"id"),), (("g", "copy"),))])
    with pytest.raises(WriteRefused, match="in the group 'copy'"):
        write([PersistGroups(3, (("copy", first),))])
    write([PersistGroups(3, (), ("copy",))])
    write([PersistGroups(4, (("copy", first),))])


class Total:
    value = 0

    def apply(self, _, command):
        self.value += int(command)
        return self.snapshot()

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


@pytest.mark.parametrize("times", [(0.0, 3.0), (3.0, 6.0)])
@pytest.mark.parametrize("state", [None, b"0"])
def test_a_start_without_the_stored_state_erases_nothing(state, times):
    disk = SimulatedDisk(Random(1))

    def add(amount, *, loads):
        storage = wal(disk)
        options = {"stored": storage.load()} if loads else {}
        server = InlineStateMachine(
            Total(), "a", rng=Random(amount), now=0.0, initial=["a"], initial_state=state, **options
        )
        server.submit(amount, 0.0)
        return [end.result for now in times for end in pump(server, now, print, storage)]

    assert add(b"100", loads=True) == [b"100"]
    with pytest.raises(WriteRefused, match="storage="):
        add(b"1", loads=False)
    assert add(b"2", loads=True) == [b"102"]
