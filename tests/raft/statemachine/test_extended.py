"""An application of the user's beside a `kvstore.Replica`."""

import json
import warnings
from copy import deepcopy
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

import kvstore as kv
from raft.statemachine import (
    Applier,
    Extended,
    InlineStateMachine,
    MemoryStorage,
    Settings,
    for_extension,
)
from raft.statemachine.extended import required_version
from raft.testing import Cluster
from raft.testing.strategies import calls, fast_settings, play, scenarios
from tests.raft.statemachine.support import Ledger

pytestmark = pytest.mark.filterwarnings("error")


class Notes(Ledger):
    def state_digest(self):
        return self.snapshot()


class Alarm:
    """Uses every optional member, and records the calls."""

    supported_versions = (1, 2)
    time_from_version = 1

    def __init__(self):
        self.due, self.calls = None, []

    def apply(self, index, command, version, now):
        self.due = now + int(command)
        return b"%d" % version

    def next_deadline(self):
        return self.due

    def expire(self, index, now):
        self.due = None
        self.calls.append("expire")

    def upgrade(self, version):
        self.calls.append(version)

    def backup_restored(self, index):
        self.calls.append("restored")

    def snapshot(self):
        return json.dumps([self.due, self.calls]).encode()

    state_digest = snapshot

    def restore(self, data):
        self.due, self.calls = json.loads(data)


class Server:
    def __init__(self, application, storage=None, **options):
        self.application, self.storage, self.now = application, storage or MemoryStorage(), 0.0
        options |= {"initial": ["a"], "rng": Random(1), "settings": Settings(snapshot_entries=5)}
        self.machine = InlineStateMachine(application, "a", storage=self.storage, now=0, **options)
        self.run(3)

    def run(self, seconds):
        outcomes = []
        for _ in range(round(seconds * 10)):
            self.now += 0.1
            outcomes += self.machine.pump(self.now, print)
        return outcomes

    def call(self, data, method="submit"):
        getattr(self.machine, method)(data, self.now)
        return self.run(0.1)[0].result

    def store(self, command, method="submit"):
        return kv.decode_result(self.call(kv.encode_command(command), method))


def test_both_states_survive_a_restart():
    server = Server(Extended(kv.Replica(), Notes()))
    for _ in range(20):
        server.call(for_extension(b"note"))
        server.store(kv.Increment("n"))
    server = Server(Extended(kv.Replica(), Notes()), server.storage)

    assert server.machine.raft.snapshot.index > 10
    assert server.call(for_extension(b""), "query") == 20
    assert server.store(kv.Get("n"), "query").entry.value == b"20"
    assert isinstance(kv.decode_result(server.call(b"note")), kv.Unsupported)


def test_each_application_expires_at_its_own_deadline():
    server = Server(both := Extended(kv.Replica(), Alarm()))
    both.watches.watch(kv.WatchSpec(prefix="", actor=kv.UNRESTRICTED), 0)
    assert server.call(for_extension(b"3")) == b"2"
    server.store(kv.Put("k", b"", ttl=kv.seconds(1)))
    server.run(2)
    assert (both.store.get("k"), both.extension.calls) == (None, [2])
    server.run(2)

    assert both.extension.calls == [2, "expire"]
    assert sum(len(batch.events) for batch in both.watches.drain(0)) == 2


@pytest.mark.parametrize("make", [Alarm, Notes])
def test_a_restored_backup_reaches_both(make):
    server = Server(Extended(kv.Replica(), make()))
    session = server.store(kv.SessionOpen(ttl=kv.seconds(60))).session.id
    server = Server(Extended(kv.Replica(), make()), initial_state=server.machine.applier.backup())

    assert server.store(kv.SessionRenew((session,))).missing == (session,)
    assert make is Notes or server.application.extension.calls == [2, "restored"]


def test_a_base_that_is_no_replica_expires_and_is_restored_too():
    both = Extended(Alarm(), Alarm())
    both.apply(1, b"3", 1)
    both.expire(2, 3.0, 1)
    both.backup_restored(3, 1)

    assert (both.base.calls, both.extension.calls) == (["expire", "restored"], ["restored"])


def test_the_digest_covers_both():
    both = Extended(kv.Replica(), Notes())
    digests = {both.state_digest(1)}
    for index, command in enumerate([for_extension(b"x"), kv.encode_command(kv.Put("k", b""))], 1):
        both.apply(index, command, 1)
        digests.add(both.state_digest(1))
    assert len(digests) == 3


def test_before_its_version_the_extension_is_invisible():
    old, new = kv.Replica(), Extended(kv.Replica(), Notes(), from_version=2)

    assert new.apply(1, for_extension(b"x"), 1) == old.apply(1, for_extension(b"x"), 0.0)
    assert (new.snapshot(1), new.state_digest(1)) == (old.snapshot(), old.state_digest())


def test_an_existing_store_gains_an_extension():
    server = Server(kv.Replica())
    for _ in range(10):
        server.store(kv.Increment("n"))
    server = Server(Extended(kv.Replica(), Notes(), from_version=2), server.storage)

    assert server.call(for_extension(b"x")) == b"1"
    assert server.store(kv.Increment("n")).entry.value == b"11"


