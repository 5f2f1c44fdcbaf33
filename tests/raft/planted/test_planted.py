"""Each planted bug fails every test that is listed for it, and those tests pass without it."""

from __future__ import annotations

from importlib import import_module
from types import FunctionType

import pytest

from raft.membership.quorum import majority
from raft.server.server import Server
from tests.raft.planted import bugs_of_progress
from tests.raft.planted.campaign import BUGS, NO_BUG, STEADY, by_chance, by_tests
from tests.raft.planted.planting import Bug, Edit, NotThere
from tests.raft.planted.steady import Steady

pytestmark = pytest.mark.skipif(
    not isinstance(Server.step, FunctionType),
    reason="compiled: bugs are planted in source",
)


@pytest.mark.slow
@pytest.mark.parametrize("name", BUGS)
def test_a_planted_bug_is_killed_by_its_named_tests(name: str) -> None:
    bug = BUGS[name]

    deaths = by_tests(bug)

    assert bug.killers
    assert [death.killer for death in deaths] == list(bug.killers)


@pytest.mark.parametrize(
    "module", ["test_scenarios_peers", "test_scenarios_progress", "test_scenarios_safety"]
)
def test_each_scenario_kills_a_bug(module: str) -> None:
    """What no bug can make fail proves nothing."""
    tests = {
        f"{module}::{name}"
        for name in vars(import_module(f"tests.raft.{module}"))
        if name.startswith("test_")
    }

    assert sorted(tests - {killer for bug in BUGS.values() for killer in bug.killers}) == []


@pytest.mark.slow
def test_without_a_bug_nothing_is_killed() -> None:
    killers = sorted({killer for bug in BUGS.values() for killer in bug.killers})

    assert by_tests(NO_BUG, killers) == []


def test_a_planted_bug_is_removed_after_the_run() -> None:
    edit = Edit("raft.membership.quorum:majority", "// 2 + 1", "// 2")
    with Bug("half", "Half of the voters decide.", (edit,), ()).planted():
        planted = majority(4)

    assert (planted, majority(4)) == (2, 3)


def test_a_bug_that_no_longer_matches_the_source_is_reported() -> None:
    edit = Edit("raft.membership.quorum:majority", "// 3", "// 2")

    with pytest.raises(NotThere, match="has 0 times"), Bug("gone", "", (edit,), ()).planted():
        pass


def test_each_bug_has_a_unique_name_and_a_description() -> None:
    assert all(name == bug.name and bug.what.endswith(".") for name, bug in BUGS.items())
    assert len({bug.what for bug in BUGS.values()}) == len(BUGS)


@pytest.mark.slow
def test_random_runs_pass_and_find_every_liveness_bug() -> None:
    for seed in range(100):
        Steady(seed).play()
    for bug in bugs_of_progress.BUGS:
        death, _ = by_chance(bug, 30.0, [STEADY])
        assert death is not None, bug.name
        assert "progress" in death.why
