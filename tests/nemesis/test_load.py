"""The service under an open-loop load with impatient, retrying callers."""

from __future__ import annotations

import pytest

from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.load import CAPACITY, PHASES, Call, Outcome
from tests.nemesis.run import Row, run, too_slow


@pytest.mark.interop
@pytest.mark.parametrize("fault", PHASES)
def test_the_service_keeps_working_and_recovers(fault: str) -> None:
    if reason := missing():
        pytest.skip(reason)
    rows, history = run([fault], 1, kind="service", tag=f"shoal-{fault}")

    assert judge(history) + too_slow(rows, "service") == []


def violations(fault: str, failing: range) -> list[str]:
    starts = [number / CAPACITY for number in range(44 * CAPACITY)]
    calls: list[Call] = [(at, None if int(at) in failing else at + 0.1) for at in starts]
    row = Row(fault, "", 0, 0, (), Outcome.of(PHASES[fault], calls))
    return [line.partition(":")[0] for line in too_slow([row], "service")]


def test_low_goodput_and_late_recovery_are_found() -> None:
    assert violations("overload", range(12)) == []
    assert violations("overload", range(18, 30)) == ["goodput below 60% of the capacity"]
    assert violations("stalled", range(25)) == []
    assert violations("stalled", range(26)) == ["no recovery within 15 s"]
