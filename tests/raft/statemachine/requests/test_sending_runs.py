"""Queued commands enter the log as a run, within the limits that hold for single commands."""

from random import Random

import pytest

from raft import Config
from raft.sessions import Register, encode_request
from raft.statemachine import InlineStateMachine, RequestCompleted, pump
from tests.raft.effort import calls_of
from tests.raft.statemachine.support import Ledger


class Three(dict):
    """The leader `a` and two followers. `a` and `b` have opened their sessions."""

    def __init__(self, **config):
        self.now = 0.0
        for name in "abc":
            options = {"rng": Random(name), "now": 0.0, "initial": list("abc")}
            self[name] = InlineStateMachine(Ledger(), name, Config(**config), **options)
        self.settle()
        self["a"].campaign(0.0)
        self["a"].submit(b"first", 0.0)
        self["b"].submit(b"second", 0.0)
        self.settle()

    def submit(self, name, count, size=20):
        """Submit a run, and return the number of entries that the server appends at once."""
        server, before = self[name], self[name].raft.last_index
        server.cork(self.now)
        for number in range(count):
            command = b"%0*d" % (size, number)
            server.submit(command, self.now, context=command)
        assert server.raft.last_index == before
        server.uncork(self.now)
        return server.raft.last_index - before

    def settle(self):
        sent, outcomes = [], []
        while True:
            for server in self.values():
                outcomes += pump(server, self.now, lambda *message: sent.append(message), None)
            if not sent:
                return outcomes
            while sent:
                to, data = sent.pop(0)
                self[to].receive(data, self.now)

    def check_completes(self, count):
        outcomes = self.settle()
        while len(outcomes) < count:
            self.now += 0.125
            outcomes += self.settle()
        assert list(map(type, outcomes)) == [RequestCompleted] * count
        for server in self.values():
            commands = server.application.commands
            assert len(commands) == 2 + count
            assert all(commands[int(each.result) - 1] == each.context for each in outcomes)
            assert (server._admission.count, server._admission.size) == (0, 0)


@pytest.mark.parametrize(("name", "appended"), [("a", 256), ("b", 0)])
def test_each_command_gets_its_own_result(name, appended):
    servers = Three()

    assert servers.submit(name, 600) == appended
    servers.check_completes(600)


def test_a_run_costs_few_calls():
    servers = Three()

    assert calls_of(lambda: (servers.submit("a", 200), servers.settle())) / 200 < 52


@pytest.mark.parametrize(
    ("config", "count", "size", "appended"),
    [
        ({}, 0, 20, 0),
        ({"uncommitted_entries_max": 8}, 20, 20, 8),
        ({"uncommitted_size_max": 5500}, 20, 1000, 5),
        ({}, 8, 12_000, 3),  # the admission window
    ],
)
def test_a_run_respects_the_limits(config, count, size, appended):
    servers = Three(**config)

    assert servers.submit("a", count, size) == appended
    servers.check_completes(count)


def test_a_run_waits_for_a_transfer_of_leadership():
    servers = Three()
    servers["a"].transfer("c", 0.0)

    assert servers.submit("a", 10) == 0
    servers.check_completes(10)


def test_a_run_wakes_a_quiescent_leader():
    servers = Three(quiescence=True)
    assert servers["a"].quiesce(0.0)
    servers.submit("a", 10)

    assert servers["a"].raft.next_timeout() is not None
    servers.check_completes(10)


@pytest.mark.parametrize("before", [0, 5])
def test_a_run_does_not_overtake_a_remote_request(before):
    servers = Three()
    leader = servers["a"]
    numbers = [leader.submit(b"x", 0.0) for _ in range(256 + before)]
    numbers.append(leader.execute(encode_request(Register()), 0.0))
    numbers += [leader.submit(b"y", 0.0) for _ in range(5)]

    assert sorted(each.request for each in servers.settle()) == numbers
    index = leader.raft.last_index - 5
    assert leader.raft.entries(index, index).payloads[0].endswith(encode_request(Register()))


def test_a_cancelled_command_leaves_a_run_that_waits_for_the_link():
    servers = Three()
    follower = servers["b"]
    servers.submit("b", 20, 10_000)
    follower.cancel(follower.submit(b"cancelled", 0.0), 0.0)

    assert follower.poll().code == "cancelled"
    servers.check_completes(20)
