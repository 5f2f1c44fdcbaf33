"""The examples of the sharding guide print what the guide shows."""

import doctest
from pathlib import Path

import pytest

GUIDE = Path(__file__).parents[3] / "docs" / "how-to" / "sharding.md"


@pytest.mark.slow
def test_the_examples_run():
    failed, attempted = doctest.testfile(str(GUIDE), module_relative=False)

    assert (failed, attempted > 10) == (0, True)
