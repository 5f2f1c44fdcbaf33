"""What a stopped server's log shows before it is applied."""

from random import Random

from raft import Configuration, Snapshot, Stored
from raft.entries import Entries, Entry, EntryKind
from raft.statemachine import InlineStateMachine, MemoryStorage
from raft.statemachine.replicated.clock import stamp
from raft.statemachine.replicated.control import ACTIVATE, APPLICATION, control_entry
from raft.statemachine.replicated.state import INTERNAL
from raft.statemachine.stored_log import (
    state_starts_with,
    stored_commands,
    stored_control,
    stored_members,
)


class Notes:
    def apply(self, index, command):
        return b""

    def snapshot(self):
        return b"notes"

    def restore(self, data):
        pass


def log_of(*commands, takes_snapshot=False):
    log = MemoryStorage()
    server = InlineStateMachine(Notes(), "a", storage=log, initial=["a"], rng=Random(1), now=0.0)
    for command in commands:
        server.submit(command, 0.0)
    for now in 0.0, 2.0:
        list(server.pump(now, send=print))
    if takes_snapshot:
        server.take_snapshot(2.0)
        list(server.pump(2.0, send=print))
    return log.load()


def entries(*payloads):
    return Entries.of(Entry(1, index, each) for index, each in enumerate(payloads, 100))


def test_only_the_applications_commands_are_yielded():
    own = entries(stamp(1, 0.5), stamp(1, 0.5) + INTERNAL + b"expire")

    assert list(stored_commands(log_of(b"one", b"two"))) == [b"one", b"two"]
    assert list(stored_commands(Stored(entries=own))) == [b"expire"]


def test_the_versions_include_an_activation_after_the_snapshot():
    snapshot = log_of(b"one", takes_snapshot=True).snapshot
    later = entries(INTERNAL, stamp(1, 0.5) + control_entry(ACTIVATE, APPLICATION, 2, True))

    assert stored_control(Stored(snapshot=snapshot)).version(APPLICATION) == 1
    assert stored_control(Stored(snapshot=snapshot, entries=later)).version(APPLICATION) == 2


def test_the_members_are_those_of_the_latest_configuration():
    grown = Configuration(voters=["a"], learners=["b"])
    log = Entries.of(
        [Entry(1, 2, b"", EntryKind.CONFIGURATION, grown), Entry(1, 3, b"", EntryKind.EMPTY)]
    )

    def after_snapshot(index):
        snapshot = Snapshot(index, 1, Configuration(voters=["c"]), index, b"")
        return stored_members(Stored(snapshot=snapshot, entries=log))

    assert stored_members(Stored()) == ()
    assert stored_members(Stored(entries=log)) == after_snapshot(1) == ("a", "b")
    assert after_snapshot(4) == ("c",)


def test_a_snapshot_shows_how_the_applications_state_begins():
    snapshot = log_of(b"one", takes_snapshot=True).snapshot

    assert state_starts_with(snapshot, b"note")
    assert not state_starts_with(snapshot, b"otes")
    assert not state_starts_with(Snapshot(1, 1, snapshot.configuration, 1, b"notes"), b"note")
