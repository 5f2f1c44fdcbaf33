"""The output lines that a failure report marks for a failed comparison."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from shoal.testing.runner.report import mark

JOBS = {f"job-{number}": "done" for number in range(12)}
OTHERS = {job: state for job, state in JOBS.items() if job != "job-3"}
LINES = [*(f"started {job}" for job in JOBS), "attempt 1", "worker 11", "state failed", "item"]


def marked(left: Any, right: Any, lines: list[str]) -> list[str]:
    trace = Mock(marked=[])
    trace.of.return_value = [Mock(detail=line) for line in lines]
    with pytest.raises(AssertionError) as raised:
        assert left == right
    mark(trace, raised.value)
    return [event.detail for event in trace.marked]


@pytest.mark.parametrize(
    ("left", "right"),
    [
        (JOBS | {"job-3": 2}, JOBS | {"job-3": 1}),
        (JOBS, JOBS | {"job-3": "failed"}),
        (JOBS | {"job-3": 1}, OTHERS),
        (OTHERS, JOBS | {"job-3": 1}),
        (list(JOBS), list(OTHERS)),
        (list(OTHERS), list(JOBS)),
        (set(JOBS), set(OTHERS)),
    ],
)
def test_the_lines_about_the_differing_item_are_marked(left: Any, right: Any) -> None:
    assert marked(left, right, LINES) == ["started job-3"]


def test_a_differing_value_is_used_if_its_key_was_not_printed() -> None:
    assert marked({"owner": "job-3"}, {"owner": None}, LINES) == ["started job-3"]


def test_identical_items_are_not_marked() -> None:
    assert marked(JOBS | {"other": "x"}, JOBS | {"other": "y"}, LINES) == []
