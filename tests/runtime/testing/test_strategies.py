"""Hypothesis finds a short sequence of calls and faults that breaks a faulty program."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import Phase, find, given, seed, settings
from hypothesis import strategies as st

import shoal
import shoal.sync
from shoal.testing import Cluster, sometimes
from shoal.testing.strategies import (
    Call,
    Fault,
    Scenario,
    _bearable,
    calls,
    faults,
    play,
    scenarios,
)

pytestmark = pytest.mark.slow

_PHASES = (Phase.generate, Phase.shrink)


async def take(node: shoal.Node, number: int, *, is_right: bool) -> None:
    """Take a number, once."""
    entry = await node.get(f"taken/{number}")
    if entry is None:
        await node.put(f"taken/{number}", b"", if_revision=0 if is_right else None)
        print(f"took {number}")


async def take_well(node: shoal.Node, number: int) -> None:
    await take(node, number, is_right=True)


async def take_badly(node: shoal.Node, number: int) -> None:
    await take(node, number, is_right=False)


def each_once(scenario: Scenario) -> None:
    async def test(cluster: Cluster) -> None:
        await scenario.run(cluster)
        taken = cluster.found(r"took (\d)")
        assert len(taken) == len(set(taken))

    play(scenario, test)


@settings(max_examples=5)
@given(scenarios(calls(take_well, st.integers(0, 3))))
def test_a_correct_program_passes_all_scenarios(scenario: Scenario) -> None:
    each_once(scenario)


def test_two_calls_are_found_that_disturb_each_other() -> None:
    def fails(scenario: Scenario) -> bool:
        try:
            each_once(scenario)
        except AssertionError as error:
            return "Faults:" in error.__notes__[0]
        return False

    few = settings(max_examples=40, derandomize=True, database=None, phases=_PHASES)
    runs = scenarios(
        calls(take_badly, st.integers(0, 1)), virtual_minutes=0.75, calls_max=4, faults_max=1
    )
    found = find(runs, fails, settings=few)

    assert [call.arguments for call in found.calls] == [(0,), (0,)]
    assert not found.faults


def take_in_thread(node: shoal.sync.Node, number: int) -> None:
    if node.get(f"taken/{number}") is None:
        node.put(f"taken/{number}", b"", if_revision=0)
        print(f"took {number}")


def test_functions_may_block() -> None:
    def scenario(*functions: Callable[..., object]) -> Scenario:
        made = (Call(5.0, host, function, (1,)) for host in ("n1", "n2") for function in functions)
        return Scenario(1, tuple(made), (), servers=3, virtual_minutes=0.2)

    each_once(scenario(take_in_thread))
    with pytest.raises(ExceptionGroup) as failed:
        each_once(scenario(lambda *_: None, take_well))
    assert "<lambda> is blocking" in str(failed.value.exceptions)


def test_the_repr_of_a_call_names_its_function() -> None:
    assert repr(Call(1.0, "n1", take_well, (2,))) == "<at 1 s, n1: take_well(2)>"
    assert "take_well" in repr(Call(1.0, "n1", partial(take_well), (2,)))


def test_a_scenario_has_time_for_faults() -> None:
    with pytest.raises(ValueError, match=r"at least 0\.75"):
        scenarios(virtual_minutes=0.5)


@settings(max_examples=3)
@given(scenarios(virtual_minutes=0.75))
def test_scenarios_without_calls_contain_only_faults(scenario: Scenario) -> None:
    assert scenario.calls == ()
    each_once(scenario)


def test_play_warns_about_a_sometimes_condition_that_was_not_true() -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(lambda: sometimes(False, "retry"), virtual_minutes=0.01)
        sometimes(True, "start")

    with pytest.warns(UserWarning, match="never true in this scenario: 'retry';") as caught:
        play(Scenario(1, (), (), servers=1, virtual_minutes=0.01), test)
    assert [(each.category, each.filename) for each in caught] == [
        (shoal.testing.UncheckedConditionWarning, __file__)
    ]


@given(faults(60.0))
@settings(max_examples=300, derandomize=True)
def test_no_fault_starts_in_the_last_thirty_seconds(fault: Fault) -> None:
    assert fault.at <= 30.0


def test_a_clock_offset_is_not_a_duration() -> None:
    disk = Fault(25.0, "disk", "n1", 1.0)
    early, near = Fault(10.0, "clock", "n2", 30.0), Fault(24.0, "clock", "n2", -30.0)

    assert _bearable([early, disk]) == (early, disk)
    assert _bearable([near, disk]) == (near,)


def test_the_statistics_show_overlaps_losses_clocks_and_snapshots(monkeypatch):
    seen = []
    monkeypatch.setattr("shoal.testing.strategies.event", seen.append)

    async def put(node):
        await node.put("key", b"")

    @seed(0)
    @settings(max_examples=40, database=None)
    @given(scenarios(calls(put)))
    def run(scenario):
        play(scenario, scenario.run)

    run()

    counts = Counter(seen)
    for text in ("calls overlapped", "fault: loss", "fault: clock", "a server received a snapshot"):
        assert counts[text] >= 4, text
