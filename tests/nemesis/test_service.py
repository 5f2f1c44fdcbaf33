"""The service, and so `RaftDriver`, under fault injection."""

from __future__ import annotations

import pytest

from tests.nemesis.history import Note
from tests.nemesis.hosts import missing
from tests.nemesis.judge import SERVER_OF, gather, judge
from tests.nemesis.run import Row, run, too_slow


@pytest.mark.interop
def test_the_service_stays_linearizable_and_soon_takes_writes_again() -> None:
    if reason := missing():
        pytest.skip(reason)
    faults = ["lag", "halves", "power", "full", "pause", "disk", "rolling"]
    rows, history = run(faults, 1, kind="service", lasting=4, tag="shoal-service")

    assert judge(history) == []
    assert max(row.first for row in rows) < 20, rows  # the machine may be busy
    assert min(len(history.held), len(history.watches), len(history.added)) > 0
    assert {held.client.startswith(SERVER_OF) for held in history.held} == {True, False}


@pytest.mark.interop
def test_a_missing_fsync_is_found() -> None:
    if reason := missing():
        pytest.skip(reason)
    _, history = run(["no_fsync"], 1, kind="service", lasting=1, tag="shoal-planted")

    assert any(line.startswith("acknowledged and lost") for line in judge(history))


@pytest.mark.parametrize(("tokens", "count"), [((1, 2, 3), 0), ((3, 2, 1), 1), ((1, 2, 1), 1)])
def test_a_token_that_does_not_increase_is_found(tokens: tuple[int, ...], count: int) -> None:
    calls = zip(tokens, [(0, 1), (0, 9), (2, 3)], strict=True)  # the second overlaps the others
    notes = [
        Note(client="a", at=at, what="token", details={"fencing": token, "asked": asked})
        for token, (asked, at) in calls
    ]

    assert len(judge(gather(notes, ()))) == count


@pytest.mark.interop
def test_a_read_that_joins_an_earlier_check_is_found() -> None:
    if reason := missing():
        pytest.skip(reason)
    _, history = run(["joined_read"], 1, kind="service", lasting=8, tag="shoal-joined")

    (violation,) = judge(history)
    assert violation.startswith("registers: The history is not linearizable")


def test_a_long_pause_in_writes_is_found() -> None:
    rows = [
        Row("kill", "", 1.5, 0.1, ()),
        Row("rolling", "", 3.0, 0.1, ()),
        Row("power", "", 9.0, 3.0, ()),
        Row("power", "", 26.0, 20.0, ()),
    ]

    assert too_slow(rows, "service") == [f"too long without writes: {row}" for row in rows[1::2]]
