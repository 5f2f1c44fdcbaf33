"""The comparison with a release is repeatable, finds losses, and hides no failure."""

import asyncio
import shutil
from collections import Counter
from math import inf

import pytest

from raft.codec import encode_batches
from tests.benchmarks import bench_overload, bench_release
from tests.benchmarks.bench_release import NotMeasured, main, measure, report, select
from tests.benchmarks.release.costs import count_bytecodes
from tests.benchmarks.release.figures import of_calls, summarize
from tests.benchmarks.release.gossip import Pool
from tests.benchmarks.release.groups import Hosts
from tests.support.groups_model import spend
from tests.support.releases import unpack
from tests.support.source import FIVE, ROOT


@pytest.fixture
def change_submit(tmp_path, monkeypatch):
    """Return a function that makes the version "changed", whose `submit` first runs a statement."""

    def change(statement):
        for package in ("shoal", *FIVE):
            shutil.copytree(ROOT / package, tmp_path / package)
        with (tmp_path / "shoal/drivers/raft_driver/driver.py").open("a") as file:
            file.write(
                "async def submit(self, command, original=RaftDriver.submit):\n"
                f"    {statement}\n"
                "    return await original(self, command)\n"
                "RaftDriver.submit = submit\n"
            )
        monkeypatch.setattr(bench_release, "unpack", lambda folder, version: tmp_path)

    return change


@pytest.mark.slow
def test_added_work_is_a_loss_and_its_removal_is_not(change_submit, capsys):
    change_submit("for _ in range(1000): pass")

    assert main(["C3", "--seeds", "1", "--old", "checkout", "--new", "changed"]) == 1
    assert "checkout: 1\n    C3 a write, 64 at a time: bytecodes from" in capsys.readouterr().out
    assert main(["C3", "--seeds", "1", "--old", "changed"]) == 0


@pytest.mark.parametrize(
    "statement",
    [
        "import asyncio; asyncio.get_running_loop().call_soon(lambda: 1 / 0)",
        "import logging; self._log.write(logging.ERROR, 'failed', ZeroDivisionError())",
    ],
    ids=["in a callback", "logged"],
)
@pytest.mark.slow
def test_an_exception_that_no_caller_sees_fails_the_run(statement, change_submit, capsys):
    change_submit(statement)

    assert main(["D2", "--new", "changed", "--old"]) == 2
    errors = capsys.readouterr().err
    assert "has failed on changed" in errors
    assert "ZeroDivisionError" in errors


def test_an_exception_in_a_hosts_callback_fails_the_load():
    async def fail_soon():
        asyncio.get_running_loop().call_soon(lambda: 1 / 0)

    with Hosts(1, groups=1) as hosts:
        hosts.begin(hosts.on("b", fail_soon()))
        with pytest.raises(ZeroDivisionError):
            hosts.settle()


def test_a_calls_time_includes_the_wait_for_its_blocked_host():
    with Hosts(1, groups=1) as hosts:
        hosts.cores["a"].call_at(hosts.now, spend, 0.5)
        hosts.run(0.1)

        assert 400 < hosts.figures(hosts.burst(1, 0))["p50 ms"] < 450


@pytest.mark.slow
def test_packages_from_another_folder_fail_the_run(tmp_path):
    with pytest.raises(NotMeasured, match=r"ImportError: \S+ comes from"):
        measure("empty", tmp_path, *select(["D2"]), [1])


@pytest.mark.parametrize("arguments", [["--old", "0123456789ab"], ["H4", "H99"]])
def test_an_unknown_commit_or_load_fails_the_run(arguments, capsys):
    assert main(arguments) == 2
    assert arguments[-1] in capsys.readouterr().err


@pytest.mark.slow
def test_both_models_run_on_the_last_release(tmp_path):
    unpack(tmp_path)

    for name in select(["C1", "C6"]):
        figures = measure("last", tmp_path, name, [1])
        assert figures["syncs"] == (3, 3)
        assert figures["messages"][0] >= 4


@pytest.mark.slow
def test_gossip_runs_on_the_last_release(tmp_path):
    unpack(tmp_path)

    median, _ = measure("last", tmp_path, *select(["G6"]), [1])["s to 99 %"]

    assert 0.1 < median < 1


def test_gossip_that_reaches_too_few_members_takes_forever():
    pool = Pool(1, 2, 1)
    pool.call("web-1", "fire", "deploy", b"")

    assert pool.time_to_learn(1) < 1
    pool.crash("web-2")
    assert 4 < pool.time_to_forget(1) < 10
    pool.call("web-1", "fire", "deploy again", b"")
    assert pool.time_to_learn(1) == inf