@pytest.mark.parametrize(
    ("make", "from_version", "remedy"),
    [(kv.Replica, 1, "above 1"), (lambda: Extended(kv.Replica(), Notes()), 2, "at most 1")],
    ids=["forgotten", "changed"],
)
def test_a_wrong_from_version_is_refused(make, from_version, remedy):
    server = Server(make())
    for _ in range(10):
        server.store(kv.Increment("n"))
    with pytest.raises(ValueError, match=f"`from_version` must be {remedy}"):
        Server(Extended(kv.Replica(), Notes(), from_version=from_version), server.storage)

    assert Server(make(), server.storage).store(kv.Increment("n")).entry.value == b"11"


def test_an_extension_has_no_time_before_it_asks_for_it():
    both = Extended(kv.Replica(), with_attributes(Alarm, time_from_version=2))
    both.apply(1, for_extension(b"3"), 1, 100.0)
    assert (both.next_deadline(1), both.next_deadline(2)) == (None, 3)


@pytest.mark.parametrize("make", [Notes, kv.Replica])
@pytest.mark.parametrize("size", [1, 7, 10_000])
def test_a_snapshot_is_fixed_at_its_first_chunk_and_may_be_split_anywhere(make, size):
    both, put = Extended(kv.Replica(), make()), kv.encode_command(kv.Increment("k"))
    copy = deepcopy(both)
    both.apply(1, for_extension(put), 1)
    digest, data = both.state_digest(1), b""
    for index, chunk in enumerate(both.snapshot_chunks(1), 1):
        data += chunk
        both.apply(2 * index, put, 1)
        both.apply(2 * index + 1, for_extension(put), 1)
    copy.restore_chunks([data[at : at + size] for at in range(0, len(data), size)], 1)

    assert both.concurrent_snapshots
    assert copy.state_digest(1) == digest != both.state_digest(1)
    with pytest.raises(ValueError, match="ends within"):
        copy.restore(data[:13], 1)


def test_plain_applications_nest_and_ask_for_nothing():
    server = Server(Extended(Ledger(), Extended(Ledger(), inner := Ledger())))
    server.call(for_extension(for_extension(b"x")))

    assert inner.commands == [b"x"]
    assert Applier(Extended(Ledger(), Ledger())).status() == Applier(Ledger()).status()
    assert not server.application.concurrent_snapshots


def test_a_failure_of_the_extension_releases_the_view_of_the_base():
    def chunks(self):
        with view:
            yield b""

    view = kv.Store().view()
    base = with_attributes(kv.Replica, snapshot_chunks=chunks)
    with pytest.raises(TypeError) as _traceback:
        Extended(base, with_attributes(Notes, snapshot=str)).snapshot(1)
    with pytest.raises(ValueError, match="the view is closed"):
        view.batches()


def with_attributes(base, **attributes):
    return type("Mine", (base,), attributes)()


@pytest.mark.parametrize(
    ("declared", "first", "common"), [((2, 3), 1, (2, 3)), ((2, 3), 2, (1, 3)), ((1, 3), 2, (1, 3))]
)
def test_the_supported_versions(declared, first, common):
    extension = with_attributes(Alarm, supported_versions=declared)
    assert Extended(kv.Replica(), extension, from_version=first).supported_versions == common


def versions(low, high):
    return with_attributes(Alarm, supported_versions=(low, high))


@pytest.mark.parametrize(
    ("extension", "first"),
    [
        (lambda: versions(1, 2), 2),
        (lambda: versions(2, 3), 3),
        (lambda: Extended(versions(1, 2), Notes()), 2),
        (lambda: Extended(Notes(), versions(1, 2)), 2),
    ],
)
def test_a_change_for_the_version_that_adds_the_extension_is_refused(extension, first):
    with pytest.raises(ValueError, match=rf"Mine .* declare \({first}, {first + 1}\)"):
        Extended(kv.Replica(), extension(), from_version=first)


@pytest.mark.parametrize(
    "extension",
    [Notes, lambda: versions(2, 2), lambda: Extended(Notes(), Notes(), from_version=2)],
)
def test_an_unchanged_extension_does_not_warn(extension):
    assert Extended(kv.Replica(), extension(), from_version=2).supported_versions == (1, 2)


@pytest.mark.parametrize(("base", "extension"), [(2, 3), (3, 2)])
def test_a_version_that_the_other_application_lacks_warns(base, extension):
    with pytest.warns(RuntimeWarning, match="version 3 of Mine is never activated"):
        both = Extended(versions(1, base), versions(2, extension), from_version=2)

    assert both.supported_versions == (1, 2)


def test_a_request_requires_the_versions_of_the_extensions_that_it_passes():
    inner = Extended(Notes(), Extended(Notes(), Notes()), from_version=3)
    both, data, found = Extended(kv.Replica(), inner, from_version=2), b"x", []
    for _ in range(5):
        found.append(required_version(both, data))
        data = for_extension(data)

    assert found == [1, 2, 3, 3, 3]
    assert required_version(kv.Replica(), data) == 1


