"""What store version 2 changes in Consul's state, and that version 1 is unchanged."""

from __future__ import annotations

import json
from urllib.request import Request, urlopen

import pytest

from shoal.consul.testing import server
from tests.support.store_versions import support_up_to

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def call(consul, method, path, body=None):
    data = json.dumps(body).encode() if isinstance(body, dict) else body
    with urlopen(Request(f"{consul.url}/v1/{path}", data, method=method), timeout=60) as response:
        return response.read(), int(response.headers.get("X-Consul-Index", 0))


def write(consul):
    call(consul, "PUT", "kv/lock", b"%d" % call(consul, "GET", "kv/?keys&consistent")[1])
    return json.loads(call(consul, "GET", "kv/lock")[0])[0]["ModifyIndex"]


def test_indexes_rise_across_restores():
    with server() as other, server() as own:
        for number in range(50):
            call(other, "PUT", "kv/first", b"%d" % number)
        call(own, "PUT", "kv/first", b"")
        snapshots = [call(each, "GET", "snapshot")[0] for each in (other, own)]
        indexes = [write(own)]

        for snapshot in snapshots:
            call(own, "PUT", "snapshot", snapshot)
            indexes += [call(own, "GET", "kv/first")[1], write(own)]

        assert indexes == sorted(set(indexes))
        assert own.agent.node.replica_here.store.config.feature_level == 4


def unbind_a_query(consul):
    session = json.loads(call(consul, "PUT", "session/create", {})[0])["ID"]
    query = {"Name": "q", "Service": {"Service": "web"}}
    id_ = json.loads(call(consul, "POST", "query", {**query, "Session": session})[0])["ID"]
    call(consul, "PUT", f"query/{id_}", query)
    return session


def queries_after(consul, session):
    call(consul, "PUT", f"session/destroy/{session}", {})
    return len(json.loads(call(consul, "GET", "query")[0]))


def test_a_query_outlives_its_former_session():
    with server() as consul:
        assert queries_after(consul, unbind_a_query(consul)) == 1


def test_version_1_keeps_its_results_and_the_upgrade_detaches_its_queries(monkeypatch):
    with server() as current:
        newer = call(current, "GET", "snapshot")[0]
        support_up_to(1, monkeypatch)
        monkeypatch.setattr("shoal.runtime.node.embedded.ACTIVATION_TIMEOUT", 0)
        with server() as old:
            session = unbind_a_query(old)
            snapshot = call(old, "GET", "snapshot")[0]
            assert queries_after(old, session) == 0
            with pytest.raises(OSError, match="500"):
                call(old, "PUT", "snapshot", newer)
        monkeypatch.undo()

        call(current, "PUT", "snapshot", snapshot)
        assert queries_after(current, session) == 1
