"""The shared test options work; each is tested on a separate small suite."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import REQUIRE_PEERS, SEEDS_DEFAULT

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

SEEDED = """
    def test_seeded(seed):
        assert seed != 2
"""

PEERLESS = """
    import pytest

    @pytest.mark.interop
    def test_with_a_peer():
        pytest.skip("no agent here")

    def test_without_peers():
        pytest.skip("not on this system")
"""


@pytest.fixture
def suite(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    """Return an empty suite that has our conftest."""
    pytester.makeconftest((Path(__file__).parent / "conftest.py").read_text())
    pytester.makeini("[pytest]\nmarkers =\n    interop: drives a real peer process")
    monkeypatch.delenv(REQUIRE_PEERS, raising=False)
    return pytester


def test_a_seeded_test_runs_once_for_each_seed(suite: pytest.Pytester) -> None:
    suite.makepyfile(SEEDED)

    suite.runpytest_subprocess("--seeds", "2").assert_outcomes(passed=2)
    suite.runpytest_subprocess().assert_outcomes(passed=SEEDS_DEFAULT - 1, failed=1)


def test_a_failed_seed_is_printed_with_the_command_that_repeats_it(suite: pytest.Pytester) -> None:
    suite.makepyfile(test_it=SEEDED)

    result = suite.runpytest_subprocess("--seeds", "3")

    command = "python -m pytest test_it.py::test_seeded --seed 2"
    result.stdout.fnmatch_lines([f"seed 2; to repeat: {command}"])


def test_one_seed_can_be_repeated_alone(suite: pytest.Pytester) -> None:
    suite.makepyfile(SEEDED)

    suite.runpytest_subprocess("--seed", "2").assert_outcomes(failed=1)
    suite.runpytest_subprocess("--seed", "7").assert_outcomes(passed=1)


def test_no_seeds_at_all_is_a_wrong_use(suite: pytest.Pytester) -> None:
    suite.makepyfile(SEEDED)

    assert suite.runpytest_subprocess("--seeds", "0").ret == pytest.ExitCode.USAGE_ERROR


@pytest.mark.parametrize(("options", "told"), [((), "False"), (("--rewrite",), "True")])
def test_the_rewrite_fixture_reflects_the_option(
    suite: pytest.Pytester, options: tuple[str, ...], told: str
) -> None:
    suite.makepyfile(f"def test_it(rewrite):\n    assert rewrite is {told}\n")

    suite.runpytest_subprocess(*options).assert_outcomes(passed=1)


def test_a_skipped_peer_is_a_failure_where_peers_are_required(
    suite: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    suite.makepyfile(PEERLESS)
    suite.runpytest_subprocess().assert_outcomes(skipped=2)

    monkeypatch.setenv(REQUIRE_PEERS, "1")
    result = suite.runpytest_subprocess()

    result.assert_outcomes(skipped=1, failed=1)
    result.stdout.fnmatch_lines([f"*{REQUIRE_PEERS} is set, but: *no agent here*"])


def test_slow_tests_are_deselected_and_reported_unless_requested(suite: pytest.Pytester) -> None:
    suite.makeini("[pytest]\ntestpaths = .\nmarkers =\n    slow: takes seconds")
    suite.makepyfile(
        """
        import pytest

        def test_short(): pass

        @pytest.mark.slow
        def test_long(): pass
        """
    )

    short = suite.runpytest_subprocess()
    short.assert_outcomes(passed=1)
    short.stdout.fnmatch_lines(["Left out: *slow tests. Add --all for them."])
    for asked in (["--all"], ["-m", "slow or not slow"], ["."]):
        suite.runpytest_subprocess(*asked).assert_outcomes(passed=2)


def test_quick_applies_the_default_selection_to_a_path(suite: pytest.Pytester) -> None:
    suite.makeini("[pytest]\nmarkers =\n    slow: takes seconds")
    suite.makepyfile(
        test_it="""
        import hypothesis, pytest

        def test_short(seed):
            assert hypothesis.settings().max_examples == 10

        @pytest.mark.slow
        def test_long(): pass
        """
    )

    suite.runpytest_subprocess("--quick", "test_it.py").assert_outcomes(passed=1)
    assert suite.runpytest_subprocess("--quick", "--all").ret == pytest.ExitCode.USAGE_ERROR


def test_the_default_suite_omits_the_runtime_but_not_its_glue(suite):
    suite.makeini("[pytest]\ntestpaths = tests")
    (suite.mkdir("tests") / "conftest.py").write_text((suite.path / "conftest.py").read_text())
    (suite.path / "conftest.py").unlink()
    names = ("shoal/drivers/test_a", "shoal/coordination/test_b", "test_other", "runtime/test_c")
    suite.makepyfile(**{f"tests/{name}": "def test_it(): pass" for name in names})

    short = suite.runpytest_subprocess()
    short.assert_outcomes(passed=3)
    short.stdout.fnmatch_lines(["Left out: the tests of the runtime*"])
    for asked in (["--all"], ["--quick", "tests"], ["-m", "not interop"]):
        suite.runpytest_subprocess(*asked).assert_outcomes(passed=4)


def test_the_default_suite_imports_neither_the_runtime_nor_unused_helpers(suite):
    suite.makeini("[pytest]\ntestpaths = shoal tests\naddopts = --doctest-modules")
    names = ("tests/test_wanted", "shoal/etcd/frozen", "tests/benchmarks/bench_it")
    suite.makepyfile(**dict.fromkeys(names, '""">>> pass"""'))
    (suite.path / "conftest.py").rename(suite.path / "tests/conftest.py")

    suite.runpytest_subprocess().assert_outcomes(passed=1)
    suite.runpytest_subprocess("--all").assert_outcomes(passed=3)


def test_the_default_suite_omits_what_needs_other_extras(suite: pytest.Pytester) -> None:
    suite.makeini("[pytest]\ntestpaths = tests")
    (suite.mkdir("tests") / "conftest.py").write_text((suite.path / "conftest.py").read_text())
    (suite.path / "conftest.py").unlink()
    test = "def test_it(): pass"
    suite.makepyfile(**{"tests/test_site": test, "tests/test_other": test})

    suite.runpytest_subprocess().assert_outcomes(passed=1)
    suite.runpytest_subprocess("--quick", "tests").assert_outcomes(passed=2)
