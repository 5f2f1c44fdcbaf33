"""A state machine that is given `initial_state` although it has a log."""

from random import Random

import pytest

from raft import Configuration
from raft.statemachine import InlineStateMachine, MemoryStorage
from tests.raft.discovery.hosts import Journal


@pytest.fixture(params=[bytes, lambda data: iter([data[:3], data[3:]])], ids=["bytes", "chunks"])
def start(request):
    def start(storage, state, form=request.param, initial=("a",)):
        options = {"storage": storage, "initial": initial, "initial_state": form(state)}
        server = InlineStateMachine(Journal(), "a", rng=Random(1), now=0.0, **options)
        server.pump(5.0, print)
        return server

    return start


def test_a_backup_beside_the_log_of_a_cluster_that_was_never_restored_is_refused(start):
    old, restored = MemoryStorage(), MemoryStorage()
    backup = start(old, b"a snapshot").applier.backup()

    with pytest.raises(ValueError, match="cannot restore `initial_state`"):
        start(old, backup)

    for storage, state in (old, b"a snapshot"), (restored, backup), (restored, backup):
        assert start(storage, state).application.data == b"a snapshot"


def test_a_backup_beside_the_log_of_the_restored_cluster_that_made_it_is_refused(start):
    first, restored = start(MemoryStorage(), b"a snapshot").applier.backup(), MemoryStorage()
    second = start(restored, first).applier.backup()

    with pytest.raises(ValueError, match=r"`initial_state`, .* the cluster that made it"):
        start(restored, second)


def test_a_restored_server_restarts_once_the_file_is_gone(start, tmp_path):
    def chunks(path):
        yield path.read_bytes()

    restored = MemoryStorage()
    start(restored, start(MemoryStorage(), b"a snapshot").applier.backup())

    assert start(restored, tmp_path / "gone", chunks).application.data == b"a snapshot"


def test_a_restored_server_with_a_chosen_cluster_id_restarts_with_its_backup(start):
    shop = Configuration(voters=["a"], cluster_id="shop")
    backup = start(MemoryStorage(), b"a snapshot", initial=shop).applier.backup()
    restored = MemoryStorage()
    start(restored, backup, initial=shop)

    server = start(restored, backup, initial=shop)

    assert (server.raft.cluster_id, server.application.data) == ("shop", b"a snapshot")
