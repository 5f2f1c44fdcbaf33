"""A simulated run judges the application that the servers run."""

import gc
import warnings
from collections import Counter
from contextlib import suppress
from functools import partial
from itertools import count

import pytest
from hypothesis import HealthCheck, given, seed, settings

from raft import Config, SnapshotInstalled
from raft.statemachine import Applier, InlineStateMachine, Settings, VersionActivated
from raft.testing import Chaos, Cluster, GroupChaos, InvariantBroken, strategies
from raft.testing.strategies import (
    Call,
    Compact,
    Conditions,
    CrashSoon,
    Heal,
    Isolate,
    IsolateDuringTransfer,
    Overlap,
    Propose,
    Reboot,
    Restart,
    SendSnapshot,
    Upgrade,
    Wait,
    play,
    scenarios,
)
from tests.raft.catalogue import applications as apps
from tests.raft.catalogue.drivers import Driver, Total

ONE, TWO, READ = Propose(b"1"), Propose(b"2"), Call("n3", "query", (b"1",))
LAG = [ONE, Isolate("n3"), Wait(3.0), ONE, TWO]
RESTART = [ONE, Compact(), Restart("n3"), Wait(3.0), TWO, Compact()]


def run(steps, make, **options):
    cluster = Cluster(make, seed=1, **options)
    play(steps, cluster)
    return cluster


def inline(kind, birth):
    options = {"rng": birth.rng, "now": birth.now, "stored": birth.stored}
    return InlineStateMachine(
        kind(), birth.name, birth.config, settings=Settings(snapshot_entries=3), **options
    )


class Mapping(dict, Total):
    """Has no signature."""


@pytest.mark.parametrize("make", [Total, partial(Total), lambda *_: Total(), Mapping])
def test_an_application_is_all_that_a_test_needs(make):
    cluster = Cluster(make, seed=1)

    (asked,) = play([ONE, TWO, READ], cluster)

    assert (asked.answer, cluster.application("n2").value) == (b"3", 3)


def test_misuse_names_the_remedy():
    with pytest.raises(TypeError, match="not an instance of Total"):
        run([], Total())
    with pytest.raises(TypeError, match="Bank needs arguments: pass `lambda birth"):
        run([], apps.Bank)
    with pytest.raises(TypeError, match="omit `application`"):
        run([], Total, application=Total)
    with pytest.raises(AttributeError, match="as the first argument"):
        play([READ], Cluster(seed=1, application=Total))
    with pytest.raises(TypeError, match="saves its own checkpoints"):
        run([], Total).checkpoint("n1")


@pytest.mark.parametrize("streaming", [False, True])
@pytest.mark.parametrize(
    ("kind", "message"),
    [
        (
            apps.RestoreMerges,
            r"n3's .* at index (\d+) differs.* n3 restored a snapshot at index \1",
        ),
        (apps.GeneratesAnId, "differs: its digest .* No restore preceded this"),
        (apps.QueryChangesState, "after a query"),
        (apps.RestoreKeepsCache, "the query b'1' at index .* True on n3 but False"),
        (apps.TimerNotRestored, "its next deadline"),
        (apps.TrustsChunkBoundaries, "n3 restored a snapshot"),
    ],
)
def test_a_failure_says_what_differs_and_when(kind, message, streaming):
    steps = [ONE, READ, *LAG[1:], SendSnapshot(), READ, Call("n3", "query", (b"2",))]

    run(steps, kind.__base__, streaming=streaming)
    play(steps, Cluster(kind, seed=1, check=False), heals=False)
    with pytest.raises(InvariantBroken, match=message):
        run(steps, kind, streaming=streaming)


@pytest.mark.parametrize("is_plain", [False, True])
def test_the_first_index_of_a_batch_that_differs_is_reported(is_plain):
    indexes = []

    class Diverging(apps.Seats):
        def ticket(self, index):
            indexes.append(index)
            return len(indexes)

    cluster = Cluster(seed=1, application=Diverging) if is_plain else Cluster(Diverging, seed=1)
    cluster.poll_delay = 0.01
    with pytest.raises(InvariantBroken) as caught:
        play([Overlap(3), ONE, TWO, Propose(b"3")], cluster)

    assert f"at index {indexes[0]} differs" in str(caught.value)


