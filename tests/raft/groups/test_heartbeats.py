"""The heartbeats between hosts, whose format is released."""

from random import Random

import msgpack
import pytest

from raft.groups import FrameRejected, Groups, SendFrame
from raft.groups.monitoring import heartbeats
from raft.groups.monitoring.heartbeats import HEARTBEAT_PREFIX
from tests.raft.groups.support import Hosts, Lone


def heartbeat(host, run, is_response=False):
    return msgpack.packb([1, *[b""] * 6, "heartbeat", host, run, is_response])


class Seven(Random):
    def getrandbits(self, _):
        return 7


def sent(outputs):
    return [(each.to, each.data) for each in outputs if type(each) is SendFrame]


def test_a_heartbeat_has_the_specified_bytes():
    text = heartbeats.__doc__.splitlines()[-1]
    lone = Lone()
    lone.groups.create("g", ["a", "b"], 0.0)
    lone.groups.monitor(Seven(), 0.0)

    assert bytes.fromhex(text) == heartbeat("a", 7)
    assert ("b", heartbeat("a", 7)) in sent(lone.pump() + lone.pump(1.0))


def test_a_stranger_gets_a_response_but_a_response_does_not():
    lone = Lone()
    lone.groups.monitor(Seven(), 0.0)
    lone.groups.receive(heartbeat("x", 1), 0.0)
    lone.groups.receive(heartbeat("y", 1, is_response=True), 0.0)

    assert sent(lone.pump()) == [("x", heartbeat("a", 7, is_response=True))]


@pytest.mark.parametrize(
    "data",
    [HEARTBEAT_PREFIX, heartbeat(5, 1), heartbeat("", 1), heartbeat("b", "long" * 300)],
    ids=["truncated", "number", "empty", "long"],
)
def test_a_malformed_heartbeat_is_rejected(data):
    lone = Lone()
    lone.groups.monitor(Seven(), 0.0)
    lone.groups.receive(data, 0.0)

    assert lone.pump() == [FrameRejected("malformed")]


def test_a_host_without_a_monitor_ignores_heartbeats_and_has_no_timer():
    groups = Groups()
    groups.receive(heartbeat("b", 1), 0.0)

    assert (groups.poll(), groups.next_timeout()) == (None, None)


def test_idle_groups_replace_a_dead_leader_and_notice_its_return():
    hosts = Hosts()
    hosts.lead("a")
    hosts.crash("a")
    hosts.run(7.0)

    assert hosts.leader in "bc"
    assert hosts.monitors["b"].problems() == ["the host 'a' does not respond"]
    hosts.restart("a")
    hosts.run(3.0)
    assert hosts.monitors["b"].unreachable == []
    assert hosts.is_silent()


def test_a_quick_restart_reveals_a_lost_disk_to_an_idle_group():
    hosts = Hosts()
    hosts.lead("a")
    hosts.lose_disk("c")
    hosts.run(7.0)

    assert list(hosts.machines["a"].missing("g")) == ["c"]
    assert hosts.monitors["a"].unreachable == []


def test_a_host_that_was_paused_suspects_nobody():
    hosts = Hosts()
    hosts.partition(["c"])
    hosts.pause("c")
    hosts.run(30.0)
    hosts.resume("c")
    hosts.run(0.0)

    assert hosts.monitors["c"].unreachable == []
    assert hosts.monitors["a"].unreachable == ["c"]


@pytest.mark.slow
def test_a_host_that_sends_no_heartbeats_answers_the_probes():
    hosts = Hosts(detector=False)
    monitor = hosts.machines["a"].monitor(Random(1), hosts.now)
    hosts.pump("a")

    assert hosts.is_silent()
    assert monitor.unreachable == []
    hosts.crash("b")
    hosts.run(4.0)
    assert monitor.unreachable == ["b"]


def test_a_host_that_shares_no_group_any_more_is_forgotten():
    hosts = Hosts()
    hosts.crash("c")
    hosts.run(5.0)
    hosts.do("a", "move", "c", "d")
    hosts.run(2.0)

    assert hosts.monitors["a"].problems() == []
    hosts.frames.clear()
    hosts.run(40.0)
    assert ("a", "c") not in [frame[:2] for frame in hosts.frames]


def test_a_drop_reaches_the_hosts_that_were_down_when_their_last_group_ended():
    hosts = Hosts()
    hosts.crash("c")
    hosts.run(5.0)
    drop = hosts.request("a", "drop", "g", generation=1)
    hosts.run(5.0)
    hosts.lose_disk("c")  # so it sends nothing

    assert hosts.wait(drop).succeeded
    assert hosts.is_silent()


def test_a_stopped_monitor_has_no_timer():
    lone = Lone()
    monitor = lone.groups.monitor(Seven(), 0.0, interval=2.0)
    lone.pump()
    assert lone.groups.next_timeout() == 2.0
    monitor.stop()

    assert lone.groups.next_timeout() is None


def test_misuse_raises():
    groups = Lone().groups
    with pytest.raises(TypeError, match="needs Groups"):
        Groups().monitor(Random(1), 0.0)
    with pytest.raises(TypeError, match="rng"):
        groups.monitor(1, 0.0)
    with pytest.raises(ValueError, match="interval must be positive"):
        groups.monitor(Random(1), 0.0, interval=0)
    groups.monitor(Random(1), 0.0)
    with pytest.raises(ValueError, match="has a monitor already"):
        groups.monitor(Random(1), 0.0)
