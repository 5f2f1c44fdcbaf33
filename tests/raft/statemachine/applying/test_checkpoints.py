"""Checkpoints: the log that they belong to, and increments."""

from __future__ import annotations

from random import Random

import pytest
from attrs import evolve

from raft import Configuration, Entries, HardState, Snapshot, Stored, StoredInvalid
from raft.sessions import ClientSession, Close, Register, encode_request
from raft.statemachine import Applier, InlineStateMachine, ReplicatedStateMachine, Task, pump
from raft.statemachine.replicated.state import read_header
from raft.testing import SimulatedDisk
from raft.wal import WalStorage
from tests.raft.statemachine.support import Ledger


class Database(Ledger):
    checkpoint = None

    def apply(self, index, command):
        return super().apply(index, command).ljust(200)

    def save_checkpoint(self, checkpoint):
        self.checkpoint = checkpoint

    def load_checkpoint(self):
        return self.checkpoint


class Incremental(Database):
    written = 0

    def save_checkpoint(self, checkpoint):
        self.written += len(checkpoint)
        self.checkpoint = checkpoint

    def append_checkpoint(self, increment):
        self.written += len(increment)
        self.checkpoint += increment


class Single:
    """A cluster of one server."""

    def __init__(self, application, disk=None, **options):
        self.disk = disk or SimulatedDisk(Random(1))
        self.log = WalStorage(self.disk, log_id=bytes(16))
        options |= {"rng": Random(1), "now": 0.0, "stored": self.log.load(), "initial": ["a"]}
        self.server = InlineStateMachine(application, "a", **options)
        for now in (0.0, 3.0):
            pump(self.server, now, print, self.log)

    def execute(self, *requests):
        for request in requests:
            self.server.execute(request, 3.0)
        return [outcome.result for outcome in pump(self.server, 3.0, print, self.log)]

    def sessions(self, count):
        return [
            ClientSession(each.session)
            for each in self.execute(*[encode_request(Register())] * count)
        ]

    def stored(self):
        return WalStorage(self.disk, log_id=bytes(16)).load()


def used(command=b"x"):
    """Return an application with a checkpoint at its log's last entry, and that log."""
    database = Database()
    single = Single(database)
    single.execute(single.sessions(1)[0].command(command)[1])
    return database, single.stored()


def compacted(stored, *, index=5, term=2, **changes):
    configuration = evolve(stored.entries[0].configuration, **changes)
    return Stored(hard_state=HardState(9), snapshot=Snapshot(index, term, configuration, 1, b""))


FOREIGN = {
    "empty": lambda _: Stored(),
    "shorter": lambda log: evolve(log, entries=log.entries.between(1, 4)),
    "another command": lambda _: used(b"y")[1],
    "another term": lambda log: evolve(
        log,
        hard_state=HardState(3, None, 5),
        entries=Entries.of([*log.entries[:4], evolve(log.entries[4], term=3)]),
    ),
    "a snapshot of another term": lambda log: compacted(log, term=3),
    "a later snapshot of another cluster": lambda log: compacted(log, index=9, cluster_id="other"),
}


@pytest.mark.parametrize("change", FOREIGN.values(), ids=FOREIGN)
def test_a_checkpoint_of_another_log_is_refused_at_startup(change):
    database, stored = used()

    with pytest.raises(StoredInvalid, match="does not belong to the log"):
        InlineStateMachine(database, "a", rng=Random(1), now=0.0, stored=change(stored))


@pytest.mark.parametrize("change", FOREIGN.values(), ids=FOREIGN)
def test_the_first_task_refuses_a_checkpoint_of_another_log(change):
    database, stored = used()
    initial, outputs = Configuration(voters=["a"]), []
    server = ReplicatedStateMachine(
        "a", rng=Random(1), now=0.0, stored=change(stored), initial=initial
    )
    pump(server, 0.0, print, None, handle=outputs.append)

    with pytest.raises(StoredInvalid):
        Applier(database).run(next(each for each in outputs if isinstance(each, Task)))


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize(
    "change", [lambda log: log, compacted, lambda log: compacted(log, index=9)]
)
def test_a_checkpoint_of_the_same_log_is_accepted(change, is_old):
    database, stored = used()
    if is_old:  # as Shoal 0.3 wrote it
        database.checkpoint = database.checkpoint[: read_header(database.checkpoint)[2]]
    applier = Applier(database)

    applier.check(change(stored))

    assert applier.index == 5


def test_a_database_without_its_checkpoint_starts_a_new_cluster():
    database, _ = used()
    database.checkpoint = None

    single = Single(database, initial_state=database.snapshot())

    assert single.execute(single.sessions(1)[0].command(b"y")[1])[0].strip() == b"2"


class Versioned(Incremental):
    supported_versions = (1, 2)

    def apply(self, index, command, version):
        return super().apply(index, command)


@pytest.mark.parametrize("make", [Incremental, Versioned])
def test_increments_restore_the_same_sessions_as_a_complete_checkpoint(make):
    rng, database = Random(1), make()
    single = Single(database)
    sessions, sent = single.sessions(5), [b"malformed"]
    for step in range(40):
        session = rng.choice(sessions)
        serial, request = session.command(b"x")
        sent.append(request)
        single.server.propose_internal(b"tick", 3.0)
        single.execute(request, rng.choice(sent))
        if rng.random() < 0.7:
            session.answered(serial)
        if step == 20:
            single.execute(encode_request(Close(session.id)))
            single = Single(database, single.disk)

        assert Applier(database).header() == single.server.applier.header()


@pytest.mark.slow
def test_the_bytes_saved_per_command_do_not_depend_on_idle_clients():
    database = Incremental()
    single = Single(database)
    first, *idle = single.sessions(1_000)
    single.execute(*[session.command(b"x")[1] for session in idle])
    database.written = longest = 0

    for _ in range(2_000):
        serial, request = first.command(bytes(1_000))
        single.execute(request)
        first.answered(serial)
        longest = max(longest, len(database.checkpoint))

    assert database.written / 2_000 < 700
    assert longest < 2.1 * len(single.server.applier.header())


@pytest.mark.parametrize(
    "damage", [lambda a, b: a + b[:-1], lambda a, b: a + b + a, lambda a, b: a + b"\x01"]
)
def test_damaged_increments_are_refused(damage):
    database = Incremental()
    single = Single(database)
    increments = []
    database.append_checkpoint = increments.append
    single.sessions(1)
    single.sessions(1)
    database.checkpoint += damage(*increments)

    with pytest.raises(ValueError, match="checkpoint is damaged"):
        Applier(database)


def test_increments_need_the_other_checkpoint_methods():
    ledger = Ledger()
    ledger.append_checkpoint = print

    with pytest.raises(TypeError, match="load_checkpoint"):
        Applier(ledger)
