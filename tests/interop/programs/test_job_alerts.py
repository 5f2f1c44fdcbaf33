"""promtool evaluates the alerts for jobs on the series that `Lock.work` exports."""

import asyncio
import json
import re
import subprocess
from pathlib import Path

import pytest

import kvstore as kv
import shoal.metrics
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.interop.programs.running import find

pytestmark = pytest.mark.interop
RULES = Path(shoal.metrics.__file__).with_name("alerts.yml")

FAILED = 'shoal_lock_outcomes_total{name="report",outcome="failed"}'
FINISHED = 'shoal_lock_outcomes_total{name="report",outcome="finished"}'
AGE = 'shoal_lock_job_age_seconds{name="report"}'

#: The values of two servers in each minute, and the alerts that fire after three hours.
CASES = {
    "healthy": ({FINISHED: "0+6x180", AGE: "8x180"}, {}, ""),
    "one failure": ({FAILED: "0x170 1x10"}, {}, ""),
    "one server fails": ({FAILED: "0+6x180"}, {FINISHED: "0+6x180"}, ""),
    "recovered": ({FAILED: "0+1x175 175x5", FINISHED: "0x175 1x5"}, {}, ""),
    "fails since a deploy": (
        {FINISHED: "0+1x155 155x25", FAILED: "0x155 1+1x25"},
        {},
        "JobKeepsFailing",
    ),
    "fails on each server": ({FAILED: "0x170 1x10"}, {FAILED: "0x170 1x10"}, "JobKeepsFailing"),
    "fails each hour": ({FAILED: "0x30 1x60 2x60 3x30"}, {}, "JobKeepsFailing"),
    "hangs": ({AGE: "0x160 60+60x20"}, {}, "JobHangs"),
}


def test_the_cases_use_the_series_of_a_running_job():
    async def scrape():
        async def job(_):
            pages.append(store.metrics())
            stop.set()

        server = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        stop = asyncio.Event()
        async with server, shoal.DriverCoordinator(server) as store:
            await store.lock("report").work(job, stop=stop)

    pages = []
    asyncio.run(scrape())

    assert set(re.findall(r"(?m)^shoal_lock_\S+", pages[0])) == {FAILED, FINISHED, AGE}


@pytest.mark.parametrize(("one", "two", "expected"), CASES.values(), ids=CASES)
def test_exactly_the_expected_alerts_fire(one, two, expected, tmp_path):
    inputs = [
        {"series": series.replace("{", f'{{job="j",instance="{instance}",'), "values": values}
        for instance, changed in enumerate([one, two])
        for series, values in ({FAILED: "0x180", FINISHED: "0x180"} | changed).items()
    ]
    firing = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": "3h",
        "exp_samples": [{"labels": f'{{alertname="{it}"}}', "value": 1} for it in expected.split()],
    }
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [firing]}
    (file := tmp_path / "test.yml").write_text(
        json.dumps({"rule_files": [str(RULES)], "tests": [test]})
    )

    promtool = find("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", file], check=True)
