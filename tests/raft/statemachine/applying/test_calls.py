"""How the application's methods receive `version` and `now`."""

from functools import cache, wraps
from inspect import signature
from random import Random
from types import SimpleNamespace

import pytest

from raft.statemachine import (
    Applier,
    DigestMismatch,
    InlineStateMachine,
    MemoryStorage,
    ReplicatedStateMachine,
    RequestCompleted,
    Settings,
)
from raft.testing import Cluster

VERSIONS, TIME = {"supported_versions": (1, 3)}, {"time_from_version": 1}


def application(**members):
    usual = {"apply": lambda index, command: None, "snapshot": lambda: b"", "restore": len}
    return SimpleNamespace(**usual | members)


def start(application, storage=None):
    """Return a leader whose cluster's time is 0 at 5.0."""
    options = {"rng": Random(1), "initial": ["a"], "storage": storage or MemoryStorage()}
    server = InlineStateMachine(application, "a", now=0.0, **options)
    for now in (0.0, 5.0):
        server.pump(now, print)
    return server


def result(server, method, now=7.0):
    getattr(server, method)(b"x", now)
    (outcome,) = server.pump(now, print)
    return outcome.result


def show(*values):
    return repr(values).encode()


def forwarding(method):
    return wraps(method)(lambda *args, **kwargs: method(*args, **kwargs))  # noqa: PLW0108


@pytest.mark.parametrize(
    ("apply", "declared", "expected"),
    [
        (lambda i, c, version: show(version), VERSIONS, (3,)),
        (lambda i, c, version, /: show(version), VERSIONS, (3,)),
        (lambda i, c, v: show(v), VERSIONS, (3,)),
        (lambda i, c, *, version: show(version), VERSIONS, (3,)),
        (lambda i, c, other=0, version=1: show(other, version), VERSIONS, (0, 3)),
        (lambda *args: show(*args[2:]), VERSIONS, (3,)),
        (lambda *args, version: show(*args[2:], version), VERSIONS, (3,)),
        (lambda i, c, **options: show(options), VERSIONS, ({"version": 3},)),
        (forwarding(lambda i, c, *, version: show(version)), VERSIONS, (3,)),
        (wraps(lambda i, c: None)(lambda i, c, v, **_: show(v)), VERSIONS, (3,)),
        (cache(lambda i, c, *, version: show(version)), VERSIONS, (3,)),
        (lambda i, c, now: show(now), TIME, (2.0,)),
        (lambda i, c, **options: show(options), TIME, ({"now": 2.0},)),
        (lambda i, c, v, now: show(v, now), VERSIONS | TIME, (3, 2.0)),
        (lambda i, c, now, version: show(version, now), VERSIONS | TIME, (3, 2.0)),
        (lambda i, c, *, version, now: show(version, now), VERSIONS | TIME, (3, 2.0)),
        (lambda i, c, version: show(version), {}, (1,)),
        (lambda i, c, version="own": show(version), {}, ("own",)),
    ],
)
def test_the_forms_of_apply(apply, declared, expected):
    assert result(start(application(apply=apply, **declared)), "submit") == show(*expected)


@pytest.mark.parametrize(
    ("apply", "declared"), [(lambda i, c: b"ok", {}), (lambda i, c, now: b"ok", TIME)]
)
def test_an_apply_that_cannot_take_its_version_warns_at_startup_and_works(apply, declared):
    with pytest.warns(RuntimeWarning, match="`apply` cannot take the version"):
        server = start(application(apply=apply, **VERSIONS, **declared))

    assert result(server, "submit") == b"ok"


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        (lambda query, version: version, 3),
        (lambda version: version, b"x"),
        (lambda query, **options: options, {}),
        (wraps(lambda query, version: None)(lambda query: "supplied"), "supplied"),
        (b"x".count, 1),
    ],
)
def test_the_forms_of_query(query, expected):
    server = start(application(apply=lambda i, c, version: None, query=query, **VERSIONS))

    assert result(server, "query") == expected


@pytest.mark.parametrize(
    "query", [lambda query, version=None: version, lambda query, *, version=1: version]
)
def test_an_optional_version_is_refused_beside_supported_versions(query):
    with pytest.raises(TypeError, match="query` would receive the cluster's version"):
        start(application(apply=lambda i, c, v: None, query=query, **VERSIONS))

    assert result(start(application(query=query)), "query") == query(b"")


