"""The messages and the function calls that a command costs on three servers."""

from random import Random

import pytest

from raft import Config, SendMessage
from raft.codec import decode
from raft.messages import Heartbeat, Propose
from raft.statemachine import InlineStateMachine, RequestCompleted, pump
from tests.raft.effort import calls_of
from tests.raft.statemachine.support import Ledger


class Three(dict):
    """The leader `a` and two followers. `a` and `b` have opened their sessions."""

    def __init__(self, **config):
        for name in "abc":
            options = {"rng": Random(name), "now": 0.0, "initial": list("abc")}
            self[name] = InlineStateMachine(Ledger(), name, Config(**config), **options)
        self.burst("a", 0)
        self["a"].campaign(0.0)
        self.burst("a", 1)
        self.burst("b", 1)

    def burst(self, name, count):
        """Complete concurrent commands, and return the messages that they took."""
        sent, outcomes, delivered = [], [], -1
        for _ in range(count):
            self[name].submit(bytes(20), 0.0)
        while delivered < len(sent):
            delivered = len(sent)
            for server in self.values():
                outcomes += pump(server, 0.0, lambda *message: sent.append(message), None)
            for to, data in sent[delivered:]:
                self[to].receive(data, 0.0)
        assert list(map(type, outcomes)) == [RequestCompleted] * count
        return [data for _, data in sent]


@pytest.mark.parametrize(
    ("name", "count", "messages", "calls_max"),
    [("a", 1, 6, 1060), ("b", 1, 8, 1270), ("a", 200, 6, 92), ("b", 200, 8, 88)],
)
def test_the_cost_of_a_command(name, count, messages, calls_max):
    """Each limit is a quarter above the measured number of calls."""
    servers = Three()

    assert len(servers.burst(name, count)) == messages
    assert calls_of(lambda: servers.burst(name, count)) / count <= calls_max


@pytest.mark.parametrize("limit", ["append_size_max", "payload_size_max"])
def test_forwarded_commands_respect_the_size_limits(limit):
    sent = Three(**{limit: 600}).burst("b", 50)

    assert 300 < max(len(data) for data in sent if type(decode(data)) is Propose) <= 600


def forwarded(server):
    sent = [each.message for each in iter(server.poll, None) if type(each) is SendMessage]
    proposals = [each for each in sent if type(each) is Propose and each.payloads]
    return [(each.to, len(each.payloads)) for each in proposals]


def test_a_message_has_no_more_commands_than_a_leader_accepts():
    follower = Three(uncommitted_entries_max=8)["b"]
    for _ in range(10):
        follower.submit(b"x", 0.0)

    assert forwarded(follower) == [("a", 8), ("a", 2)]


def test_commands_for_a_new_leader_get_their_own_message():
    follower = Three()["b"]
    follower.submit(b"x", 0.0)
    follower.receive(Heartbeat("b", "c", 9), 0.0)
    follower.submit(b"y", 0.0)

    assert forwarded(follower) == [("a", 1), ("c", 2)]
