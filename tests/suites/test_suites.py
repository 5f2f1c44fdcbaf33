"""The quick part of every suite, and the comparison itself."""

from __future__ import annotations

import os

import pytest

from tests.suites.__main__ import SUITES
from tests.suites.suite import Comparison, Selection, Suite, Unavailable, compare


def test_only_a_test_that_passes_upstream_alone_is_a_regression():
    suite = Suite("example", print, print, {"known": "a reason"})
    original = dict.fromkeys(("same", "worse", "missing", "known"), "passed") | {"better": "failed"}
    shoal = {"same": "passed", "worse": "skipped", "known": "failed", "better": "passed"}
    comparison = Comparison(suite, shoal, original)

    assert comparison.regressions == ["missing", "worse"]
    assert str(comparison).splitlines() == [
        "example: 5 tests; Shoal passes 2, the original 4",
        "  better: Shoal passed, original failed",
        "  known: Shoal failed, original passed (a reason)",
        "  missing: Shoal not run, original passed",
        "  worse: Shoal skipped, original passed",
    ]


def test_the_upstream_run_can_be_limited_to_tests_that_shoal_fails(tmp_path, monkeypatch):
    monkeypatch.setattr("tests.suites.suite.CACHE", tmp_path)
    shoal = {"a.same": "passed", "a.worse[1.5]": "failed", "a.worse[2]": "passed", "b": "skipped"}

    def run(directory, work, side, selection):
        if side == "shoal":
            return shoal
        assert selection.go_pattern("quick") == "^(b|worse)$"
        assert selection.pytest_arguments("quick") == ["-k", "b or worse"]
        return {"a.worse[1.5]": "passed", "a.worse[2]": "passed", "b": "skipped"}

    comparison = compare(Suite("example", print, run), tmp_path, Selection(), failures_only=True)

    assert comparison.regressions == ["a.worse[1.5]"]
    assert str(comparison).splitlines() == [
        "example: 4 tests; Shoal passes 2, the original 1 of the other 2",
        "  a.worse[1.5]: Shoal failed, original passed",
    ]


@pytest.mark.interop
@pytest.mark.parametrize("name", SUITES)
def test_tests_that_pass_upstream_pass_with_shoal(name, tmp_path):
    try:
        comparison = compare(SUITES[name], tmp_path, Selection(quick=True))
    except Unavailable as error:
        if os.environ.get("SHOAL_REQUIRE_PEERS") == "1":
            raise
        pytest.skip(str(error))
    assert not comparison.regressions, str(comparison)
