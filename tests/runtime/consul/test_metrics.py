"""The metrics that an agent reports to Prometheus, Nomad and `consul debug`."""

from __future__ import annotations

import gc
import json
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from shoal.consul import testing
from shoal.runtime.servers.consul.agent import telemetry
from shoal.runtime.servers.consul.state.calls import READS, WRITES
from tests.support.metrics import read

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Server]:
    with testing.server(prometheus_retention_time=60.0) as started:
        yield started


def ask(server: testing.Server, path: str, body: bytes | None = None) -> bytes:
    request = Request(server.url + path, body, method="GET" if body is None else "PUT")
    with urlopen(request) as answer:
        text: bytes = answer.read()
    return text


def figures(server: testing.Server) -> dict[str, float]:
    return read(ask(server, "/v1/agent/metrics?format=prometheus").decode())


@pytest.mark.slow
def test_dashboards_find_the_leader_the_members_and_the_servers_health(
    server: testing.Server,
) -> None:
    gc.collect()  # so that there is a pause to report
    told = figures(server)

    assert {name: told[name] for name in told if "autopilot" in name} == {
        "consul_autopilot_healthy": 1,
        "consul_autopilot_failure_tolerance": 0,
    }
    assert told["consul_raft_state_leader"] == told["consul_server_isLeader"] == 1
    assert told["consul_members_servers"] == told["consul_serf_member_join"] == 1
    assert told["consul_serf_member_failed"] == told["consul_serf_member_flap"] == 0
    assert told['consul_state_nodes{datacenter="dc1"}'] == 1
    assert told['consul_raft_commitTime{quantile="0.99"}'] > 0
    assert told["process_resident_memory_bytes"] > 1_000_000
    assert told["consul_runtime_total_gc_pause_ns"] > 0


def test_requests_are_counted_by_method_and_endpoint_without_names_of_users(
    server: testing.Server,
) -> None:
    for name in ("a", "b/c"):
        ask(server, f"/v1/kv/{name}", b"v")
    ask(server, "/v1/agent/checks")

    told = figures(server)

    assert told['consul_state_kv_entries{datacenter="dc1"}'] == 2
    assert told["consul_http_PUT_v1_kv___count"] == told["consul_kvs_apply_count"] == 2
    assert told['consul_api_http_count{method="PUT",path="v1_kv_"}'] == 2
    assert told["consul_http_GET_v1_agent_checks_count"] == 1


def test_every_timed_call_names_an_existing_function() -> None:
    modules = {name.partition(".")[0] for name in WRITES}

    assert {*telemetry._CALLS} - {*WRITES, *READS, *modules} == set()
    assert {*telemetry._CALLS.values()} - {*telemetry.TIMES} == set()


def test_the_same_metrics_are_available_in_consuls_json_format(server: testing.Server) -> None:
    ask(server, "/v1/kv/d", b"v")

    told = json.loads(ask(server, "/v1/agent/metrics"))

    named = {
        each["Name"]: each for kind in ("Gauges", "Counters", "Samples") for each in told[kind]
    }
    assert named["consul.autopilot.healthy"]["Value"] == 1
    assert named["consul.raft.apply"]["Count"] > 1
    assert 0 < named["consul.kvs.apply"]["Min"] <= named["consul.kvs.apply"]["Mean"]


def test_without_a_retention_time_prometheus_is_refused_as_by_consul() -> None:
    with testing.server() as other, pytest.raises(HTTPError) as refused:
        figures(other)

    with refused.value:
        assert refused.value.code == 415


def test_programs_find_the_configuration_by_consuls_names(server: testing.Server) -> None:
    told: dict[str, Any] = json.loads(ask(server, "/v1/agent/self"))["DebugConfig"]

    port = told["DNSPort"]
    assert port > 0
    assert told["DNSAddrs"] == [f"tcp://127.0.0.1:{port}", f"udp://127.0.0.1:{port}"]
    assert (told["ConnectEnabled"], told["GRPCPort"], told["EnableDebug"]) == (False, -1, False)
    assert told["HTTPPort"] == server.port
    assert told["Telemetry"]["PrometheusRetentionTime"] == "1m0s"
