"""Reads in the default mode use the leader's lease, and see every acknowledged write."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.request import Request, urlopen

import pytest

from raft import Raft
from shoal.consul.testing import server
from shoal.runtime.servers.consul.agent import read_barrier
from tests.support.ports import free_port

pytestmark = [pytest.mark.real_time, pytest.mark.slow]


@pytest.fixture(scope="module")
def agents():
    """Return a leader, two followers and a client agent."""
    ports = [free_port() for _ in range(3)]
    seeds = tuple(f"127.0.0.1:{port}" for port in ports)
    servers = [
        server(node_name=f"s{port}", serf_lan_port=port, join=seeds, bootstrap_expect=3)
        for port in ports
    ]
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        started = [*pool.map(stack.enter_context, servers)]
        client = server(node_name="client", server=False, bootstrap_expect=0, join=seeds)
        started.sort(key=lambda each: not each.agent.node.leads)
        yield [*started, stack.enter_context(client)]


def send(agent, query, body=None):
    method = "GET" if body is None else "PUT"
    with urlopen(Request(f"{agent.url}/v1/kv/a?{query}", body, method=method)) as response:
        return response.read()


def read_index_calls(agent, query, monkeypatch):
    """Return how many of 20 reads are confirmed by a heartbeat round."""
    calls, read = [], Raft.read
    with monkeypatch.context() as patched:
        patched.setattr(Raft, "read", lambda *a, **k: calls.append(1) or read(*a, **k))
        for _ in range(20):
            send(agent, query)
    return len(calls)


@pytest.mark.parametrize("role", [0, 1, 3], ids=["leader", "follower", "client"])
def test_only_consistent_reads_need_a_heartbeat_round(agents, role, monkeypatch):
    agent = agents[role]
    send(agent, "", b"1")
    deadline = time.monotonic() + 30
    while read_index_calls(agent, "", monkeypatch):  # a follower learns of the commit a bit later
        assert time.monotonic() < deadline

    assert read_index_calls(agent, "consistent", monkeypatch) >= 20
    monkeypatch.setattr(Raft, "lease_end", property(lambda _: 0.0))  # the lease has expired
    assert read_index_calls(agent, "", monkeypatch) >= 20


def test_a_default_read_sees_the_last_write_on_every_agent(agents, monkeypatch):
    monkeypatch.setattr(read_barrier, "_BACKOFF", 0.0)
    for number in range(60):
        send(agents[0], "", b"%d" % number)
        assert send(agents[number % 4], "raw") == b"%d" % number


def test_a_follower_behind_the_leaders_commit_index_uses_read_index(agents, monkeypatch):
    monkeypatch.setattr(read_barrier, "_BACKOFF", 0.0)
    send(agents[0], "", b"1")
    monkeypatch.setattr(agents[0].agent.node.replica_here, "lease_index", lambda: 1 << 40)

    assert read_index_calls(agents[1], "", monkeypatch) >= 20
