"""A restarted server gives the application its whole state back, through the usual outputs."""

from random import Random

import pytest

from raft import (
    Config,
    ConfigurationChanged,
    Entries,
    EntriesCommitted,
    HardState,
    Persist,
    Raft,
    SnapshotInstalled,
    Stored,
)
from raft.testing import STORAGE_CHECKS, SimulatedDisk
from raft.wal import WalStorage
from tests.raft.vocabulary import drain, entries, snapshot, voters


class Driver:
    """The driver of the README."""

    def __init__(self, disk):
        self.log = WalStorage(disk, log_id=bytes(16))
        self.server = Raft("a", Config(), rng=Random(1), now=0.0, stored=self.log.stored)
        self.rows = []

    def call(self, method, *args):
        getattr(self.server, method)(*args, 0.0)
        while (output := self.server.poll()) is not None:
            match output:
                case Persist():
                    self.server.persisted(self.log.write([output]), 0.0)
                case EntriesCommitted():
                    self.rows += [payload for _, payload in output.commands()]
                case SnapshotInstalled(found):
                    self.rows = bytes(found.data).splitlines()


def test_a_driver_that_only_handles_outputs_recovers_all_rows():
    disk = SimulatedDisk(Random(1))
    first = Driver(disk)
    first.call("bootstrap", voters("a"))
    first.call("campaign")
    first.call("propose_many", [b"1", b"2"])
    first.call("compact", first.server.applied_index, b"\n".join(first.rows))
    first.call("propose", b"3")
    disk.crash()

    second = Driver(disk)
    second.call("campaign")

    assert second.rows == [b"1", b"2", b"3"]


@pytest.mark.parametrize(
    ("applied", "expected"),
    [
        (0, [SnapshotInstalled, ConfigurationChanged, EntriesCommitted]),
        (49, [SnapshotInstalled, ConfigurationChanged, EntriesCommitted]),
        (50, [EntriesCommitted]),
        (51, []),
    ],
)
def test_the_snapshot_is_delivered_only_to_an_application_that_is_behind_it(applied, expected):
    stored = Stored(
        hard_state=HardState(2, "a", 51),
        snapshot=snapshot(50, 2, "a"),
        entries=entries(2, first=51),
        applied=applied,
    )
    server = Raft("a", Config(), rng=Random(1), now=0.0, stored=stored)

    assert server.applied_index == applied
    assert [type(output) for output in drain(server)] == expected
    assert (server.applied_index, server.stats.snapshots_installed) == (51, 0)


class LiteralStorage:
    """Does what the docstring of `Persist` says, and nothing else."""

    def __init__(self):
        self.hard_state, self.snapshot, self.log = HardState(), None, []

    def write(self, persists):
        for persist in persists:
            if persist.truncate_from:
                self.log = [e for e in self.log if e.index < persist.truncate_from]
            if persist.snapshot:
                self.snapshot = persist.snapshot
                self.log = [e for e in self.log if e.index > persist.snapshot.index]
            if persist.entries:
                self.log = [e for e in self.log if e.index < persist.entries.first_index]
                self.log += persist.entries
            self.hard_state = persist.hard_state

    def load(self):
        entries = Entries.of(self.log)
        return Stored(hard_state=self.hard_state, snapshot=self.snapshot, entries=entries)


@pytest.mark.slow
@pytest.mark.parametrize("check", STORAGE_CHECKS, ids=lambda check: check.__name__)
def test_the_storage_checks_demand_only_what_persist_documents(check):
    storage = LiteralStorage()
    check(lambda: storage)