@pytest.mark.parametrize("options", [{}, {"application": lambda: Applier(apps.Seats())}])
def test_the_application_inside_a_custom_server_is_judged(options):
    steps = [*LAG, SendSnapshot()]

    run(steps, partial(inline, apps.Seats), **options)
    with pytest.raises(InvariantBroken, match="n3 restored a snapshot"):
        run(steps, partial(inline, apps.SnapshotOmitsField), **options)


def test_a_driver_cannot_swallow_the_failure():
    class Careless(Driver):
        def __init__(self, birth):
            super().__init__(birth)
            self.applier.application = apps.GeneratesAnId()
            self.applier.digested.add("application")

        def poll(self):
            with suppress(AssertionError):
                return super().poll()

    with pytest.raises(InvariantBroken, match="its digest"):
        play([ONE], Cluster(Careless, seed=1), heals=False)


@pytest.mark.parametrize("argument", ["make", "application"])
def test_the_final_states_are_compared(argument):
    digested, plain = (Cluster(seed=1, **{argument: kind}) for kind in (apps.Seats, Total))
    for cluster in (digested, plain):
        play([ONE], cluster)
    digested.application("n2").sold = plain.application("n2").value = 7

    with pytest.raises(InvariantBroken, match="n2's application state"):
        play([], digested, heals=False)
    with pytest.warns(UserWarning, match="state_digest"):
        play([], plain, heals=False)


@pytest.mark.parametrize("argument", ["make", "application"])
def test_unequal_snapshots_need_a_digest(argument):
    numbers = count()

    class Padded(Total):
        def snapshot(self):
            return b" " * next(numbers) + b"%d" % self.value

        def apply(self, index, command):
            self.value += 1

    play(RESTART, Cluster(seed=1, **{argument: apps.Seats}))
    with pytest.warns(UserWarning, match="state_digest"):
        play(RESTART, Cluster(seed=1, **{argument: Padded}))


@pytest.mark.parametrize(
    "result",
    [
        lambda self, _: (self.jobs, 1),
        lambda self, _: (self.jobs, [object()]),
        lambda self, _: [float("nan")],
        lambda self, _: (job for job in self.jobs),
        lambda self, _: {}[self],
    ],
)
def test_a_query_may_return_any_object(result):
    run([READ, ONE, READ, *RESTART], type("Unusual", (apps.Queue,), {"query": result}))


def test_replicas_may_adopt_the_leaders_initial_data_but_not_halt():
    def make(values, birth):
        application = apps.Seats()
        application.sold = values[birth.name == leader]
        return application

    leader = run([], apps.Seats).leader

    assert run([ONE], partial(make, (1, 5))).application("n3").sold == 6
    with pytest.raises(InvariantBroken, match="has stopped: the application started with other"):
        run([ONE], partial(make, (10**500, 5)))


@pytest.mark.parametrize(
    ("steps", "config", "count"),
    [
        ([Compact(), Heal()], None, 1),
        ([Compact(), Heal()], Config(), 0),
        ([SendSnapshot()], Config(), 1),
    ],
)
def test_when_a_lagging_server_receives_a_snapshot(steps, config, count):
    cluster = Cluster(seed=1, config=config, application=apps.Seats)

    play([*LAG, *steps], cluster)

    assert len(cluster.events(SnapshotInstalled)) == count
    assert cluster.counts["snapshots restored over existing state"] == count


def test_compact_skips_a_custom_server_without_that_method():
    assert run([ONE, Compact()], Driver).machine("n1").snapshot is None


def test_a_scenario_with_an_upgrade_starts_at_the_earlier_version():
    steps = [ONE, Restart("n3"), Wait(3.0), READ]
    cluster = Cluster(apps.Prices, seed=1)

    assert [each.answer for each in play([*steps, Upgrade(), READ], cluster)] == [1, 100]
    assert len(cluster.events(VersionActivated)) == 3
    assert play(steps, Cluster(apps.Prices, seed=1))[0].answer == 100
    play([Upgrade()], Cluster(seed=1))


@pytest.mark.slow
@pytest.mark.parametrize("methods", [{}, {"close": None}])
def test_a_crash_interrupts_a_transaction(methods, tmp_path):
    def crash(base):
        kind = type("Planted", (base,), methods)
        cluster = Cluster(lambda birth: kind(tmp_path / (base.__name__ + birth.name)), seed=1)
        play([ONE, Restart("n2"), Wait(3.0), CrashSoon("n3", 20), TWO], cluster)
        return cluster.counts["crashes before a checkpoint"]

    with warnings.catch_warnings(action="ignore", category=ResourceWarning):
        assert crash(apps.Bank) == 1
        with pytest.raises(InvariantBroken, match="n3 restored a checkpoint at index"):
            crash(apps.CommitsWithoutCheckpoint)
        gc.collect()


