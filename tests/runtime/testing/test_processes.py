"""Seeds are distributed over worker processes, and the parent reports any worker's failure."""

from __future__ import annotations

import os
import sys
import time

import pytest

from shoal.testing.runner import parallel as processes
from shoal.testing.runner.parallel import check_all

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="forks are not safe elsewhere")


@pytest.fixture(autouse=True)
def two(monkeypatch: pytest.MonkeyPatch) -> None:
    """Have two processes, whatever this machine has."""
    monkeypatch.setattr(processes, "_processes", lambda _: 2)


def test_each_process_has_its_share() -> None:
    seen: list[int] = []

    check_all(seen.append, range(10), look=lambda _: None)

    assert seen == [0, 2, 4, 6, 8]


def fail(seed: int) -> None:
    if seed == 7:
        raise ValueError(seed)


def test_a_failure_elsewhere_is_repeated_here() -> None:
    with pytest.raises(ValueError, match="7"):
        check_all(fail, range(10), look=fail)


def test_a_worker_failure_is_reported_before_all_other_seeds_are_tried() -> None:
    tried: list[int] = []

    def check(seed: int) -> None:
        tried.append(seed)
        fail(seed)
        time.sleep(0.01)

    with pytest.raises(ValueError, match="7"):
        check_all(check, range(10_000), look=fail)
    assert len(tried) < 1000


def test_an_unreproducible_failure_is_reported() -> None:
    with pytest.raises(AssertionError, match="seed 7 fails or passes"):
        check_all(lambda _: None, range(10), look=fail)


def test_a_process_that_is_ended_does_not_pass() -> None:
    with pytest.raises(ChildProcessError):
        check_all(lambda _: None, range(10), look=lambda _: os._exit(1))