@pytest.mark.parametrize("label", ["D8", "C7", "G1"])
@pytest.mark.slow
def test_a_seed_gives_the_same_figures_in_every_process(label):
    first, second = (measure("checkout", ROOT, *select([label]), [1]) for _ in range(2))

    assert first == second


def test_the_checkout_is_measured_once_for_several_releases(monkeypatch, capsys):
    def look_up(version, folder, name, seeds):
        measured.append(version)
        return {"p50 ms": (10, 10) if version == "fast" else (20, 20)}

    measured = []
    monkeypatch.setattr(bench_release, "unpack", lambda folder, version: folder)
    monkeypatch.setattr(bench_release, "measure", look_up)

    assert main(["H1", "--old", "fast", "slow"]) == 1
    assert sorted(measured) == ["checkout", "fast", "slow"]
    output = capsys.readouterr().out
    assert "against fast: 1" in output
    assert "against slow: 0" in output


@pytest.mark.parametrize(
    ("figure", "old", "new", "is_listed"),
    [
        ("p99 ms", [100, 100, 100], [110, 110, 110], False),
        ("p99 ms", [100, 100, 200], [111, 111, 111], True),
        ("p99 ms", [100, 100, 200], [200, 100, 100], False),
        ("p99 ms", [100, 100, 100], [inf, inf, inf], True),
        ("refused %", [0, 0, 0], [0, 0, 0], False),
        ("refused %", [0, 0, 0], [0, 0, 0.1], True),
        ("goodput %", [80, 80, 80], [73, 99, 99], False),
        ("goodput %", [80, 80, 80], [71, 80, 80], True),
    ],
)
def test_a_loss_is_a_median_or_worst_value_over_a_tenth_worse(figure, old, new, is_listed):
    results = {"old": {figure: summarize(figure, old)}, "new": {figure: summarize(figure, new)}}

    assert len(list(report("a load", results, "new"))) == is_listed


@pytest.mark.parametrize(
    ("old", "new", "is_listed"),
    [
        (([], 0), ([], 2), False),
        (([], 0), ([], 3), True),
        (([], 100), ([], 110), False),
        (([], 9), (["speed"], 0), True),
        ((["calls"], 0), (["speed"], 0), True),
        ((["calls", "speed"], 0), (["speed"], 0), False),
    ],
)
def test_one_worse_seed_of_the_sweep_is_a_loss_although_another_is_better(old, new, is_listed):
    def rows(*verdicts):
        return [
            {"seed": seed, "broken": broken, "failed": failed, "late": 0, "opened": 0}
            for seed, (broken, failed) in enumerate(verdicts)
        ]

    results = {"old": rows(old, (["failures"], 500)), "new": rows(new, ([], 0))}

    assert len(list(bench_release.report_sweep("R1", results, "new"))) == is_listed


def test_refusals_and_failures_do_not_count_as_fast_calls():
    figures = of_calls([("busy", 0), ("busy", 0), ("late", 9), ("ok", 2)])

    assert figures == {"refused %": 50, "failed %": 25, "p50 ms": 2000, "p99 ms": 2000}
    assert of_calls([("busy", 0)])["p50 ms"] == inf


def test_a_label_selects_one_load_and_a_letter_all_of_its_kind():
    assert select(["H1"]) == ["H1 gather 400, cloud disk"]
    assert select([])[: len(select(["H", "D", "C"]))] == select(["H", "D", "C"])
    assert set(select(["O"])) - set(select([])) == set(select(bench_release.OPTIONAL))


def test_bytecodes_are_counted_in_the_packages_and_not_in_the_load():
    once, twice = Counter(), Counter()
    with count_bytecodes(once):
        encode_batches([], 1000)
    with count_bytecodes(twice):
        encode_batches([], 1000)
        summarize("p50 ms", [1, 2, 3])
        encode_batches([], 1000)

    assert twice["bytecodes"] == 2 * once["bytecodes"]


def test_bench_overload_shows_the_median_and_the_worst_of_several_seeds():
    results = [
        {"good": 0.5, "failed": {"busy": 7}, "recovery": inf},
        {"good": 1.0, "recovery": 2},
        {"good": 0.9, "recovery": 1},
    ]

    assert bench_overload.cells(results) == ("90 % (50 %)", "0 (7) busy", "", "2 s (never)")
    assert bench_overload.cells(results[:1]) == ("50 %", "7 busy", "", "never")
