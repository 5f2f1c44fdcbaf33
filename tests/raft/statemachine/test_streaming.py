"""Streamed snapshots through the replicated state machine."""

from random import Random

import pytest

from raft import Config, Persist, Stored
from raft.statemachine import (
    Applier,
    InlineStateMachine,
    ReplicatedStateMachine,
    Restore,
    Settings,
    TakeSnapshot,
    Task,
)
from raft.testing import SimulatedDisk
from raft.wal import SnapshotFiles, WalDamaged, streaming
from tests.raft.statemachine.support import Lagging, Ledger, Service, inline
from tests.raft.vocabulary import of, persist_all, snapshot, voters


class ChunkedLedger:
    """A `Ledger` that has only the chunked methods."""

    def __init__(self):
        self.commands = []

    apply = Ledger.apply

    def snapshot_chunks(self):
        return (command + b"\n" for command in self.commands)

    def restore_chunks(self, chunks):
        self.commands = b"".join(chunks).splitlines()


def chunked(birth, **settings):
    options = {"rng": birth.rng, "now": birth.now, "stored": birth.stored}
    options |= {"settings": Settings(**settings), "snapshots": birth.snapshots}
    return InlineStateMachine(ChunkedLedger(), birth.name, birth.config, **options)


@pytest.mark.parametrize(
    ("make", "streams"), [(chunked, True), (chunked, False), (inline, True), (Lagging, True)]
)
def test_a_follower_catches_up_and_restarts_from_a_snapshot(make, streams, monkeypatch):
    monkeypatch.setattr(streaming, "READ_BYTES", 7)
    config = Config(trailing_entries=0, snapshot_chunk_size=50)
    service = Service(make, config=config, streaming=streams, snapshot_bytes=100)
    service.crash("n3")
    commands = [b"command %d" % number for number in range(8)]
    for command in commands:
        service.request("n1", "submit", command)

    for installed in (1, 0):
        service.restart("n3")
        service.run(2.0)
        assert service.ledger("n3") == commands
        assert service.machine("n3").stats.snapshots_installed == installed
        assert (service.machine("n3").snapshot.file is not None) == streams


def test_the_files_and_a_streaming_storage_come_together():
    files = SnapshotFiles(SimulatedDisk(Random(1)))
    for options in ({"snapshots": files}, {"stored": Stored(streaming=True)}):
        with pytest.raises(ValueError, match="both"):
            InlineStateMachine(Ledger(), "a", rng=Random(1), now=0.0, **options)

    streamed = snapshot(1, 1, "a", contents=files.write([]).reference())
    with pytest.raises(ValueError, match="snapshots=storage"):
        Applier(Ledger()).run(Restore(streamed))
    with pytest.raises(ValueError, match=r"not a raft\.statemachine snapshot"):
        Applier(Ledger(), files).run(Restore(streamed))


def test_damage_is_found_although_the_application_stops_reading_early(monkeypatch):
    monkeypatch.setattr(streaming, "READ_BYTES", 7)
    disk = SimulatedDisk(Random(1))
    ledger = ChunkedLedger()
    ledger.commands, ledger.restore_chunks = [bytes(30)] * 3, next
    applier = Applier(ledger, SnapshotFiles(disk))
    file = applier.run(TakeSnapshot(0))
    disk.flip(disk.names()[0], file.size - 1, 1)

    with pytest.raises(WalDamaged):
        applier.run(Restore(snapshot(1, 1, "a", contents=file.reference())))


def test_the_file_of_an_overtaken_snapshot_is_deleted():
    applier = Applier(Ledger(), SnapshotFiles(SimulatedDisk(Random(1))))
    options = {"stored": Stored(streaming=True), "settings": Settings(snapshot_entries=1)}
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=voters("a"), **options)
    [apply] = of(Task, persist_all(server))
    server.finished(apply, applier.run(apply), 0.0)
    [task] = of(Task, persist_all(server))
    file = applier.run(task)
    server.raft.compact(1, b"newer", 0.0)

    server.finished(task, file, 0.0)

    assert [each.obsolete_files for each in of(Persist, persist_all(server))] == [(file.name,)]


def test_a_paused_leader_reads_the_requested_chunk_when_it_resumes(monkeypatch):
    config = Config(trailing_entries=0, snapshot_chunk_size=50)
    service = Service(Lagging, config=config, streaming=True, snapshot_bytes=100)
    service.crash("n3")
    commands = [b"command %d" % number for number in range(8)]
    for command in commands:
        service.request("n1", "submit", command)
    read, paused = service._read_chunk, []

    def pause_at_the_first_read(name, *arguments):
        if not paused:
            paused.append(name)
            service.pause(name)
            service.at(service.now + 0.01, lambda *_: service.resume(name), name, None, None)
        read(name, *arguments)

    monkeypatch.setattr(service, "_read_chunk", pause_at_the_first_read)
    service.restart("n3")
    service.run(2.0)

    assert paused == ["n1"]
    assert service.ledger("n3") == commands
