"""Each sample program passes its test, and fails it when a typical bug is planted.

`python -m tests.runtime.testing.measure` runs the same tests with many more seeds.
"""

from __future__ import annotations

import pytest

from tests.runtime.testing.cases import CASES
from tests.runtime.testing.measure import first_failure
from tests.runtime.testing.mistakes import Case

pytestmark = pytest.mark.slow

#: Seeds after the one that found a mistake when this was written: a change of Shoal makes other
#: runs of them.
MORE = 200


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_a_correct_program_passes_and_its_planted_bug_is_found(case: Case) -> None:
    assert first_failure(case, case.program, range(case.seed, case.seed + 1)) == (None, "")

    seed, how = first_failure(case, case.wrong(), range(case.seed, case.seed + MORE))
    assert seed is not None
    assert how.startswith("AssertionError")