class Mirror(Alarm):
    """Counts its calls in the store, twice each."""

    def __init__(self, replica, time=lambda now: now):
        super().__init__()
        self.replica, self.time = replica, time

    def count(self, index, now):
        for _ in range(2):
            self.replica.apply(index, kv.encode_command(kv.Increment("n")), self.time(now))

    def apply(self, index, command, version, now):
        self.count(index, now)
        return super().apply(index, command, version, now)

    def expire(self, index, now):
        self.count(index, now)
        super().expire(index, now)

    def backup_restored(self, index, now):
        self.count(index, now)


def mirrored(*, level=None, **options):
    replica = kv.Replica(feature_level=level)
    return Extended(replica, Mirror(replica, **options))


def test_one_entry_changes_both_states():
    server = Server(both := mirrored())
    both.watches.watch(kv.WatchSpec(key="n", actor=kv.UNRESTRICTED), 0)
    session = server.store(kv.SessionOpen(ttl=kv.seconds(5))).session.id
    server.call(for_extension(b"1"))
    server.run(2)
    server.store(kv.Increment("n"))
    revisions = [event.revision for batch in both.watches.drain(0) for event in batch.events]

    assert len(revisions) == 5
    assert revisions == sorted(set(revisions))
    assert both.store.session(session)
    restored = Server(mirrored(), initial_state=server.machine.applier.backup())
    assert restored.application.store.get("n").value == b"7"
    assert Server(mirrored(), server.storage).application.store.get("n") == both.store.get("n")


@pytest.mark.parametrize("time", [lambda _: 0.0, lambda now: now * 1000, lambda now: now + 1e9])
def test_a_wrong_time_from_the_extension_warns_once_at_level_4(time):
    server = Server(mirrored(level=4, time=time))
    with warnings.catch_warnings(record=True, action="always") as caught:
        server.call(for_extension(b"1"))
        server.run(2)

    [warning] = caught
    assert "pass on the `index` and `now`" in str(warning.message)
    assert warning.filename == __file__
    assert server.application.store.get("n").value == b"4"


@pytest.mark.parametrize(
    "call", [lambda both: both.expire(9, 8.0, 1), lambda both: both.backup_restored(9, 1, 8.0)]
)
def test_a_wrong_time_outside_a_command_warns(call):
    both = mirrored(time=lambda now: now + 1)
    both.extension.due = 1
    with pytest.warns(RuntimeWarning, match="now=9.0 at index 9, but the cluster's time is 8.0"):
        call(both)


def test_a_replicas_time_goes_back_only_with_a_restore():
    replica, noop = kv.Replica(), kv.encode_command(kv.Noop())
    snapshot = replica.snapshot()
    replica.apply(1, noop, 9.0)
    replica.restore(snapshot, 2.0)
    replica.apply(1, noop, 3.0)
    with pytest.warns(RuntimeWarning, match="can expire early"):
        replica.apply(2, noop, 2.0)


@pytest.mark.parametrize(
    ("misuse", "message"),
    [
        (lambda: Extended(kv.Replica(), Ledger()), "Ledger must have a method `state_digest`"),
        (lambda: Extended(kv.Replica, Notes()), "not the class"),
        (lambda: Extended(Extended(Notes(), Notes()), Notes()), "already extended"),
        (lambda: Extended(Notes(), with_attributes(Notes, load_checkpoint=id)), "checkpoints"),
        (lambda: Extended(Notes(), with_attributes(Notes, restore=None)), "method `restore`"),
        (lambda: Extended(Notes(), Notes(), from_version=0), "positive integer"),
        (lambda: Extended(Notes(), Alarm(), from_version=3), "no common version"),
        (lambda: for_extension("text"), "must be bytes"),
        (
            lambda: Extended(Notes(), with_attributes(Notes, snapshot=str)).snapshot(1),
            "`Mine.snapshot` must return bytes",
        ),
        (
            lambda: Extended(Notes(), with_attributes(Alarm, next_deadline=str)).next_deadline(1),
            "`Mine.next_deadline` must return seconds",
        ),
    ],
)
def test_misuse_is_refused(misuse, message):
    with pytest.raises((TypeError, ValueError), match=message):
        misuse()


@pytest.mark.simulation
@fast_settings(max_examples=10)
@given(scenarios(calls("submit", st.sampled_from([for_extension(b"1"), for_extension(b"0")]))))
def test_replicas_whose_extension_writes_keys_agree_under_faults(scenario):
    play(scenario, Cluster(mirrored, seed=1))


COMMANDS = [for_extension(b"1"), kv.encode_command(kv.Put("k", b"v", ttl=kv.seconds(1)))]


@pytest.mark.simulation
@fast_settings(max_examples=10)
@given(scenarios(calls("submit", st.sampled_from(COMMANDS))), st.sampled_from([1, 2]))
def test_the_replicas_agree_under_faults(scenario, first):
    def make():
        alarm = with_attributes(Alarm, supported_versions=(first, 2))
        return Extended(kv.Replica(), alarm, from_version=first)

    play(scenario, Cluster(make, seed=1))
