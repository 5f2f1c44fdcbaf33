"""Measure the linearizability checker on histories of 10,000 operations by 10 clients.

    python -m pytest tests/benchmarks/bench_linearizability.py

Each round checks one register history, recorded from a linearizable system with random delays. The
operations are 40 % reads, 30 % writes and 30 % compare-and-sets, on one key or ten keys. Values are
chosen from five or from a million possibilities. In an illegal history, one read, three quarters of
the way through, returns a value that was never written. `lost` is the fraction of operations that
get no response.
"""

from __future__ import annotations

from random import Random
from typing import Any

import attrs
import pytest

from kvstore.testing import Operation, Read, Registers, Report, Verdict, check, picture
from tests.kvstore.testing.histories import register_history

OPERATIONS = 10_000


def with_a_wrong_read(history: list[Operation]) -> list[Operation]:
    """Return a copy of `history` in which one read returns a value that was never written."""
    wrong = next(
        place
        for place in range(3 * len(history) // 4, len(history))
        if isinstance(history[place].input, Read) and history[place].returned is not None
    )
    changed = list(history)
    changed[wrong] = attrs.evolve(history[wrong], output="never written")
    return changed


@pytest.mark.parametrize("lost", [0.0, 0.005])
@pytest.mark.parametrize("values", [5, 1_000_000])
@pytest.mark.parametrize("keys", [1, 10])
def test_a_legal_history(benchmark: Any, keys: int, values: int, lost: float) -> None:
    history = register_history(Random(1), OPERATIONS, keys=keys, values=values, lost=lost)

    report: Report = benchmark.pedantic(check, (Registers(), history), rounds=3)

    assert report.verdict is Verdict.LEGAL
    benchmark.extra_info["steps"] = report.steps


@pytest.mark.parametrize("values", [5, 1_000_000])
@pytest.mark.parametrize("keys", [1, 10])
def test_an_illegal_history_with_its_window(benchmark: Any, keys: int, values: int) -> None:
    history = with_a_wrong_read(register_history(Random(1), OPERATIONS, keys=keys, values=values))

    report: Report = benchmark.pedantic(check, (Registers(), history), rounds=3)

    (part,) = report.illegal
    assert part.window is not None
    benchmark.extra_info["steps"] = report.steps
    benchmark.extra_info["operations in the window"] = len(part.window.operations)


def test_giving_up(benchmark: Any) -> None:
    """Measure the default search limit, using one key, lost operations and one invalid read."""
    history = with_a_wrong_read(register_history(Random(1), OPERATIONS, lost=0.01))

    report: Report = benchmark.pedantic(check, (Registers(), history), rounds=1)

    assert report.verdict is not Verdict.LEGAL
    benchmark.extra_info["steps"] = report.steps


def test_a_picture(benchmark: Any) -> None:
    report = check(Registers(), with_a_wrong_read(register_history(Random(1), OPERATIONS)))

    page: str = benchmark.pedantic(picture, (report, Registers()), rounds=3)

    assert page.endswith("</html>\n")
