"""A follower forwards commands as fast as the link allows, without copies and elections."""

from __future__ import annotations

from itertools import count

import pytest

from raft import Config
from raft.codec import decode
from raft.messages import AppendEntries, Propose, ProposeResponse
from raft.sessions.requests import OUTSTANDING_MAX
from raft.statemachine import RequestCompleted
from raft.testing import Cluster, GroupCluster
from tests.raft.statemachine.links import Load
from tests.raft.statemachine.support import Ledger


def completed(at, callers, size, *link, **faults):
    load = Load(*link, **faults)
    load.call(getattr(load, at), callers, size)
    load.run(12.0)
    assert (load.elections, sum(load.failed.values())) == (0, 0)
    return sum(load.completed.values())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("case", "faults"),
    [
        ((100, 4000, 1e6, 0.005), {}),
        ((100, 4000, 1e6, 0.005), {"ids": "ab"}),
        ((100, 4000, 1e6, 0.005), {"shared": True}),
        ((100, 4000, 1e6, 0.1), {}),
        ((100, 4000, 1e6, 0.02), {"loss": 0.05}),
        ((100, 4000, 1e6, 0.02), {"jitter": 0.05}),
        ((100, 400, 1e5, 0.005), {}),
        ((10, 40_000, 1e6, 0.005), {}),
        ((30, 100_000, 1e7, 0.05), {}),
    ],
    ids=str,
)
def test_a_follower_gets_half_of_the_leaders_rate(case, faults):
    assert completed("follower", *case, **faults) >= completed("leader", *case, **faults) / 2


@pytest.mark.slow
def test_callers_at_the_leader_do_not_starve_a_follower():
    load = Load(1e6, 0.02)
    load.call(load.leader, 50, 4000)
    load.call(load.follower, 50, 4000)

    load.run(12.0)

    assert load.completed[load.follower] > load.completed[load.leader] / 3


@pytest.mark.slow
def test_groups_that_share_a_link_forward_without_elections():
    cluster, groups = GroupCluster(1), [f"g{n}" for n in range(10)]
    for group in groups:
        cluster.wait(cluster.request("a", "create", group, list("abc")))
    cluster.run(4.0)
    rafts = [cluster.replicas(group)["a"].raft for group in groups]
    for group, raft in zip(groups, rafts, strict=True):
        if (host := cluster.machines["a"].leader(group)) != "a":
            cluster.machines[host][group].transfer(raft.id, cluster.now)
            cluster.pump(host)
    cluster.run(3.0)
    terms = [raft.term for raft in rafts]
    for host in "abc":
        cluster.throttle(host, 125_000)

    calls = [cluster.request("b", "submit", groups[n % 10], b"%04d" % n * 1000) for n in range(60)]

    assert all(cluster.wait(call).succeeded for call in calls)
    assert [raft.term for raft in rafts] == terms


class Filtered(Load):
    """Records forwarded commands, and delays a message by `delay(message)`; None drops it."""

    def __init__(self):
        self.forwarded, self.delay = [], lambda _: 0.0
        super().__init__(1e9, 0.005)
        self.submit(b"opens the session")
        self.run(0.5)
        self.forwarded.clear()

    def submit(self, command):
        self.servers[self.follower].submit(command, self.now)
        self.pump(self.follower)

    def send(self, source, to, data):
        message = decode(data)
        if isinstance(message, Propose):
            self.forwarded += message.payloads
        if (delay := self.delay(message)) is not None:
            self.latency = 0.005 + delay
            super().send(source, to, data)


def test_a_lost_command_is_sent_again_within_two_heartbeats():
    load = Filtered()
    load.delay = lambda _: None
    load.submit(b"x")
    load.delay = lambda _: 0.0

    load.run(0.2)

    assert (len(load.forwarded), load.completed[load.follower]) == (2, 2)


def test_a_lost_command_does_not_wait_as_if_the_link_were_slow():
    load = Filtered()  # One small command has taken 10 ms, as it would at 3 kB a second.
    load.delay = lambda _: None
    load.submit(bytes(10_000))
    load.delay = lambda _: 0.0

    load.run(1.2)

    assert (len(load.forwarded), load.completed[load.follower]) == (2, 2)


class Lossy(Load):
    """Loses the message with the number `lost`, counted from the start of `request`."""

    numbers = lost = None

    def request(self, name, method, lost=None):
        """Return the seconds that a request takes, and whether a message was lost."""
        self.numbers, self.lost = count(), lost
        began, completed = self.now, self.completed[name]
        getattr(self.servers[name], method)(b"x", self.now)
        self.pump(name)
        while self.completed[name] == completed:
            assert not self.failed[name]
            self.run(0.001)
        return self.now - began, lost is not None and next(self.numbers) > lost

    def send(self, source, to, data):
        if self.numbers is None or next(self.numbers) != self.lost:
            super().send(source, to, data)


