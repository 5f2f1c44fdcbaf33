"""Hypothesis strategies that generate fault scenarios for a memberlist cluster."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, find, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import rule, run_state_machine_as_test

from memberlist import Config, MemberFailed, MemberJoined, Memberlist, PingCompleted
from memberlist.testing import Birth, Cluster, InvariantBroken, make_memberlist
from memberlist.testing.steps import Run
from memberlist.testing.strategies import (
    Asked,
    Call,
    ClusterMachine,
    Crash,
    Cut,
    Heal,
    Isolate,
    Join,
    Overlap,
    Pause,
    Recover,
    Restart,
    Resume,
    Step,
    Throttle,
    Wait,
    calls,
    fast_settings,
    play,
    scenarios,
)

FEW = settings(max_examples=10, deadline=None, suppress_health_check=[HealthCheck.too_slow])
LOCAL = Config.local()


@pytest.mark.slow
@FEW
@given(scenarios(calls("update_meta", st.binary(max_size=3))))
def test_members_know_each_other_after_any_scenario(scenario: Any) -> None:
    play(scenario, Cluster(seed=1, config=LOCAL))


def test_every_step_can_happen_at_any_time() -> None:
    steps: list[Step] = [
        *(Resume("n1"), Pause("n1"), Pause("n1"), Call("n1", "leave"), Join("n1", "n2")),
        *(Crash("n2"), Crash("n2"), Pause("n2"), Call("n2", "leave"), Join("n2", "n1")),
        *(Restart("n2"), Restart("n2"), Cut("n3", "n1"), Isolate("n4"), Wait(1.0), Heal()),
        *(Join("n2", "n3"), Call("n3", "update_meta", (b"x" * 600,)), Call("n3", "leave")),
        Throttle("n1", 1),
    ]
    cluster = Cluster(seed=1, config=LOCAL)

    asked = play(steps, cluster)

    assert [(each.call.name, each.call.method) for each in asked] == [
        ("n1", "leave"),
        ("n2", "leave"),
        ("n3", "leave"),
    ]
    assert cluster.has_left("n3")


class Answer:
    """An event that answers a request."""

    def __init__(self, request: int) -> None:
        self.request, self.answer = request, "yes"


def test_responses_are_matched_to_calls_except_across_a_restart() -> None:
    cluster = Cluster(seed=1, config=LOCAL)
    cluster.start(2)
    run = Run(cluster)

    seeds = [cluster.address("n2")]
    run.take(Call("n1", "join", (seeds,)))
    run.take(Call("n1", "join", (seeds,)))
    numbers = sorted(number for _, number in run._waiting)
    cluster.trace += [(9.0, "n2", Answer(numbers[0])), (9.5, "n1", Answer(numbers[0]))]
    run.take(Restart("n1"))
    cluster.trace.append((9.9, "n1", Answer(numbers[1])))
    run.hear()

    first, second = run.asked
    assert tuple(first) == ("n1", first.call, first.called, 9.5, "yes")
    assert tuple(second) == ("n1", second.call, second.called)


@pytest.mark.parametrize(
    ("scenario", "expected"),
    [
        ([], {"n2": ["n1"], "n3": ["n1"]}),
        ([Crash("n3")], {"n2": ["n1"], "n3": ["n1"]}),
        ([Crash("n1")], {"n1": ["n2", "n3"], "n2": ["n1"], "n3": ["n1"]}),
        ([Restart("n1"), Crash("n2")], {"n1": ["n2", "n3"], "n2": ["n1", "n3"], "n3": ["n1"]}),
        ([Call("n1", "leave"), Crash("n2")], {"n2": ["n3"], "n3": ["n2"]}),
        ([Crash("n1"), Recover(5.0)], {"n2": ["n1"], "n3": ["n1"]}),
    ],
)
def test_each_restarted_member_joins_when_the_faults_end(scenario, expected, monkeypatch):
    cluster, joins = Cluster(seed=1, config=LOCAL), {}
    play(scenario, cluster, members=3, heals=False)
    monkeypatch.setattr(cluster, "join", lambda name, *seeds: joins.update({name: list(seeds)}))

    cluster.end_faults()

    assert joins == expected


def test_convergence_skips_left_members_and_faults_may_remain() -> None:
    cluster = Cluster(seed=1, config=LOCAL)

    assert play([Call("n1", "leave")], cluster) == [Asked(Call("n1", "leave"), 0.0)]
    play([Crash("n2")], cluster, heals=False)

    assert "n2" not in cluster.machines


class Hermit(Memberlist):
    """Ignores all incoming messages."""

    def receive_datagram(self, data: bytes, source: Any, now: float) -> None:
        del data, source, now

    def join(self, seeds: Any, now: float, **options: Any) -> int:
        del seeds, now, options
        return 0


def hermit(birth: Birth) -> Memberlist:
    """Return a member that ignores incoming messages after a restart."""
    if birth.known:
        return make_memberlist(birth)
    return Hermit(birth.name, birth.address, birth.config, rng=birth.rng, now=birth.now)


def test_a_member_that_does_not_come_back_breaks_an_invariant() -> None:
    with pytest.raises(InvariantBroken, match="convergence"):
        play([Crash("n2"), Wait(60.0)], Cluster(hermit, seed=1, config=LOCAL), members=2)


@pytest.mark.slow
def test_a_member_that_never_comes_back_is_found_in_few_steps() -> None:
    def fails(scenario: Any) -> bool:
        try:
            play(scenario, Cluster(hermit, seed=1, config=LOCAL), members=2)
        except InvariantBroken as broken:
            return broken.rule == "convergence"
        return False

    found = find(
        scenarios(members=2, steps_max=20),
        fails,
        settings=fast_settings(max_examples=200, database=None),
        random=Random(1),
    )

    assert len(found) <= 2


class Described(ClusterMachine):
    """Members that describe themselves."""

    members = 3

    def make_cluster(self) -> Cluster:
        return Cluster(seed=2, config=LOCAL)

    @rule(meta=st.binary(max_size=3))
    def describe(self, meta: bytes) -> None:
        self.take(Call("n1", "update_meta", (meta,)))
        assert all(each.call.method == "update_meta" for each in self.asked)


@pytest.mark.slow
def test_a_state_machine_adds_custom_rules_to_the_faults() -> None:
    run_state_machine_as_test(Described, settings=FEW)
    run_state_machine_as_test(ClusterMachine, settings=settings(FEW, max_examples=2))


def test_teardown_of_an_uninitialised_machine_does_nothing() -> None:
    machine = ClusterMachine()

    machine.teardown()

    with pytest.raises(AssertionError):
        machine.take(Heal())


class Reporter(Memberlist):
    """Changes its metadata ten times a second."""

    due = 0.0

    def next_timeout(self):
        return min(self.due, super().next_timeout())

    def handle_timeout(self, now):
        if now >= self.due:
            self.due = now + 0.1
            self.update_meta(b"%f" % now, now)
        super().handle_timeout(now)


def by_name(kind):
    def make(birth):
        return kind(birth.name, None, rng=birth.rng, now=birth.now)

    return Cluster(make, seed=1, by_name=True)


@pytest.mark.slow
def test_members_that_keep_changing_converge_unless_their_changes_do_not_spread():
    cluster = by_name(Reporter)
    cluster.start(3, warm=False)
    play([Wait(1.0)], cluster)

    cluster.partition(["n1"])
    with pytest.raises(InvariantBroken, match="convergence"):
        cluster.settle(12.0)


def test_a_member_forgets_the_departed_when_it_leaves():
    leaves = [Call("n3", "leave"), Call("n1", "leave"), Call("n1", "rejoin")]

    play([*leaves, Restart("n3"), Wait(1.0)], Cluster(seed=1, by_name=True))


def test_the_last_call_gets_its_response_despite_an_overlap():
    class Pinger(Memberlist):
        def poll(self):
            output = super().poll()
            is_response = isinstance(output, PingCompleted) and output.ping is not None
            return Answer(output.ping) if is_response else output

    (asked,) = play([Overlap(4, 0.0), Recover(), Call("n1", "ping", ("n2",))], by_name(Pinger))

    assert asked.answer == "yes"


@pytest.mark.slow
def test_a_bug_that_needs_an_outage_of_a_minute_is_found():
    def has_long_outage(scenario):
        play(scenario, cluster := Cluster(seed=1), heals=False)
        failed, longest = {}, 0
        for time, name, event in cluster.trace:
            if isinstance(event, MemberFailed):
                failed[name, event.node.name] = time
            elif isinstance(event, MemberJoined):
                longest = max(longest, time - failed.pop((name, event.node.name), time))
        return longest > 60

    limits = settings(FEW, max_examples=100, phases=[Phase.generate], database=None)
    assert find(scenarios(), has_long_outage, settings=limits, random=Random(1))


def test_a_scheduled_crash_loses_the_later_outputs():
    cluster = Cluster(seed=1)
    cluster.start(4)
    cluster.crash_after("n1", 1)

    cluster.join("n1", "n2")
    opened = cluster.connections.opened
    cluster.call("n1", "ping", "n2")
    cluster.run(0.0)

    assert (opened, cluster.messages, cluster.crashes) == (1, 0, [(0.0, "n1")])