def test_overlapping_calls_are_pending_together():
    first, second, third = play([Overlap(2), READ, READ, READ], Cluster(Total, seed=1))

    assert second.called < first.returned < third.called


def test_a_leader_that_is_isolated_during_a_transfer_still_leads():
    cluster, step = Cluster(Total, seed=1), IsolateDuringTransfer()

    play([step], cluster, heals=False)

    assert sum(cluster.machine(name).leader == name for name in cluster.names) == 2
    play([step, Restart("n1"), step], Cluster(Total, seed=1), servers=1)


def test_a_reboot_sets_the_clock_and_lossy_links_recover():
    cluster = run([Reboot("n2", 5000.0), Conditions(loss=1.0), Wait(3.0)], Total)

    assert cluster.machines["n2"].machine.now == pytest.approx(5010, abs=3)
    assert cluster.counts["lost messages"]


@pytest.mark.slow
def test_generated_scenarios_reach_and_report_each_condition(monkeypatch):
    events = []
    monkeypatch.setattr(strategies, "event", events.append)

    @seed(1)
    @settings(
        max_examples=30, deadline=None, database=None, suppress_health_check=list(HealthCheck)
    )
    @given(scenarios(*apps.USES))
    def generate(scenario):
        run(scenario, apps.Seats)

    generate()

    assert {event for event, times in Counter(events).items() if times >= 3} >= {
        "clock changes",
        "duplicated messages",
        "lost messages",
        "overlapping calls",
        "reordered messages",
        "snapshots restored over existing state",
    }


@pytest.mark.slow
@pytest.mark.parametrize("kind", [apps.Seats, apps.Queue, apps.Prices, apps.Leases])
def test_correct_applications_pass_chaos(kind, seed):
    Chaos(seed, make=kind, steps=1500).play()
    GroupChaos(seed, application=kind).play(25)


@pytest.mark.slow
def test_chaos_finds_an_incomplete_snapshot():
    with pytest.raises(InvariantBroken, match="restored a snapshot"):
        all(Chaos(number, make=apps.SnapshotOmitsField).play() is None for number in range(20))


def test_chaos_compacts_nothing_while_no_server_runs():
    assert Chaos(1, make=Total)._compact() is None


@pytest.mark.slow
def test_group_chaos_compares_its_own_ledgers():
    chaos = GroupChaos(1, groups=1)
    chaos.play(0)
    first, _, *_ = chaos.cluster.replicas("g0").values()
    first.applier.application.commands[-1] = b"other"

    with pytest.raises(InvariantBroken, match="states"):
        chaos._check("g0")


@pytest.mark.parametrize("wrap", [lambda kind: kind, lambda kind: partial(inline, kind)])
def test_a_mistake_in_query_gives_a_warning_but_a_refusal_does_not(wrap):
    run([ONE, READ], wrap(type("Refusing", (Total,), {"query": lambda self, query: {}[query]})))
    misspelt = type("Misspelt", (Total,), {"query": lambda self, query: self.valu})
    with pytest.warns(UserWarning, match="query raised AttributeError.*valu"):
        run([ONE, READ], wrap(misspelt))


def test_the_shortest_group_run_notices_a_mistake_in_query():
    misspelt = type("Misspelt", (Total,), {"query": lambda self, query: self.valu})
    with pytest.warns(UserWarning, match="query raised AttributeError.*valu"):
        GroupChaos(1, application=misspelt).play(0)


def test_a_group_run_does_not_query_an_application_without_query():
    class WriteOnly:
        apply = restore = staticmethod(lambda *_: None)
        snapshot = state_digest = bytes

    chaos = GroupChaos(1, groups=1, application=WriteOnly)
    chaos.play(30)

    assert {call.method for call in chaos.cluster.calls} & {"submit", "query"} == {"submit"}


def test_a_group_run_sends_the_given_queries():
    seen = []
    recording = type("Recording", (Total,), {"query": lambda self, query: seen.append(query)})

    GroupChaos(1, application=recording, query=lambda number: b"get %d" % number).play(0)

    assert seen == [b"get 1", b"get 3"]
