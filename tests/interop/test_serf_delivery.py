"""Joins, direct queries and large histories, with Serf's agent and with the last release."""

import sys
from contextlib import ExitStack, closing
from random import Random

import pytest

from memberlist import JoinFinished
from serfevents import QueryFinished, UserEventReceived
from serfevents.serfevents import EVENTS_KEPT_ALONE
from serfevents.wire.codec import encode_user_event
from serfevents.wire.messages import UserEvent
from shoal import SerfAgent
from tests.interop.agents import Agent, until
from tests.interop.rpc_client import Listener, RpcClient
from tests.support.hosts import Running
from tests.support.releases import LAST, unpack

pytestmark = pytest.mark.interop


@pytest.fixture(params=["serf", LAST])
def peers(request, serf, tmp_path):
    """Two agents of another implementation, which form a cluster."""

    class Peer(Agent):
        if request.param != "serf":
            path = f"PYTHONPATH={unpack(tmp_path / 'release', request.param)}"
            program = ("env", path, sys.executable, "-P", "-m", "shoal", "agent")

    with ExitStack() as stack:
        agents = []
        for name in ("first", "second"):
            agents.append(Peer(name, tmp_path, "-profile=lan"))
            stack.callback(agents[-1].kill)
        assert agents[1].join(agents[0].address)
        yield agents


@pytest.fixture
def us():
    running = Running("asyncio", lambda at, now: SerfAgent("us", at, rng=Random(1), now=now))
    yield running
    running.close()


def of(running, kind):
    return [event for event in list(running.events) if isinstance(event, kind)]


def payloads(running):
    return [event.payload for event in of(running, UserEventReceived)]


def join(running, *peers):
    number = running.call(lambda agent, now: agent.join([each.address for each in peers], now))
    until(lambda: any(each.join == number for each in of(running, JoinFinished)))


def fire(peer, *payloads):
    client = RpcClient(peer.rpc)
    for payload in payloads:
        client.fire("deploy", payload)
    client.close()


def ping(running, name, count):
    """Send `count` direct queries at once, and return whether all were acknowledged."""
    options = {"nodes": [name], "ack": True, "broadcast": False, "timeout": 20.0}
    running.events.clear()
    running.call(
        lambda agent, now: [agent.query("_serf_ping", b"", now, **options) for _ in range(count)]
    )
    until(lambda: len(of(running, QueryFinished)) == count)
    return all(each.complete for each in of(running, QueryFinished))


@pytest.mark.parametrize("contact", ["ours", "theirs"])
def test_a_new_member_receives_only_new_events_while_it_joins_repeatedly(peers, request, contact):
    fire(peers[0], b"old 1", b"old 2")
    until(lambda: all(peer.info("event_time") == "3" for peer in peers))
    until(lambda: all(peer.info("event_queue") == "0" for peer in peers))
    us = request.getfixturevalue("us")  # An event is old only if it precedes the start.
    if contact == "ours":
        join(us, *peers)
    else:
        assert peers[0].join(us.address)
        until(lambda: us.ask(lambda agent: agent.statistics()["event_time"]) == "3")
    new = [b"%d" % number for number in range(10)]

    for payload in new:
        fire(peers[0], payload)
        join(us, *peers)

    until(lambda: len(payloads(us)) >= len(new))
    assert sorted(payloads(us)) == new


def test_a_peer_reads_the_events_of_a_state_with_ages(peers, us):
    listener = Listener(peers[0].rpc, "user")
    us.call(lambda agent, now: agent.fire("deploy", b"", now))
    for _ in range(EVENTS_KEPT_ALONE):  # Only a state exchange can now carry the first event.
        us.call(lambda agent, now: agent.fire("later", b"", now))
    assert b"Age" in us.ask(lambda agent: agent.events.state())

    peers[0].cli("join", "-replay", "{}:{}".format(*us.address))

    until(lambda: "deploy" in listener.names())
    listener.close()


def test_a_new_member_of_a_mixed_cluster_receives_only_new_events(peers, us):
    fire(peers[0], b"unknown")
    until(lambda: all(peer.info("event_time") == "2" for peer in peers))
    join(us, *peers)
    fire(peers[0], b"old")
    until(lambda: b"old" in payloads(us))
    until(lambda: all(peer.info("event_queue") == "0" for peer in peers))

    def make(at, now):
        return SerfAgent("new", at, rng=Random(2), now=now)

    with closing(Running("asyncio", make)) as new:
        join(new, us)
        fire(peers[1], b"new")
        join(new, *peers)

        until(lambda: b"new" in payloads(new))
        assert payloads(new) == [b"new"]


def test_direct_queries_are_answered_and_leave_other_queries_intact(peers, us):
    first, second = peers
    join(us, *peers)
    listener = Listener(second.rpc, "query")

    # Serf would reject a broadcast after 512 Lamport times, and we announce every 64th.
    for _ in range(340):
        assert ping(us, "first", 50)

    until(lambda: int(second.info("query_time")) > 64)
    output = second.cli("query", "-timeout=2s", "who").stdout
    listener.close()
    assert "Total Acks: 3" in output
    assert listener.names() == ["who"]
    assert "old query" not in first.written()


def test_a_peer_accepts_the_state_after_many_events(peers, us):
    def receive(agent, now):
        for ltime in range(1, 513):
            for host in range(50):
                event = UserEvent(ltime, "status", b"%0200d" % host)
                agent.events.receive(encode_user_event(event), None, now)
        return agent.events.state()

    assert len(us.call(receive)) < 300_000

    join(us, peers[0])

    until(lambda: peers[0].info("event_time") == "513")
