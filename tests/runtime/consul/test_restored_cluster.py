"""Agents follow a snapshot that is restored into a new cluster, and report a second cluster."""

import urllib.request
from contextlib import ExitStack
from functools import partial

import pytest

from shoal.consul.testing import server
from tests.support.consul.datacenters import ask
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.real_time, pytest.mark.slow]


def address(agent, name):
    (member,) = (it for it in ask(agent, "GET", "/v1/agent/members") if it["Name"] == name)
    return f"127.0.0.1:{member['Port']}"


def restore(snapshot, agent):
    request = urllib.request.Request(f"{agent.url}/v1/snapshot", snapshot, method="PUT")
    urllib.request.urlopen(request).close()


def put(agent, path):
    return ask(agent, "PUT", f"/v1/kv/{path}", 1) is True


def test_a_client_agent_opens_a_new_session_in_the_restored_cluster():
    with server(node_name="old") as old:
        seeds = (address(old, "old"),)
        with server(node_name="c1", server=False, bootstrap_expect=0, join=seeds) as client:
            assert ask(client, "PUT", "/v1/kv/before", 1) is True
            with urllib.request.urlopen(f"{old.url}/v1/snapshot") as response:
                snapshot = response.read()
            requests = client.agent.node.requests
            (session,) = requests._sessions.open
            old.stop()
            with server(node_name="new") as new:
                restore(snapshot, new)
                ask(new, "PUT", f"/v1/agent/join/{address(client, 'c1')}")

                wait_until(lambda: ask(client, "PUT", "/v1/kv/after", 2) is True)

                assert ask(new, "GET", "/v1/kv/?keys") == ["after", "before"]
                assert all(each is not session for each in requests._sessions.open)
                assert requests.clusters == {new.agent.node.machine.cluster}


# Three servers join the WAN pool before they know their cluster.
@pytest.mark.parametrize(
    "replacement", [{"node_name": "new"}, {"servers": 3}], ids=["one", "three"]
)
def test_agents_open_new_sessions_in_a_restored_remote_datacenter(replacement):
    with ExitStack() as stack:
        start = stack.enter_context
        east = start(server(node_name="east"))
        (place,) = ask(east, "GET", "/v1/agent/members?wan=1")
        west = partial(server, datacenter="dc2", join_wan=(f"127.0.0.1:{place['Port']}",))
        seeds = (address(east, "east"),)
        client = start(server(node_name="c1", server=False, bootstrap_expect=0, join=seeds))
        old = start(west(node_name="old"))
        for number, agent in enumerate((east, client)):
            wait_until(partial(put, agent, f"before{number}?dc=dc2"))
        with urllib.request.urlopen(f"{old.url}/v1/snapshot") as response:
            snapshot = response.read()
        old.stop()
        new = start(west(**replacement))
        restore(snapshot, new)
        assert put(new, "local")

        wait_until(lambda: ask(east, "GET", "/v1/kv/local?dc=dc2&raw") == 1, timeout=120)
        for number, agent in enumerate((client, east)):
            # Only the first write can use the old cluster's session, and have an unknown outcome.
            put(agent, f"after{number}?dc=dc2")
            assert put(agent, f"after{number}?dc=dc2")

        keys = ["after0", "after1", "before0", "before1", "local"]
        assert ask(new, "GET", "/v1/kv/?keys") == keys


def test_a_server_reports_the_servers_of_another_cluster():
    with server(node_name="a", prometheus_retention_time=60.0) as a, server(node_name="b") as b:
        assert "foreign_servers" not in ask(a, "GET", "/v1/agent/self")["Stats"]["consul"]

        ask(b, "PUT", f"/v1/agent/join/{address(a, 'a')}")

        wait_until(lambda: "foreign_servers" in ask(a, "GET", "/v1/agent/self")["Stats"]["consul"])
        with urllib.request.urlopen(f"{a.url}/v1/agent/metrics?format=prometheus") as page:
            assert b"shoal_store_foreign_servers 1" in page.read()
