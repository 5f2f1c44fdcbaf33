"""Tables and progress reports."""

import pytest

from shoal.base.process.terminal import Progress, table, width

Captured = pytest.CaptureFixture[str]


def test_a_table_aligns_numbers_to_the_right() -> None:
    assert table(("who", "count"), [("a", 5), ("longer", 12)]).splitlines() == [
        "who     count",
        "------  -----",
        "a           5",
        "longer     12",
    ]


def test_a_wide_table_is_transposed_if_it_then_fits() -> None:
    heads, rows = ("name", "incarnation", "suspicions"), [("ann", 1, 2), ("bo", 3, 4)]

    assert table(heads, rows, 22).splitlines() == [
        "name         ann  bo",
        "-----------  ---  --",
        "incarnation    1   3",
        "suspicions     2   4",
    ]


def test_a_table_that_never_fits_has_its_widest_column_folded() -> None:
    rows = [("ann", "role=web version=1.2 region=eu"), ("bo", "\u65e5" * 12)]

    shown = table(("name", "tags"), rows, 24).splitlines()

    assert max(map(width, shown)) <= 24
    assert shown[2:5] == ["ann   role=web", "      version=1.2", "      region=eu"]


def test_slow_work_reports_its_progress(capsys: Captured, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = [0.0]
    monkeypatch.setattr("shoal.base.process.terminal.time.monotonic", lambda: clock[0])
    progress = Progress("pinging")

    for second in range(9):
        clock[0] = float(second)
        progress.tell(f"round {second}")
    progress.end()

    assert capsys.readouterr().err == "pinging: round 2\npinging: round 7\n"
