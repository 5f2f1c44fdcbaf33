"""Simulation tests support fixtures, parameters, marks and test classes."""

from __future__ import annotations

import shlex
import sys
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from shoal.testing import Cluster, faults


async def program(name: str) -> None:
    print(name)


@pytest.fixture
def minutes() -> float:
    return 0.1


@pytest.mark.slow
@faults
async def test_brackets_may_be_left_out(cluster: Cluster) -> None:
    await cluster.run(program, virtual_minutes=0.1)


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [{"n1", "n2"}])
@faults(servers=2, seeds=1)
async def test_other_parameters_come_from_the_test_runner(
    hosts: set[str], cluster: Cluster, minutes: float
) -> None:
    await cluster.run(program, virtual_minutes=minutes)
    assert set(cluster.printed) == hosts


@pytest.mark.slow
@faults(seeds=1)
async def test_the_first_parameter_is_the_cluster_if_none_has_its_name(
    world: Cluster, minutes: float
) -> None:
    await world.run(program, virtual_minutes=minutes)


@pytest.mark.slow
@faults(seeds=12)  # some of them side by side
async def test_each_run_has_its_own_directory(cluster: Cluster, tmp_path: Path) -> None:
    await cluster.run(program, virtual_minutes=0.1)
    (tmp_path / "left").mkdir()


@pytest.mark.slow
@mock.patch("os.getppid")
@faults(seeds=1)
@mock.patch("os.getpgrp")
async def test_mocks_are_passed(cluster: Cluster, inner: mock.Mock, outer: mock.Mock) -> None:
    await cluster.run(program, virtual_minutes=0.1)
    assert [inner._mock_name, outer._mock_name] == ["getpgrp", "getppid"]


@pytest.mark.slow
@settings(max_examples=2)
@given(hosts=st.just(3))
@faults(seeds=1)
async def test_hypothesis_passes_its_drawn_values(cluster: Cluster, hosts: int) -> None:
    await cluster.run(program, virtual_minutes=0.1)
    assert len(cluster.printed) == hosts


@pytest.mark.slow
class TestMethods:
    @faults(seeds=1)
    async def test_a_method(self, cluster: Cluster, minutes: float) -> None:
        await cluster.run(program, virtual_minutes=minutes)
        assert isinstance(self, TestMethods)

    @staticmethod
    @faults(seeds=1)
    async def test_a_static_method(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)


class Unit(unittest.TestCase):
    @faults(seeds=1)
    async def test_a_method_of_unittest(self, cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        self.assertEqual(len(cluster.printed), 3)  # noqa: PT009 - as its users write it

    @faults(seeds=1)
    async def fail(self, cluster: Cluster) -> None:  # type: ignore[override]
        raise AssertionError


@faults(seeds=1)
async def fail(cluster: Cluster) -> None:
    with pytest.raises(ValueError, match="nothing"):
        await cluster.run(program, virtual_minutes=0.1)


@faults(seeds=1)
async def skip(cluster: Cluster) -> None:
    raise unittest.SkipTest("not today")


@pytest.mark.slow
class TestCommand:
    @pytest.mark.parametrize("what", ["it's one"])
    def test_a_failure_is_repeated_by_the_name_that_pytest_takes(
        self, what: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.chdir(Path(__file__).parent)
        with pytest.raises(pytest.fail.Exception) as failed:
            fail()
        repeat, *_ = failed.value.__notes__[0].splitlines()
        assert shlex.split(repeat.removeprefix("Repeat it: "))[-1] == (
            "test_forms.py::TestCommand::"
            f"test_a_failure_is_repeated_by_the_name_that_pytest_takes[{what}]"
        )

    def test_unittest_is_called_again_as_it_was(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.delenv("PYTEST_CURRENT_TEST")
        monkeypatch.setattr(sys, "orig_argv", ["python", "-m", "unittest", "discover"])
        with pytest.raises(AssertionError) as failed:
            Unit("fail").fail()
        assert failed.value.__notes__[0].startswith(
            f"Repeat it: SHOAL_SEED=1: python -m unittest discover -k {__name__}.Unit.fail\n"
        )


def test_a_skipped_test_has_not_failed() -> None:
    with pytest.raises(unittest.SkipTest) as skipped:
        skip()
    assert not hasattr(skipped.value, "__notes__")


@pytest.mark.slow
def test_a_test_has_to_take_the_cluster_and_be_async() -> None:
    async def alone() -> None:
        """Take nothing."""

    def blocking(cluster: Cluster) -> None:
        """Await nothing."""

    with pytest.raises(TypeError, match="alone needs a parameter for the cluster"):
        faults(alone)
    with pytest.raises(TypeError, match="blocking must be an `async def`"):
        faults(blocking)()  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="write `@given` above"):
        faults(given(st.none())(skip))  # type: ignore[arg-type]


def test_a_forgotten_await_does_not_pass() -> None:
    async def test(cluster: Cluster) -> None:
        cluster.run(program).close()

    with pytest.raises(AssertionError, match="no program ran"):
        faults(seeds=1)(test)()


@pytest.mark.parametrize("none", [{"seeds": 0}, {"seeds": []}, {"servers": 0}])
def test_a_test_that_would_run_nothing_is_refused(none: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match="at least one server and one seed"):
        faults(**none)
