"""`examples/service`, and so `RaftDriver`, under fault injection."""

from __future__ import annotations

import pytest

from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.run import Row, run, too_slow


@pytest.mark.interop
def test_the_service_stays_linearizable_and_soon_takes_writes_again() -> None:
    if reason := missing():
        pytest.skip(reason)
    faults = ["halves", "power", "full", "pause", "disk", "rolling"]
    rows, history = run(faults, 1, kind="service", lasting=4, tag="shoal-service")

    assert judge(history) == []
    assert max(row.first for row in rows) < 20, rows  # the machine may be busy
    assert min(len(history.held), len(history.watches), len(history.added)) > 0


@pytest.mark.interop
def test_a_missing_fsync_is_found() -> None:
    if reason := missing():
        pytest.skip(reason)
    _, history = run(["no_fsync"], 1, kind="service", lasting=1, tag="shoal-planted")

    assert any(line.startswith("acknowledged and lost") for line in judge(history))


def test_a_long_pause_in_writes_is_found() -> None:
    rows = [
        Row("kill", "", 1.5, 0.1, ()),
        Row("rolling", "", 3.0, 0.1, ()),
        Row("power", "", 9.0, 3.0, ()),
        Row("power", "", 26.0, 20.0, ()),
    ]

    assert too_slow(rows, "service") == [f"too long without writes: {row}" for row in rows[1::2]]