@pytest.mark.slow
@pytest.mark.parametrize("at", ["leader", "follower"])
@pytest.mark.parametrize("method", ["submit", "query"])
@pytest.mark.parametrize(("before", "bound"), [("nothing", 2), ("election", 2), ("request", 0.7)])
def test_one_lost_message_delays_a_request_briefly(before, bound, method, at):
    for lost in count():
        load = Lossy(1e9, 0.005)
        name = getattr(load, at)
        if before != "nothing":
            load.request(name, method)
        if before == "election":
            (other,) = load.servers.keys() - {load.leader, load.follower}
            for leader, successor in (load.leader, other), (other, load.leader):
                load.servers[leader].transfer(successor, load.now)
                load.pump(leader)
                load.run(0.5)
            assert load.elections == 2

        seconds, has_lost = load.request(name, method, lost)

        assert seconds < bound, lost
        if not has_lost:
            break
    assert lost >= 2


def test_a_lost_response_does_not_repeat_a_finished_command():
    load = Filtered()
    load.delay = lambda message: None if isinstance(message, ProposeResponse) else 0.0
    load.submit(b"x")
    load.run(0.5)
    load.delay = lambda _: 0.0

    load.submit(b"y")
    load.run(0.5)

    assert (len(load.forwarded), load.completed[load.follower]) == (2, 3)


def test_a_large_command_that_probes_overtake_is_sent_once():
    load = Filtered()
    load.delay = lambda message: 3.0 if isinstance(message, Propose) and message.payloads else 0.0

    load.submit(bytes(400_000))
    load.run(4.0)

    assert (len(load.forwarded), load.completed[load.follower]) == (1, 2)


def test_an_accepted_command_is_not_sent_again():
    load = Filtered()
    load.delay = lambda message: None if isinstance(message, AppendEntries) else 0.0

    load.submit(b"x")
    load.run(5.0)

    assert (len(load.forwarded), load.completed[load.follower]) == (1, 1)


def test_a_rejected_command_is_repeated_slowly_and_delays_no_other():
    load = Filtered()
    load.servers[load.leader].reload(Config(payload_size_max=1000), load.now)

    load.submit(bytes(2000))
    load.submit(b"x")
    load.run(2.5)

    assert (len(load.forwarded), load.completed[load.follower]) == (4, 2)


def test_a_rejected_command_that_has_timed_out_is_not_repeated():
    load = Filtered()
    load.servers[load.leader].reload(Config(payload_size_max=1000), load.now)
    load.delay = lambda message: 11.0 if isinstance(message, ProposeResponse) else 0.0

    load.submit(bytes(2000))
    load.run(14.0)

    assert (len(load.forwarded), load.failed[load.follower]) == (1, 1)


def test_a_response_from_another_server_is_ignored():
    load = Filtered()
    (other,) = load.servers.keys() - {load.leader, load.follower}
    lost = []
    load.delay = lost.append
    load.submit(b"x")
    load.delay = lambda _: 0.0
    response = ProposeResponse(load.follower, other, load.term, lost[0].request)
    response.cluster_id = lost[0].cluster_id

    load.servers[load.follower].receive(response, load.now)
    load.run(0.5)

    assert load.completed[load.follower] == 2


def test_a_command_inside_a_snapshot_gets_its_result():
    load = Filtered()
    leader = load.servers[load.leader]
    leader.reload(Config(trailing_entries=0, trailing_bytes=0), load.now)
    load.delay = lambda m: None if isinstance(m, AppendEntries) and m.to == load.follower else 0.0
    load.submit(b"x")
    load.run(0.1)
    leader.take_snapshot(load.now)
    load.run(0.5)
    load.delay = lambda _: 0.0

    load.run(3.0)

    assert load.servers[load.follower].raft.snapshot is not None
    assert load.completed[load.follower] == 2


def test_commands_behind_a_full_session_complete_in_order():
    cluster = Cluster(Ledger, seed=1)
    cluster.start(3)
    leader = cluster.elect()
    cluster.call(leader, "submit", b"opens the session")
    cluster.run(1.0)
    seen = len(cluster.trace)

    numbers = [cluster.call(leader, "submit", b"%d" % at) for at in range(OUTSTANDING_MAX + 5)]
    cluster.run(2.0)

    events = (event for _, _, event in cluster.trace[seen:])
    assert [each.request for each in events if isinstance(each, RequestCompleted)] == numbers
