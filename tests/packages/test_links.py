"""Throttled and delayed links, in each copy of the simulators' network kernel."""

from math import inf

import pytest

import memberlist.testing
import raft.testing
import serfevents.testing.network


class Sink:
    def __init__(self):
        self.times = []

    def poll(self):
        return None

    def next_timeout(self):
        return None

    def hear(self, data, now):
        self.times.append(round(now, 6))


@pytest.fixture(params=[memberlist.testing, raft.testing, serfevents.testing.network])
def network(request):
    network = request.param.Network(1, latency=(0.1, 0.1), buffer=2)
    for name in "abc":
        network.enter(name, Sink())
    return network


def arrivals(network, *pairs, data=bytes(1000)):
    began = network.now
    for source, to in pairs:
        network.send(source, to, "hear", (data,))
    network.run(100.0)
    found = {name: [round(at - began, 6) for at in network.machines[name].times] for name in "abc"}
    for sink in network.machines.values():
        sink.times.clear()
    return {name: times for name, times in found.items() if times}


def test_peers_share_one_queue_in_each_direction(network):
    network.throttle("a", 1000)

    assert arrivals(network, "ba", "ca", "ab", "ac", "bc") == {
        "a": [1.1, 2.1],
        "b": [1.1],
        "c": [0.1, 2.1],
    }
    assert [link.bytes for link in network.links["a"]] == [2000, 2000]


def test_delayed_packets_arrive_together_despite_a_later_partition(network):
    network.delay("a", 2.0)
    network.delay("a", 1.0)
    network.send("b", "a", "hear", (b"",))
    network.run(0.5)
    network.send("c", "a", "hear", (b"",))
    network.partition(["a"])

    assert arrivals(network, "ba", "bc") == {"a": [1.5, 1.5], "c": [0.1]}
    network.heal()
    assert arrivals(network, "ba") == {"a": [0.1]}
    with pytest.raises(ValueError, match="finite"):
        network.delay("a", inf)


def test_the_end_of_faults_awaits_delayed_packets(network):
    network.delay("a", 2.0)
    for _ in range(2):
        network._end_delays()
        assert network.now == 2.0


def test_the_slower_end_decides(network):
    network.throttle("a", 1000)
    network.throttle("b", 500)

    assert arrivals(network, "ab", "aa", data=(bytes(400), bytes(600))) == {"a": [0.1], "b": [2.1]}


def test_a_full_queue_drops_packets(network):
    network.throttle("a", 1000, queue_size=2500)

    assert arrivals(network, *["ba"] * 9) == {"a": [1.1, 2.1, 3.1]}


def test_a_packet_across_a_cut_takes_no_bandwidth(network):
    network.throttle("a", 1000)
    network.cut("b", "a")

    assert arrivals(network, "ba", "ca") == {"a": [1.1]}


def test_none_removes_the_limit(network):
    network.throttle("a", 1000, queue_size=1)
    network.throttle("a", None)
    network.throttle("b", None)

    assert arrivals(network, *["ba"] * 3) == {"a": [0.1] * 3}
    assert list(network.links) == ["a"]


def test_a_stream_keeps_the_queue_half_full(network):
    network.throttle("a", 100_000, queue_size=20_000)
    path = network.path("a", "b")

    queued = [network.queue_segment(path, 1 << 20) for _ in range(7)]

    assert queued[0] == (2000, 0.02, 0.01)
    assert queued[-1] == pytest.approx((2000, 0.14, 0.04))
    assert network.queue_packet(path, 1000) == pytest.approx(0.15)


@pytest.mark.parametrize(("rate", "size"), [(0, 1), (-1, 1), (float("nan"), 1), (1, 0), (1, inf)])
def test_an_invalid_limit_is_refused(network, rate, size):
    with pytest.raises(ValueError, match="must be positive"):
        network.throttle("a", rate, queue_size=size)

    assert network.links == {}
