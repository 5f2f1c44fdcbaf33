"""Fixtures are restored to their initial state before each run of a test."""

from __future__ import annotations

import unittest
from collections.abc import Callable
from functools import partial
from unittest import mock

import pytest
from attrs import define

from shoal.testing import Cluster, faults

pytestmark = pytest.mark.slow


@define
class Purse:
    """Has slots."""

    coins: int = 0


class Till:
    """Counts, and records each payer."""

    def __init__(self) -> None:
        self.payers: list[str] = []
        self.count = 0
        self.purse = Purse()

    def pay(self, name: str) -> None:
        self.payers.append(name)
        self.count += 1
        self.purse.coins += 1


async def program(name: str, *, pay: Callable[[str], object]) -> None:
    pay(name)


@pytest.fixture
def till() -> Till:
    return Till()


@pytest.fixture
def payers(till: Till) -> list[str]:
    return till.payers


@pytest.fixture
def counted() -> Callable[..., int]:
    count = 0

    def pay(name: str = "") -> int:
        nonlocal count
        count += bool(name)
        return count

    return pay


@faults(seeds=3)
async def test_fixtures_are_as_they_were_made(
    cluster: Cluster, till: Till, payers: list[str], counted: Callable[..., int]
) -> None:
    def pay(name: str) -> None:
        till.pay(name)
        counted(name)

    await cluster.run(partial(program, pay=pay), virtual_minutes=0.1)
    assert sorted(payers) == ["n1", "n2", "n3"]
    assert till.count == till.purse.coins == counted() == 3


@mock.patch("os.getppid")
@faults(seeds=3)
async def test_mocks_have_forgotten_earlier_runs(cluster: Cluster, pay: mock.Mock) -> None:
    await cluster.run(partial(program, pay=pay.card), virtual_minutes=0.1)
    assert pay.card.call_count == len(pay.mock_calls) == 3


class TestMethods:
    def setup_method(self) -> None:
        self.till = Till()

    @faults(seeds=3)
    async def test_setup_state_is_fresh_for_each_seed(self, cluster: Cluster) -> None:
        await cluster.run(partial(program, pay=self.till.pay), virtual_minutes=0.1)
        assert len(self.till.payers) == self.till.count == 3


class TestUnit(unittest.TestCase):
    def setUp(self) -> None:
        self.till, self.runs = Till(), 0
        self.cleaned: list[str] = []

    @faults(seeds=3)
    async def test_set_up_runs_for_each_seed(self, cluster: Cluster) -> None:
        self.addCleanup(self.cleaned.append, "once for each run")
        await cluster.run(partial(program, pay=self.till.pay), virtual_minutes=0.1)
        self.runs += 1
        assert (self.runs, self.till.count) == (1, 3)

    def tearDown(self) -> None:
        assert len(self._cleanups) == 3  # type: ignore[attr-defined]
