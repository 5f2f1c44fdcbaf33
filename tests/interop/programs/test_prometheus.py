"""Prometheus discovers targets in `shoal consul`, and the dashboard and alerts find metrics."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest

import shoal
import shoal.metrics
from shoal.consul import testing
from tests.interop.agents import until
from tests.interop.programs.running import ask, conda_forge, find, started, until_it_answers
from tests.support.ports import free_port

pytestmark = pytest.mark.interop

SOURCE = conda_forge("prometheus")
FILES = Path(shoal.__file__).parent / "metrics"

CONFIGURATION = """
global: {{scrape_interval: 200ms, scrape_timeout: 200ms, evaluation_interval: 200ms}}
rule_files: ["{files}/alerts.yml"]
scrape_configs:
  - job_name: consul
    metrics_path: /v1/agent/metrics
    params: {{format: [prometheus]}}
    static_configs: [{{targets: ["127.0.0.1:{consul}"]}}]
  - job_name: nodes
    consul_sd_configs: [{{server: "127.0.0.1:{consul}", services: [metrics], refresh_interval: 1s}}]
"""


#: What dashboards and alerts made for Consul ask for: the key metrics of its manual, and more.
EXISTING = (
    "consul_autopilot_healthy == 1",
    "consul_raft_commitTime{quantile='0.99'}",
    "consul_runtime_alloc_bytes",
    "consul_runtime_sys_bytes",
    "rate(consul_acl_ResolveToken_count[1m])",
    "rate(consul_catalog_register_count[1m])",
    "rate(consul_client_rpc[1m])",
    "rate(consul_client_rpc_exceeded[1m])",
    "rate(consul_client_rpc_failed[1m])",
    "rate(consul_dns_domain_query_count[1m])",
    "rate(consul_http_GET_v1_agent_metrics_count[1m])",
    "rate(consul_kvs_apply_count[1m])",
    "rate(consul_memberlist_msg_suspect[1m])",
    "rate(consul_raft_apply[1m])",
    "rate(consul_raft_state_candidate[1m])",
    "rate(consul_raft_state_leader[1m])",
    "rate(consul_runtime_total_gc_pause_ns[1m])",
    "rate(consul_serf_member_failed[1m])",
    "rate(consul_serf_member_flap[1m])",
    "rate(consul_txn_apply_count[1m])",
)


def expressions() -> list[str]:
    """Return all that the dashboard shows."""
    board = json.loads((FILES / "dashboard.json").read_text())
    return [
        target["expr"].replace("$job", ".*")
        for panel in board["panels"]
        for target in panel["targets"]
    ]


def test_targets_are_scraped_and_every_figure_of_the_dashboard_is_there(tmp_path: Path) -> None:
    prometheus = find("prometheus", SOURCE)
    version = subprocess.run([prometheus, "--version"], capture_output=True, check=True)
    if b"debian" in version.stdout:
        pytest.skip(f"Debian's Prometheus can't ask a Consul: {SOURCE}")
    port = free_port()
    url = f"http://127.0.0.1:{port}/api/v1"

    def value(expression: str) -> list[Any]:
        found: list[Any] = ask(f"{url}/query?query={quote(expression)}")["data"]["result"]
        return found

    def look() -> None:
        with started(command, tmp_path) as process:
            until_it_answers(process, f"http://127.0.0.1:{port}/-/ready")
            until(lambda: len(value("up == 1")) == 2)
            for expression in (*expressions(), *EXISTING):
                until(partial(value, expression))
            groups = ask(f"{url}/rules")["data"]["groups"]
            assert [rule["health"] for rule in groups[0]["rules"]] == ["ok"] * len(SERIES)

    async def serve() -> None:
        node = shoal.Node("n1", bind="127.0.0.1:0", directory=tmp_path / "data")
        async with node, await shoal.metrics.serve(node.metrics, "127.0.0.1", 0) as server:
            await node.put("a", b"1")
            service = {
                "Name": "metrics",
                "Address": "127.0.0.1",
                "Port": server.sockets[0].getsockname()[1],
            }
            path = f"{consul.url}/v1/agent/service/register"
            await asyncio.to_thread(ask, path, "PUT", service)
            await asyncio.to_thread(look)

    with testing.server(prometheus_retention_time=60.0) as consul:
        (tmp_path / "prometheus.yml").write_text(
            CONFIGURATION.format(files=FILES, consul=consul.port)
        )
        command = [
            prometheus,
            "--config.file=prometheus.yml",
            f"--storage.tsdb.path={tmp_path}/series",
            f"--web.listen-address=127.0.0.1:{port}",
        ]
        asyncio.run(serve())


EXPIRY = 'shoal_tls_certificate_expiry_timestamp_seconds{instance="1"}'

#: For each alert: series, for each minute a value, and when it must have begun.
SERIES = {
    "NoLeader": {
        'shoal_store_leads{instance="1"}': "1 0x20",
        'consul_server_isLeader{instance="1"}': "1 0x20",
    },
    "NoServerScraped": {
        'shoal_store_leads{instance="1"}': "1x7 stale",
        'consul_server_isLeader{instance="1"}': "1x7 stale",
    },
    "NoServerMayFail": {
        'shoal_store_has_leader{instance="1"}': "1x20",
        'shoal_store_has_leader{instance="2"}': "1x20",
        'shoal_store_voters{instance="1"}': "3x20",
        'consul_autopilot_failure_tolerance{instance="1"}': "0x20",
        'consul_raft_peers{instance="1"}': "3x20",
    },
    "VoterDown": {
        'shoal_store_voters_down{instance="1"}': "0 1x20",
        'consul_autopilot_healthy{instance="1"}': "1 0x20",
    },
    "TwoClusters": {'shoal_store_foreign_servers{instance="1"}': "0 1x20"},
    "MembersFail": {
        'shoal_members_failed_total{instance="1"}': "0 0 1x20",
        'consul_serf_member_failed{instance="1"}': "0 0 1x20",
    },
    "LeadersChange": {
        'shoal_store_elections_won_total{instance="1"}': "0 1 2 3 4x20",
        'consul_raft_state_leader{instance="1"}': "0 1 2 3 4x20",
    },
    "QuotaNearlyFull": {
        'shoal_store_data_bytes{instance="1"}': "85x20",
        'shoal_store_quota_bytes{instance="1"}': "100x20",
    },
    "QuotaFull": {
        'shoal_store_data_bytes{instance="1"}': "99x20",
        'shoal_store_quota_bytes{instance="1"}': "100x20",
    },
    "MemoryNearlyFull": {
        'shoal_store_memory_estimate_bytes{instance="1"}': "95x20",
        'shoal_store_memory_limit_bytes{instance="1"}': "100x20",
    },
    "CertificateExpiring": {EXPIRY: "86400x20"},
    "StateDiverged": {'shoal_objects_diverged{instance="1"}': "0 1x20"},
    "ServerBlocked": {'shoal_objects_blocked{instance="1"}': "0 1x20"},
    "SlowDisk": {
        'shoal_store_sync_seconds_bucket{instance="1", le="0.064"}': "0x20",
        'shoal_store_sync_seconds_bucket{instance="1", le="0.256"}': "0+10x20",
        'shoal_store_sync_seconds_bucket{instance="1", le="+Inf"}': "0+10x20",
        'consul_raft_leader_dispatchLog{instance="1", quantile="0.99"}': "250x20",
    },
}


@pytest.mark.parametrize("alert", SERIES)
def test_alerts_fire_for_nodes_and_agents_without_false_positives(
    alert: str, tmp_path: Path
) -> None:
    promtool = find("promtool", "apt-get install prometheus")

    def told(series: dict[str, str]) -> set[str]:
        """Return the jobs for which the alert goes off, by what the tool says it didn't expect."""
        inputs = [
            {"series": re.sub("{", f'{{job="{name.partition("_")[0]}", ', name), "values": values}
            for name, values in series.items()
        ]
        tried = {
            "interval": "1m",
            "input_series": inputs,
            "alert_rule_test": [{"eval_time": "10m", "alertname": alert, "exp_alerts": []}],
        }
        file = tmp_path / "try.yml"  # JSON is YAML
        file.write_text(json.dumps({"rule_files": [f"{FILES}/alerts.yml"], "tests": [tried]}))
        done = subprocess.run(
            [promtool, "test", "rules", str(file)], capture_output=True, text=True, check=False
        )
        return set(re.findall(r'job="(\w+)"', done.stdout + done.stderr))

    assert told(SERIES[alert]) == {name.partition("_")[0] for name in SERIES[alert]}
    healthy = {name: "2x20" for series in SERIES.values() for name in series if "le=" not in name}
    healthy['shoal_store_quota_bytes{instance="1"}'] = "0x20"  # no quota
    healthy['shoal_store_memory_limit_bytes{instance="1"}'] = "3x20"
    healthy[EXPIRY] = "2000000x20"
    healthy |= dict.fromkeys(SERIES["TwoClusters"], "0x20")
    healthy |= dict.fromkeys(SERIES["StateDiverged"] | SERIES["ServerBlocked"], "0x20")
    assert told(healthy | {'shoal_store_voters_down{instance="1"}': "0x20"}) == set()
