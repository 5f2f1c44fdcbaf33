"""A client agent follows a snapshot that is restored into a new cluster."""

import urllib.request

import pytest

from shoal.consul.testing import server
from tests.support.consul.datacenters import ask
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.real_time, pytest.mark.slow]


def address(agent, name):
    (member,) = (it for it in ask(agent, "GET", "/v1/agent/members") if it["Name"] == name)
    return f"127.0.0.1:{member['Port']}"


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
                restore = urllib.request.Request(f"{new.url}/v1/snapshot", snapshot, method="PUT")
                urllib.request.urlopen(restore).close()
                ask(new, "PUT", f"/v1/agent/join/{address(client, 'c1')}")

                wait_until(lambda: ask(client, "PUT", "/v1/kv/after", 2) is True)

                assert ask(new, "GET", "/v1/kv/?keys") == ["after", "before"]
                assert all(each is not session for each in requests._sessions.open)
                assert requests.clusters == {new.agent.node.machine.cluster}
