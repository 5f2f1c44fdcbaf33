"""promtool evaluates the alert rules on the series that a real `RaftDriver` exports."""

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

#: A series, its values at each step, and the alerts that fire after ten steps.
CASES = [
    ("ready", "1x20", ""),
    ("ready", "1x8 0x2", ""),
    ("term", "1 2 3 4x20", ""),
    ('failures_total{code="busy"}', "0x4 900x20", ""),
    ("leads", "1 0x20", "RaftNoLeader"),
    ("leads", "1x7 stale", "RaftNoServerScraped"),
    ("leads", "1x20", "RaftTwoClusters"),
    ('quota_used{unit="bytes"}', "800x20", ""),
    ('quota_used{unit="bytes"}', "900x20", "RaftQuotaNearlyFull"),
    ('quota_used{unit="bytes"}', "0x9 950x10", "RaftQuotaFull"),
    ('quota_limit{unit="keys"}', "0x20", "RaftQuotaFull"),
    ('prefix_quota_used{prefix="a/",unit="bytes"}', "80x20", ""),
    ('prefix_quota_used{prefix="a/",unit="bytes"}', "0x7 90x10", ""),
    ('prefix_quota_used{prefix="a/",unit="bytes"}', "100x20", "RaftPrefixQuotaNearlyFull"),
    ("voters", "4x20", "RaftNoServerMayFail"),
    ("ready", "0x20", "RaftServerNotReady RaftNoServerMayFail"),
    ("problems", "1x20", "RaftServerHasProblems"),
    ("halted", "1x20", "RaftServerHalted"),
    ("diverged", "1x20", "RaftStateDiverged"),
    ("disputed", "1x20", "RaftStateDiverged"),
    ("versions_held", "1x20", "RaftVersionsHeld"),
    ("term", "1+1x20", "RaftLeadersChange"),
    ('failures_total{code="timeout"}', "0+1x20", "RaftRequestsTimeOut"),
    ('failures_total{code="busy"}', "0+1x20", "RaftOverloaded"),
    ("apply_delay_seconds", "3x20", "RaftSlowCommands"),
    ("command_delay_seconds", "3x20", "RaftSlowCommands"),
    ('sync_seconds_bucket{le="+Inf"}', "99+9x20", "RaftSlowDisk"),
]


@pytest.fixture(scope="module")
def healthy():
    async def scrape():
        server = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        async with server, asyncio.timeout(30):
            await server.submit(kv.encode_command(kv.SetQuota("a/", max_bytes=100)))
            await server.submit(kv.encode_command(kv.SetQuota("", 10, 1000)))
            while "shoal_raft_quota_limit{" not in server.metrics():  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            return server.metrics()

    samples = re.findall(r"(?m)^shoal_raft_(\S+) (\S+)$", asyncio.run(scrape()))
    fixed = {"voters": "3x20", "apply_delay_seconds": "0.1x20", "command_delay_seconds": "0.1x20"}
    return {name: f"{float(value):f}x20" for name, value in samples} | fixed


@pytest.mark.parametrize(("changed", "values", "expected"), CASES)
def test_exactly_the_expected_alerts_fire(healthy, changed, values, expected, tmp_path):
    """The same job has two healthy clusters, which must neither raise nor hide an alert."""
    assert changed in healthy
    step, inputs = 180 if changed == "versions_held" else 1, []
    for cluster, changes in ("live a", {changed: values}), ("staging a", {}), ("live b", {}):
        own = 'job="j", namespace="{}", app="{}"'.format(*cluster.split())
        for series, each in (healthy | changes).items():
            name, _, labels = series.rstrip("}").partition("{")
            for it in "abc":
                is_follower = series == "leads" and series not in changes and it != "a"
                full = f'shoal_raft_{name}{{{own}, instance="{it}", {labels}}}'
                inputs.append({"series": full, "values": "0x20" if is_follower else each})
    firing = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{10 * step}m",
        "exp_samples": [{"labels": f'{{alertname="{it}"}}', "value": 1} for it in expected.split()],
    }
    test = {"interval": f"{step}m", "input_series": inputs, "promql_expr_test": [firing]}
    suite = {"rule_files": [str(RULES)], "evaluation_interval": f"{step}m", "tests": [test]}
    (file := tmp_path / "test.yml").write_text(json.dumps(suite))

    promtool = find("promtool", "apt-get install prometheus")
    subprocess.run([promtool, "test", "rules", file], check=True)


def test_every_alert_has_a_case():
    tested = {alert for *_, expected in CASES for alert in expected.split()}

    assert set(re.findall(r"alert: (Raft\w+)", RULES.read_text())) == tested
