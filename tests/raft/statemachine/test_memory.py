"""The storage in memory."""

from random import Random

import pytest

from raft import Entries, HardState, Persist
from raft.discovery import server_id
from raft.membership.configuration import Configuration
from raft.statemachine import InlineStateMachine, MemoryStorage, Settings
from raft.stored import Snapshot
from raft.testing import STORAGE_CHECKS
from raft.wal import WriteRefused
from tests.raft.statemachine.support import Ledger


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: check.__name__)
def test_it_passes_the_storage_checks(check):
    storage = MemoryStorage()
    check(lambda: storage)


def start(storage, now):
    options = {"initial": ["n1"], "settings": Settings(snapshot_entries=4)}
    server = InlineStateMachine(Ledger(), "n1", rng=Random(1), now=now, storage=storage, **options)
    server.pump(now, print)
    server.pump(now + 5, print)
    return server


def test_a_server_restarts_from_the_snapshot_and_the_later_entries():
    storage, commands = MemoryStorage(), [b"%d" % number for number in range(10)]
    server = start(storage, 0.0)
    for command in commands:
        server.submit(command, 5.0)
        server.pump(5.0, print)

    stored = storage.load()
    assert stored.entries.first_index == stored.snapshot.index + 1
    assert start(storage, 10.0).application.commands == commands


@pytest.mark.parametrize(("term", "kept"), [(1, [3]), (2, [])])
def test_entries_after_a_snapshot_are_kept_only_if_its_term_matches(term, kept):
    storage, snapshot = MemoryStorage(), Snapshot(2, term, Configuration(("n1",)), 1, b"")
    storage.write([Persist(1, HardState(1), Entries(1, ((1, 1),), (b"a", b"b", b"c")))])
    storage.write([Persist(2, HardState(2), Entries.of([]), snapshot=snapshot)])
    assert [entry.index for entry in storage.load().entries] == kept


def test_a_write_that_lowers_the_term_is_refused():
    storage = MemoryStorage()
    storage.write([Persist(1, HardState(2), Entries.of([]))])
    with pytest.raises(WriteRefused, match="lower the term"):
        storage.write([Persist(1, HardState(1), Entries.of([]))])
    assert storage.load().hard_state.term == 2


def test_it_keeps_the_id_that_discovery_chose():
    storage = MemoryStorage()
    assert server_id("a", storage, Random(1)) == server_id("a", storage, Random(2))
