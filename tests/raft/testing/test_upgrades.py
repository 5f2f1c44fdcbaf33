"""The guide's test of a rolling upgrade finds wrong releases, and passes correct ones."""

import json
import pickle
import re
from pathlib import Path

import pytest
from hypothesis import Phase, seed

import kvstore as kv
from raft.statemachine import Extended, for_extension
from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import (
    Call,
    Compact,
    Crash,
    Isolate,
    Propose,
    Redeploy,
    Restart,
    Upgrade,
    Wait,
    play,
)
from tests.raft.catalogue.applications import Carts, ViewSharesLists

GUIDE = Path(__file__).parents[3] / "docs/how-to/simulators.md"
AMOUNTS = [b"1", b"5000"]
ROLLOUT = [*map(Redeploy, ["n1", "n2", "n3"])]

adds_a_field = pytest.mark.filterwarnings("ignore:the application's initial state")


class Total:
    value = 0

    def apply(self, index, command):
        self.value += int(command)
        return b"ok"

    def query(self, query):
        return self.value

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)

    state_digest = snapshot


def capped(versions, first):
    class CappedTotal(Total):
        supported_versions = versions

        def apply(self, index, command, version):
            if version >= first and len(command) > 3:
                return b"too large"
            return super().apply(index, command)

    return CappedTotal


def extended(kind):
    return lambda: Extended(kv.Replica(), kind(), from_version=2)


class Jobs:
    def __init__(self):
        self.state = {"jobs": []}

    def apply(self, index, command):
        self.state["jobs"].append(command.decode())

    def query(self, query):
        return len(self.state["jobs"])

    def snapshot(self):
        return json.dumps(self.state).encode()

    def restore(self, data):
        self.state = type(self)().state | json.loads(data)

    state_digest = snapshot


class Labels(Jobs):
    def __init__(self):
        self.state = {"jobs": [], "labels": {}}


class VersionedLabels(Jobs):
    supported_versions = (1, 2)

    def upgrade(self, version):
        self.state["labels"] = {}

    def apply(self, index, command, version):
        super().apply(index, command)
        if version >= 2:
            self.state["labels"][command.decode()] = index


class PickledJobs(Jobs):
    """Changes the format of its snapshots, but not its digest."""

    supported_versions = (1, 2)

    def apply(self, index, command, version):
        super().apply(index, command)

    def snapshot(self, version):
        return super().snapshot() if version < 2 else pickle.dumps(self.state)

    def restore(self, data, version):
        self.state = (json if version < 2 else pickle).loads(data)


FOR_EXTENSION = [*map(for_extension, AMOUNTS)]
PUT = kv.encode_command(kv.Put("key", b"value", ttl=kv.seconds(3)))
MISTAKES = {
    "range": (
        (extended(Total), extended(capped((2, 2), 2)), FOR_EXTENSION),
        "needs a new version.* already supports version 2. Extend `supported_versions` to 3",
    ),
    "digest": ((Jobs, Labels, AMOUNTS), "digest needs a new version"),
    "query": (
        (Total, type("Doubled", (Total,), {"query": lambda self, _: 2 * self.value}), AMOUNTS),
        "the query .* a changed result needs a new version",
    ),
    "view": ((Carts, ViewSharesLists, [b"1", b"2"]), "changed by later commands.* immutable view"),
}
CORRECT = {
    "range": (extended(Total), extended(capped((2, 3), 3)), FOR_EXTENSION),
    "digest": (Jobs, VersionedLabels, AMOUNTS),
    "view": (Carts, Carts, [b"1", b"2"]),
    "lower bound": (capped((1, 2), 2), capped((2, 3), 2), AMOUNTS),
    "pickle": (Jobs, PickledJobs, AMOUNTS),
    "new extension": (kv.Replica, extended(Total), [PUT, *FOR_EXTENSION]),
}


def run_the_guides_test(old, new, commands, number, examples=100):
    (source,) = re.findall(
        r"(?ms)^```python\n([^`]*def test_the_upgrade.*?)^```", GUIDE.read_text()
    )
    source = source.replace("from total import Total", "").replace('[b"1", b"5000"]', "payloads")
    options = {"max_examples": examples, "database": None, "phases": [Phase.generate]}
    names = {"Total": Total, "payloads": commands, "options": options}
    exec(source.replace("fast_settings()", "fast_settings(**options)"), names)
    names |= {"Total": old, "CappedTotal": new}
    seed(number)(names["test_the_upgrade"])()


@pytest.mark.slow
@pytest.mark.parametrize(("releases", "cause"), MISTAKES.values(), ids=MISTAKES)
@adds_a_field
def test_the_guides_test_names_the_mistake(releases, cause):
    with pytest.raises(InvariantBroken, match=cause):
        run_the_guides_test(*releases, 1)


@pytest.mark.slow
@pytest.mark.parametrize("releases", CORRECT.values(), ids=CORRECT)
def test_the_guides_test_passes_a_correct_release(releases):
    run_the_guides_test(*releases, 1, examples=10)


def upgrade(old, new, steps):
    play(steps, Cluster(lambda birth: new() if birth.upgraded else old(), seed=1))


@adds_a_field
def test_a_changed_digest_needs_a_version():
    with pytest.raises(InvariantBroken, match="new release differ: a changed digest needs a new"):
        upgrade(Jobs, Labels, [Propose(b"1"), *ROLLOUT])


@pytest.mark.parametrize("faults", [[], [Crash("n2"), Isolate("n3")]])
def test_a_release_may_drop_the_versions_below_the_active_one(faults):
    steps = [Propose(b"1"), *faults, *ROLLOUT, Upgrade()]

    upgrade(capped((1, 2), 2), capped((2, 3), 2), steps)
    with pytest.raises(InvariantBroken, match="supports versions 3 to 3"):
        upgrade(capped((1, 2), 2), capped((3, 3), 2), steps)


def test_a_new_version_must_keep_the_old_results():
    with pytest.raises(
        InvariantBroken, match="new one must keep the old result while `version < 2"
    ):
        upgrade(Total, capped((1, 2), 1), [Propose(b"5000"), *ROLLOUT])


@pytest.mark.slow
@adds_a_field
def test_a_changed_digest_is_named_without_any_command():
    with pytest.raises(InvariantBroken, match="digest needs a new version"):
        upgrade(Jobs, Labels, [Redeploy("n1"), Wait(60.0)])


def test_the_releases_are_suspected_if_upgraded_servers_differ():
    class Silent:
        value, factor = 0, 1
        query, snapshot, restore = Total.query, Total.snapshot, Total.restore

        def apply(self, index, command):
            self.value += self.factor * int(command)

    class CompactOne:
        def happen(self, cluster):
            cluster.compact("n1")

    steps = [Propose(b"1"), CompactOne(), *ROLLOUT, Wait(3.0), Call("n1", "query", (b"",))]
    with pytest.raises(InvariantBroken, match="If the releases differ instead: a changed result"):
        upgrade(Silent, type("Doubled", (Silent,), {"factor": 2}), steps)


@adds_a_field
def test_snapshots_that_differ_between_releases_only_warn():
    def without_digest(kind):
        methods = ("__init__", "apply", "snapshot", "restore")
        return type(kind.__name__, (), {name: getattr(kind, name) for name in methods})

    steps = [Propose(b"1"), Redeploy("n1"), Wait(3.0), Compact(), Restart("n1")]
    with pytest.warns(UserWarning, match="snapshots differ"):
        upgrade(without_digest(Jobs), without_digest(Labels), steps)
