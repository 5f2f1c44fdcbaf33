"""Hypothesis generates cluster faults and finds planted bugs in few steps."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, find, given, settings
from hypothesis import strategies as st
from hypothesis.stateful import rule, run_state_machine_as_test

from raft import Config
from raft.testing import Cluster, InvariantBroken
from raft.testing.steps import Run
from raft.testing.strategies import (
    Asked,
    Call,
    ClusterMachine,
    Compact,
    Crash,
    CrashSoon,
    Cut,
    Heal,
    Isolate,
    Pause,
    Propose,
    Restart,
    Resume,
    SendSnapshot,
    Step,
    Throttle,
    Wait,
    calls,
    fast_settings,
    play,
    proposals,
    scenarios,
)
from tests.support.raft.counters import Counter, Forgetful

FEW = settings(max_examples=10, deadline=None, suppress_health_check=[HealthCheck.too_slow])

USES = (proposals(st.sampled_from([b"guest", b"staff"])), calls("read"))


@pytest.mark.slow
@FEW
@given(scenarios(*USES))
def test_a_correct_application_survives_any_scenario(scenario: Any) -> None:
    play(scenario, Cluster(seed=1, application=Counter))


@pytest.mark.slow
def test_an_incomplete_snapshot_is_detected_and_shrinks_to_a_few_steps(monkeypatch) -> None:
    # At CI's low priority, the default of five minutes can end before the result is minimal.
    monkeypatch.setattr("hypothesis.internal.conjecture.engine.MAX_SHRINKING_SECONDS", 3600)

    def fails(scenario: Any) -> bool:
        try:
            play(scenario, Cluster(seed=1, application=Forgetful))
        except InvariantBroken:
            return True
        return False

    found = find(
        scenarios(*USES, steps_max=20),
        fails,
        settings=fast_settings(max_examples=400, database=None),
        random=Random(1),
    )

    assert len(found) <= 10, found
    assert not any(fails(found[:at] + found[at + 1 :]) for at in range(len(found)))
    kinds = {type(step) for step in found}
    assert Propose in kinds
    assert kinds & {Compact, SendSnapshot}
    assert fails(found)


class Merging(Counter):
    """Adds a snapshot to what it has, which shows only where it has something."""

    def restore(self, data: bytes) -> None:
        before = self.guests
        super().restore(data)
        self.guests += before


def test_a_server_that_fell_behind_restores_a_snapshot_over_its_state() -> None:
    steps: list[Step] = [Propose(b"guest"), Isolate("n3"), Propose(b"guest"), Compact(), Heal()]
    config = Config(trailing_entries=0)

    play(
        [*steps, Wait(2.0), Propose(b"guest")], Cluster(seed=1, config=config, application=Counter)
    )
    with pytest.raises(InvariantBroken, match="its snapshot omits some state"):
        play(
            [*steps, Wait(2.0), Propose(b"guest")],
            Cluster(seed=1, config=config, application=Merging),
        )


def test_compact_skips_a_server_that_has_applied_no_entry() -> None:
    cluster = Cluster(seed=1)
    cluster.add("empty")  # the step visits this server first
    names = cluster.start(3)
    cluster.run(5.0)

    Compact().happen(cluster)

    assert [name for name in cluster.machines if cluster.machine(name).snapshot] == names


def test_every_step_can_happen_at_any_time() -> None:
    steps: list[Step] = [
        *(Resume("n1"), Pause("n1"), Pause("n1"), Call("n1", "read"), Compact(), Propose(b"x")),
        *(Crash("n2"), Crash("n2"), CrashSoon("n2", 1), Pause("n2"), Call("n2", "read")),
        *(Restart("n2"), Restart("n2"), Cut("leader", "n3"), Isolate("n3"), Wait(1.0), Heal()),
        *(CrashSoon("n2", 1), Propose(b"y"), Pause("leader"), Propose(b"z"), Compact()),
        *(Throttle("n1", 10), Throttle("leader", 10)),
        *(Crash("n1"), Crash("n2"), Crash("n3"), Isolate("leader"), Propose(b"nobody hears this")),
    ]

    play(steps, Cluster(seed=1))
    play([Crash("n2")], cluster := Cluster(seed=1), heals=False)

    assert "n2" not in cluster.machines


class Answer:
    """An event that answers a request."""

    def __init__(self, request: int) -> None:
        self.request, self.answer = request, "yes"


def test_responses_are_matched_to_calls_except_across_a_restart() -> None:
    cluster = Cluster(seed=1)
    cluster.start(3)
    cluster.elect("n1")
    run = Run(cluster)

    run.take(Call("n1", "read"))
    run.take(Call("n1", "read"))
    numbers = sorted(number for _, number in run._waiting)
    cluster.trace += [(9.0, "n2", Answer(numbers[0])), (9.5, "n1", Answer(numbers[0]))]
    run.take(Restart("n1"))
    cluster.trace.append((9.9, "n1", Answer(numbers[1])))
    run.hear()

    first, second = run.asked
    assert tuple(first) == ("n1", Call("n1", "read"), first.called, 9.5, "yes")
    assert tuple(second) == ("n1", Call("n1", "read"), second.called)


def test_play_omits_rejected_calls_from_its_result() -> None:
    cluster = Cluster(seed=1)
    cluster.start(1)
    cluster.elect()

    asked = play([Call("leader", "transfer", ("nobody",)), Call("leader", "read")], cluster)

    assert [each.call.method for each in asked] == ["read"]
    assert isinstance(asked[0], Asked)


class Counting(ClusterMachine):
    """Guests come and go."""

    servers = 2

    def make_cluster(self) -> Cluster:
        return Cluster(seed=2, application=Counter)

    @rule()
    def come(self) -> None:
        self.take(Propose(b"guest"))
        assert self.asked == []


@pytest.mark.slow
def test_a_state_machine_adds_custom_rules_to_the_faults() -> None:
    run_state_machine_as_test(Counting, settings=FEW)
    run_state_machine_as_test(ClusterMachine, settings=settings(FEW, max_examples=2))


def test_teardown_of_an_uninitialised_machine_does_nothing() -> None:
    machine = ClusterMachine()

    machine.teardown()

    with pytest.raises(AssertionError):
        machine.take(Heal())


@pytest.mark.slow
@FEW
@given(scenarios(steps_max=5) | scenarios(USES[0], servers=1, steps_max=5))
def test_a_scenario_keeps_its_limit(scenario):
    assert len(scenario) <= 5


def test_the_report_of_a_broken_invariant_shows_only_the_tests_frames() -> None:
    class Divergent(Counter):
        def apply(self, _: int, payload: bytes) -> int:
            return id(self)

    with pytest.raises(InvariantBroken) as caught:
        play([Propose(b"guest")], Cluster(seed=1, application=Divergent))

    *callers, origin = caught.traceback
    assert [each.path.name for each in callers if not each.ishidden(caught)] == [
        "test_strategies.py"
    ]
    assert origin.name != "play"  # Shrinking tells failures apart by this frame.
