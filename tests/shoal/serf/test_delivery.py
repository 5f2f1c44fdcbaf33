"""`SerfAgent` delivers the events that it accepts, over sockets and over a message transport."""

import os
import subprocess
import sys
from random import Random

import pytest

import serfevents
import vivaldi
from memberlist import Config, JoinFinished, Keyring, Memberlist
from memberlist.testing import Cluster
from memberlist.wire.codec import encode_user
from memberlist.wire.envelope import PACKET, encode_header
from serfevents import (
    Left,
    QueryAnswered,
    QueryReceived,
    QueueFull,
    RotationAdvanced,
    Stage,
    UserEventReceived,
)
from serfevents.wire.codec import encode_query
from serfevents.wire.messages import FLAG_ACK, Query
from shoal import SerfAgent
from shoal.serf.agent import NotSent

pytestmark = pytest.mark.real_time

SERF = Config.lan(app_versions=(2, 5, 5))


def start(count, *, by_name=False, config=SERF, keys=(), **options):
    def make(birth):
        arguments = birth.name, birth.address, birth.config
        return SerfAgent(*arguments, rng=birth.rng, now=birth.now, keyring=Keyring(keys), **options)

    cluster = Cluster(
        make, seed=1, config=config, check=False, view=lambda a: a.membership, by_name=by_name
    )
    cluster.start(count, warm=False)
    cluster.run(3.0)
    return cluster


def fire_all(cluster, bursts):
    """Fire each member's payloads as fast as the member accepts them."""
    pending = {name: payloads[::-1] for name, payloads in bursts.items()}
    while any(pending.values()):
        for name, payloads in pending.items():
            try:
                while payloads:
                    cluster.call(name, "fire", "job", payloads[-1])
                    payloads.pop()
            except QueueFull:
                pass
        if any(pending.values()):
            cluster.run(0.2)


def received(cluster, name):
    return sorted(event.payload for event in cluster.events(UserEventReceived, at=name))


@pytest.mark.parametrize(
    ("count", "by_name"),
    [(20, False), (20, True), pytest.param(150, False, marks=pytest.mark.slow)],
)
def test_events_fired_just_before_a_leave_arrive(count, by_name):
    cluster = start(5, by_name=by_name)
    payloads = [b"%0400d" % number for number in range(count)]

    fire_all(cluster, {"n1": payloads})
    cluster.call("n1", "leave")
    cluster.run(5.0 + count / 7)

    assert cluster.events(Left, at="n1")
    assert all(received(cluster, name) == payloads for name in cluster.names)


@pytest.mark.slow
@pytest.mark.parametrize("senders", [["n1"], ["n1", "n2"]])
def test_a_burst_larger_than_the_window_arrives_whole(senders):
    cluster = start(4)
    bursts = {name: [b"%s %d" % (name.encode(), n) for n in range(1100)] for name in senders}

    fire_all(cluster, bursts)
    cluster.run(20.0)

    expected = sorted(payload for burst in bursts.values() for payload in burst)
    assert all(received(cluster, name) == expected for name in cluster.names)


@pytest.mark.slow
def test_small_events_do_not_displace_a_slow_burst_of_large_events():
    cluster = start(4, events=serfevents.Config(event_buffer=64))
    large = [b"%0400d" % number for number in range(64)]
    small = [b"%d" % number for number in range(300)]

    fire_all(cluster, {"n1": large})
    cluster.run(1.0)
    fire_all(cluster, {"n2": small})
    cluster.run(10.0)

    assert all(received(cluster, name) == sorted(large + small) for name in cluster.names)


def test_fire_raises_if_memberlist_has_no_room():
    cluster = start(2, config=SERF.changed(user_broadcasts_max=2))
    fire_all(cluster, {"n1": [b"1", b"2"]})

    with pytest.raises(QueueFull):
        cluster.call("n1", "fire", "job", b"3")

    assert not cluster.events(NotSent)


@pytest.mark.parametrize("method", ["query", "list_keys"])
def test_a_finished_query_does_not_reach_a_member_that_joins_later(method):
    cluster = start(1)
    cluster.call("n1", method, *(("restart", b"") if method == "query" else ()))
    cluster.run(5.0)

    cluster.join(cluster.add("n2"), "n1")
    cluster.run(5.0)

    assert cluster.machine("n2").events.stats.queries == 0


def test_a_member_without_peers_can_query_and_fire_indefinitely():
    cluster = start(1, events=serfevents.Config(queue_depth_max=8, query_buffer=4, event_buffer=4))

    for _ in range(20):
        cluster.call("n1", "query", "load", b"")
        cluster.call("n1", "respond", cluster.events(QueryReceived)[-1], b"0.7")
        cluster.call("n1", "fire", "job", b"")

    assert len(cluster.events(QueryAnswered)) == len(received(cluster, "n1")) == 20


def test_queries_keys_and_coordinates_work_without_addresses():
    cluster = start(4, by_name=True, keys=[bytes(16)], coordinates=vivaldi.Config())

    def respond(name, event):
        if isinstance(event, QueryReceived):
            cluster.call(name, "respond", event, name.encode())

    cluster.on_event = respond
    cluster.call("n1", "query", "who", b"", relay_factor=1)
    cluster.call("n2", "rotate_keys", bytes(32))
    cluster.run(8.0)

    agents = cluster.machines.values()
    assert sorted(event.source for event in cluster.events(QueryAnswered)) == cluster.names
    assert sum(agent.events.stats.relayed for agent in agents) == 3
    assert cluster.events(RotationAdvanced)[-1].rotation.stage is Stage.DONE
    assert {agent.keys for agent in agents} == {(bytes(32),)}
    assert cluster.machine("n1").coordinate("n3") is not None
    assert sorted(m.address for m in cluster.machine("n1").members)[1] == ("n2", 0)


def test_a_query_from_an_invalid_name_does_not_raise():
    agent = SerfAgent("a", None, rng=Random(1), now=0.0)
    query = Query(1, 1, None, "\udcff", (), FLAG_ACK, 0, 1.0, "who", b"")

    agent.receive_message(encode_header(PACKET, "b") + encode_user(encode_query(query)), 0.0)

    assert NotSent in map(type, iter(agent.poll, None))


def test_a_filter_on_ip_addresses_needs_an_address():
    with pytest.raises(ValueError, match="accept="):
        SerfAgent("a", None, rng=Random(1), now=0.0, hears=bool)


def test_the_default_configuration_joins_a_serf_pool():
    def make(birth):
        if birth.name == "serf":
            return Memberlist(birth.name, birth.address, SERF, rng=birth.rng, now=birth.now)
        return SerfAgent(birth.name, birth.address, rng=birth.rng, now=birth.now)

    cluster = Cluster(make, seed=1, check=False)
    cluster.join(cluster.add("own"), cluster.add("serf"))
    cluster.run(1.0)

    assert cluster.events(JoinFinished)[0].contacted == 1


@pytest.mark.slow
def test_importing_the_agent_loads_no_io_module():
    program = (
        "import sys; from shoal import SerfAgent;"
        "print([name for name in ('asyncio', 'socket', 'selectors') if name in sys.modules])"
    )

    # Coverage, which CI starts in every subprocess, imports `socket` itself.
    plain = {name: value for name, value in os.environ.items() if not name.startswith("COVERAGE")}

    assert subprocess.check_output([sys.executable, "-c", program], env=plain, text=True) == "[]\n"
