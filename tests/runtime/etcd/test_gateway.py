"""The JSON gateway and other HTTP/1.1 endpoints on the gRPC port."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection

import pytest

import shoal.etcd
from tests.runtime.etcd.client import Client
from tests.support.etcd.gateway import get, post
from tests.support.ports import free_port

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def etcd() -> Iterator[shoal.etcd.RunningServer]:
    with shoal.etcd.server() as server:
        yield server


def coded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


@pytest.mark.parametrize("version", ["v3", "v3beta", "v3alpha"])
def test_keys_are_read_and_written_as_json(etcd: shoal.etcd.RunningServer, version: str) -> None:
    post(etcd, f"/{version}/kv/put", key=coded("a"), value=coded("1"))

    status, found = post(etcd, f"/{version}/kv/range", key=coded("a"))

    assert status == 200
    assert found["kvs"][0]["value"] == coded("1")
    assert found["count"] == "1"


def test_a_watch_streams_one_line_per_response(etcd: shoal.etcd.RunningServer) -> None:
    watch = {"create_request": {"key": coded("watched")}}
    with closing(HTTPConnection(etcd.host, etcd.port, timeout=10)) as connection:
        connection.request("POST", "/v3/watch", json.dumps(watch))
        with connection.getresponse() as answer:
            assert json.loads(answer.readline())["result"]["created"]

            post(etcd, "/v3/kv/put", key=coded("watched"), value=coded("1"))

            (event,) = json.loads(answer.readline())["result"]["events"]
            assert event["kv"]["value"] == coded("1")


def test_an_error_response_has_a_code_and_a_message(etcd: shoal.etcd.RunningServer) -> None:
    status, refusal = post(etcd, "/v3/kv/put", value=coded("1"))

    words = "etcdserver: key is not provided"
    assert (status, refusal) == (400, {"error": words, "code": 3, "message": words})
    assert post(etcd, "/v3/kv/put", key=1)[0] == 400
    assert get(etcd, "/v3/kv/unknown")[0] == 404
    assert "use a client for version 3" in get(etcd, "/v2/keys/a")[1]


def test_gateway_json_is_compact_and_unknown_request_fields_are_ignored(
    etcd: shoal.etcd.RunningServer,
) -> None:
    """As `curl | grep` with a real etcd: no blanks; a field that isn't known does no harm."""
    with closing(HTTPConnection(etcd.host, etcd.port, timeout=10)) as connection:
        connection.request("POST", "/v3/kv/put", '{"key":"c2NyaXB0","value":"MQ==","new":true}')
        assert connection.getresponse().read().startswith(b'{"header":{"cluster_id":"')
        connection.request("POST", "/v3/kv/range", '{"key":"c2NyaXB0"}')
        answer = connection.getresponse()

        assert b'"value":"MQ=="' in answer.read()
        assert answer.getheader("Content-Type") == "application/json"
        connection.request("POST", "/v3/kv/range", b"\xff")
        assert connection.getresponse().status == 400


def test_probes_report_a_healthy_server(etcd: shoal.etcd.RunningServer) -> None:
    assert get(etcd, "/health") == (200, '{"health":"true","reason":""}')
    assert get(etcd, "/health?serializable=true")[0] == 200
    assert get(etcd, "/readyz") == get(etcd, "/livez") == (200, "ok\n")
    assert json.loads(get(etcd, "/version")[1])["etcdcluster"] == "3.5.0"


def test_health_probes_can_exclude_the_nospace_alarm(etcd: shoal.etcd.RunningServer) -> None:
    """As kubeadm's: to restart the server would not make room."""
    alarm = {"memberID": "1", "alarm": "NOSPACE"}
    post(etcd, "/v3/maintenance/alarm", action="ACTIVATE", **alarm)

    assert get(etcd, "/health") == (503, '{"health":"false","reason":"ALARM NOSPACE"}')
    assert get(etcd, "/health?exclude=NOSPACE&serializable=true")[0] == 200
    assert get(etcd, "/livez")[0] == get(etcd, "/readyz")[0] == 200

    post(etcd, "/v3/maintenance/alarm", action="DEACTIVATE", **alarm)
    assert get(etcd, "/health")[0] == 200


def test_metrics_have_the_names_of_etcd(etcd: shoal.etcd.RunningServer) -> None:
    Client(etcd)("KV/Put", key=b"counted")

    status, text = get(etcd, "/metrics")

    assert status == 200
    lines = text.splitlines()
    assert "etcd_server_has_leader 1" in lines
    labels = 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"'
    assert f'grpc_server_handled_total{{{labels},grpc_code="OK"}} 1' in lines
    assert any(line.startswith("etcd_disk_wal_fsync_duration_seconds_bucket") for line in lines)


def test_status_pages_can_use_a_separate_port() -> None:
    port = free_port()
    with shoal.etcd.server(listen_metrics_urls=f"http://127.0.0.1:{port}") as etcd:
        etcd.port = port
        assert get(etcd, "/health")[0] == 200
        assert "etcd_server_is_leader 1" in get(etcd, "/metrics")[1]
        assert post(etcd, "/v3/kv/range")[0] == 404
