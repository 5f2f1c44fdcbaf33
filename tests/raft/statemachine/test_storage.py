"""A server is given its storage once."""

from random import Random

import pytest

from raft import Config, Raft
from raft.groups import Groups
from raft.statemachine import InlineStateMachine, ReplicatedStateMachine, Settings, pump
from raft.statemachine.replicated.state import ReplicaStatus
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, StreamingStorage, WalStorage
from tests.raft.statemachine.support import Ledger


def wal(disk=None):
    return WalStorage(disk or SimulatedDisk(Random(1)), log_id=bytes(16))


def lone(**options):
    return InlineStateMachine(Ledger(), "a", rng=Random(1), now=0.0, initial=["a"], **options)


def results(server):
    return [each.result for now in range(6) for each in server.pump(now, print)]


@pytest.mark.parametrize("streaming", [False, True])
def test_a_server_restarts_from_its_storage(streaming):
    disk, files = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    for expected in (b"1", b"2", b"3"):
        storage = StreamingStorage(wal(disk), files) if streaming else wal(disk)
        server = lone(storage=storage, settings=Settings(snapshot_bytes=1))
        server.submit(b"x", 0.0)

        assert results(server) == [expected]
        assert server.storage is storage
        assert (server.raft.snapshot.file is not None) == streaming
        disk.crash()
        files.crash()


def test_a_storage_that_stays_open_is_loaded_with_its_later_writes():
    first = lone(storage=wal())
    results(first)

    second = ReplicatedStateMachine("a", rng=Random(1), now=0.0, storage=first.storage)

    assert second.raft.last_index == first.raft.last_index > 1


@pytest.mark.parametrize("name", ["stored", "snapshots"])
def test_storage_excludes_the_arguments_that_it_replaces(name):
    storage = StreamingStorage(wal(), SimulatedDisk(Random(1)))
    with pytest.raises(ValueError, match=f"`storage` or `{name}`, not both"):
        lone(storage=storage, **{name: getattr(storage, name)})


def test_a_path_is_not_a_storage():
    with pytest.raises(TypeError, match=r"`LogDirectory`.* but str does not"):
        lone(storage="data")


def test_a_server_writes_only_to_its_own_storage():
    for other in (wal(), None):
        with pytest.raises(ValueError, match="another storage"):
            pump(lone(storage=wal()), 0.0, print, other)
    with pytest.raises(ValueError, match="has no storage"):
        lone().pump(0.0, print)


def test_a_subclass_keeps_its_own_attribute_named_storage():
    class Server(InlineStateMachine):
        def __init__(self):
            self.storage = "mine"
            super().__init__(Ledger(), "a", rng=Random(1), now=0.0)

    assert Server().storage == "mine"
    assert pump(Server(), 0.0, print, None) == []


def test_groups_write_to_the_storage_of_their_host():
    def make(group, server, stored, now):
        return InlineStateMachine(Ledger(), server, rng=Random(1), now=now, stored=stored)

    storage = GroupStorage(wal())
    groups = Groups(host="a", storage=storage, make=make, now=0.0, idle_timeout=None)
    groups.create("g", ["a"], 0.0)

    assert len(results(groups)) == 1
    assert storage.groups == ["g"]
    with pytest.raises(ValueError, match="share one storage"):
        groups.add("h", lone(storage=wal()), 9.0)
    with pytest.raises(TypeError, match="storage="):
        Groups().pump(0.0, print)


def test_a_replica_without_an_origin_restores_the_stored_snapshot():
    first = lone(storage=wal(), settings=Settings(snapshot_bytes=1))
    results(first)
    options = {"storage": first.storage, "status": ReplicaStatus(records_origin=False)}
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, **options)

    server.finished(server.poll(), None, 0.0)

    assert server.applied_index == first.raft.snapshot.index


def test_raft_has_a_default_config():
    assert Raft("a", rng=Random(1), now=0.0).config == Config()
