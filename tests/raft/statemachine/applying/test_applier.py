"""The applier: sessions around an application, durable applications, and misuse."""

from __future__ import annotations

import pytest

from raft import Entries, Snapshot
from raft.sessions import Command, Register, RequestMalformed, encode_request
from raft.statemachine import Applier, Apply, Restore, ServerFailed, TakeSnapshot
from raft.statemachine.replicated.state import INTERNAL, entry_time, request_entry
from tests.raft.statemachine.support import Ledger
from tests.raft.vocabulary import voters

REGISTER = request_entry(encode_request(Register()), 0)


def command(serial):
    return request_entry(encode_request(Command(1, serial, 1, b"%d" % serial)), 7)


def apply(first, *entries):
    return Apply(Entries(first, ((first, 1),), entries))


def restore(index, data):
    return Restore(Snapshot(index, 1, voters("a"), 1, data))


class Durable(Ledger):
    """A ledger whose committed state is in `disk`."""

    def __init__(self, disk):
        self.disk = disk
        self.commands = list(disk.get("commands", ()))

    def save_checkpoint(self, checkpoint):
        self.disk.update(commands=tuple(self.commands), checkpoint=checkpoint)

    def load_checkpoint(self):
        return self.disk.get("checkpoint")


def test_a_durable_application_skips_applied_entries_and_keeps_its_sessions():
    disk = {}
    first = Applier(Durable(disk))
    first.run(apply(1, REGISTER, command(1)))
    snapshot = first.run(TakeSnapshot(2))
    first.run(apply(3, command(2), command(3)))

    second = Applier(Durable(disk))
    second.run(restore(2, snapshot))
    second.run(apply(3, command(2)))

    assert second.run(TakeSnapshot(3)) is None
    assert second.run(apply(4, command(3), command(2), command(4))) == (None, b"2", b"4")
    assert disk["commands"] == (b"1", b"2", b"3", b"4")


def test_a_durable_application_commits_a_newer_snapshot():
    source, disk = Applier(Ledger()), {}
    source.run(apply(1, REGISTER, command(1)))

    Applier(Durable(disk)).run(restore(2, memoryview(source.snapshot())))

    assert Applier(Durable(disk)).snapshot() == source.snapshot()


@pytest.mark.parametrize(
    ("entry", "reason"),
    [
        (b"", "not an entry of this version"),
        (b"\x00short", "not an entry of this version"),
    ],
)
def test_a_malformed_entry_does_not_reach_the_application(entry, reason):
    applier = Applier(Ledger())

    assert applier.apply(1, entry) == RequestMalformed(reason)
    assert applier.application.commands == []


def test_an_entry_has_the_time_of_its_proposer():
    assert entry_time(command(1)) == 7


def test_a_result_is_bytes_or_none():
    applier = Applier(Ledger())
    applier.application.apply = lambda index, command: None if command == b"1" else "text"

    assert applier.run(apply(1, REGISTER, command(1)))[1] == b""
    with pytest.raises(TypeError, match="`apply` must return bytes, not str"):
        applier.run(apply(3, command(2)))
    with pytest.raises(ServerFailed, match="must return bytes"):
        applier.run(apply(4, command(3)))


def test_misuse_raises():
    class HalfDurable(Ledger):
        def load_checkpoint(self):
            return None

    for application, text in [(Ledger, "instance"), (5, "apply"), (HalfDurable(), "save_check")]:
        with pytest.raises(TypeError, match=text):
            Applier(application)
    applier = Applier(Ledger())
    with pytest.raises(TypeError, match="must be a Task"):
        applier.run("task")
    for task in (apply(2, REGISTER), TakeSnapshot(1)):
        with pytest.raises(ValueError, match="run every task, in order"):
            applier.run(task)
    with pytest.raises(ValueError, match=r"not a raft\.statemachine snapshot"):
        applier.run(restore(1, b"the snapshot of another program"))


def test_an_assigned_application_replaces_the_first():
    applier, other = Applier(Ledger()), Ledger()
    applier.application = other
    applier.apply(1, INTERNAL + b"x")

    assert other.commands == [b"x"]
    assert applier.snapshot().endswith(other.snapshot())