def test_a_digest_with_an_optional_version_warns_unless_it_is_the_snapshot():
    class Aliased(New):
        state_digest = snapshot = WithDefault.state_digest

    Applier(Aliased())
    with pytest.warns(RuntimeWarning, match="`WithDefault.state_digest` would receive"):
        Applier(WithDefault())


class Recorder:
    supported_versions, time_from_version = (1, 3), 1

    def __init__(self):
        self.calls, self.deadline = {}, 1.0

    def record(self, name, value, result=None):
        self.calls.setdefault(name, []).append(value)
        return result

    def apply(self, index, command, *, version, now):
        self.record("apply", version)

    def upgrade(self, *, version):
        self.record("upgrade", version)

    def next_deadline(self, *, version):
        return self.record("next_deadline", version, self.deadline)

    def expire(self, index, version, now):
        self.deadline = self.record("expire", version)

    def snapshot(self, *, version):
        return self.record("snapshot", version, b"state")

    def restore(self, data, now, version):
        self.record("restore", version)

    def load_checkpoint(self):
        return None

    def save_checkpoint(self, checkpoint, version):
        self.record("save_checkpoint", version)

    def append_checkpoint(self, increment, version):
        self.record("append_checkpoint", version)


def test_every_method_receives_the_version_by_name():
    first, second, storage = Recorder(), Recorder(), MemoryStorage()
    result(start(first, storage), "submit")
    start(second, storage)

    assert first.calls.pop("upgrade") == [2, 3]
    assert {name: values[-1] for name, values in (first.calls | second.calls).items()} == {
        **dict.fromkeys(("apply", "next_deadline", "expire", "snapshot", "restore"), 3),
        **dict.fromkeys(("save_checkpoint", "append_checkpoint"), 3),
    }


class Old:
    value = 0

    def apply(self, index, command, version=1):
        self.value += int(command)

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data.split()[-1])

    state_digest = snapshot


class New(Old):
    supported_versions = (1, 2)

    def snapshot(self, version):
        return (b"%d" if version == 1 else b"v2 %d") % self.value

    state_digest = snapshot


class WithDefault(New):
    def state_digest(self, version=1):
        return self.snapshot(version)


class OnPreviousRelease(WithDefault):
    """Shoal 0.6 passes no version to `state_digest`."""

    def state_digest(self):
        return super().state_digest()


def mismatches(kinds, corrupt=None):
    def make(birth):
        options = {"rng": birth.rng, "now": birth.now, "stored": birth.stored}
        application, settings = kinds[int(birth.name[1]) - 1](), Settings(digest_interval=0.5)
        return InlineStateMachine(application, birth.name, settings=settings, **options)

    cluster = Cluster(make, seed=1, check=False)
    cluster.start(3)
    cluster.elect("n1")
    if corrupt:
        cluster.machines[corrupt].machine.application.value = 100
    cluster.call("n1", "submit", b"1")
    cluster.run(2)
    assert cluster.events(RequestCompleted)
    return {event.server for event in cluster.events(DigestMismatch)}


@pytest.mark.parametrize(
    "kinds",
    [
        (Old, Old, New),
        (Old, Old, WithDefault),
        (OnPreviousRelease, OnPreviousRelease, WithDefault),
        (OnPreviousRelease, WithDefault, WithDefault),
    ],
)
@pytest.mark.filterwarnings("ignore:.*optional parameter `version`")
def test_no_healthy_server_diverges_during_an_upgrade(kinds):
    assert mismatches(kinds) == set()


@pytest.mark.parametrize("kinds", [(Old, Old, New), (Old, Old, WithDefault), (WithDefault,) * 3])
@pytest.mark.filterwarnings("ignore:.*optional parameter `version`")
def test_a_versioned_digest_still_reveals_a_diverged_server(kinds):
    assert mismatches(kinds, corrupt="n3") == {"n3"}


def test_the_simulator_passes_the_version_to_the_digest():
    cluster = Cluster(New, seed=1)
    cluster.start(3)
    cluster.elect("n1")
    cluster.call("n1", "submit", b"1")
    cluster.run(1)

    assert len(cluster.events(RequestCompleted)) == 1


def test_the_server_shows_its_application_and_its_parameters():
    state = Old()
    own, inherited = (signature(each) for each in (InlineStateMachine, ReplicatedStateMachine))

    assert InlineStateMachine[Old](state, "a", rng=Random(1), now=0).application is state
    assert Applier[Old](state).application is state
    assert own.parameters.keys() ^ inherited.parameters.keys() == {
        *("application", "snapshots", "status")
    }
