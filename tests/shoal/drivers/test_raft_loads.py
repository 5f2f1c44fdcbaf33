"""Scenarios of the overload benchmark, each in a process of its own."""

import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "scenario",
    [
        "ok_rush",
        "ok_rush_at_all_servers",
        "ok_worker_pool",
        "ok_workers_start_at_once",
        "twice_long_request_timeout",
        "locks_beside_renewal_flood",
        "locks_with_long_request_timeout",
        "locks_on_slow_links",
        "locks_on_slow_links_impatient",
        "locks_while_a_server_returns",
    ],
)
def test_a_scenario_keeps_its_goodput(scenario):
    command = [sys.executable, "-m", "tests.benchmarks.bench_overload", scenario]
    root = Path(__file__).parents[3]

    table = subprocess.run(command, cwd=root, check=True, capture_output=True, text=True).stdout

    _, _, good, failed, *_ = map(str.strip, table.splitlines()[-1].split("|"))
    assert int(good.removesuffix("%")) >= 95
    assert not failed
