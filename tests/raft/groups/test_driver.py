"""`pump` connects hosts to their storage and to each other."""

from random import Random
from unittest.mock import Mock

import pytest

from raft import Config
from raft.groups import GroupOutput, Groups, pump
from raft.statemachine import InlineStateMachine, ReplicatedStateMachine, ServerFailed
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, WalStorage


class Echo:
    def apply(self, index, command):
        return command

    def snapshot(self):
        return b""

    def restore(self, data):
        pass


def inline(group, server, stored, now):
    return InlineStateMachine(
        Echo(), server, Config(quiescence=True), rng=Random(1), now=now, stored=stored
    )


def with_tasks(group, server, stored, now):
    return ReplicatedStateMachine(
        server, Config(quiescence=True), rng=Random(1), now=now, stored=stored
    )


class Hosts:
    def __init__(self, make, names, handle=None):
        self.now, self.handle, self.outcomes, self.frames = 0.0, handle, [], []
        self.storages = {
            name: GroupStorage(WalStorage(SimulatedDisk(Random(1)), log_id=bytes(16)))
            for name in names
        }
        self.groups = {
            name: Groups(host=name, storage=storage, make=make, now=0.0)
            for name, storage in self.storages.items()
        }

    def send(self, to, data):
        self.frames.append((to, data))

    def run(self):
        for _ in range(100):
            self.now += 0.02
            for name, groups in self.groups.items():
                storage = self.storages[name]
                self.outcomes += pump(groups, self.now, self.send, storage, handle=self.handle)
            frames, self.frames = self.frames, []
            for to, data in frames:
                self.groups[to].receive(data, self.now)


def test_pump_returns_the_outcomes_of_requests():
    hosts = Hosts(inline, "ab")

    hosts.groups["a"].create("g", ["a", "b"], 0.0, context="create")
    hosts.run()
    hosts.groups["b"]["g"].submit(b"hello", hosts.now, context="write")
    hosts.run()

    assert [each.context for each in hosts.outcomes] == ["create", "write"]
    assert hosts.outcomes[-1].result == b"hello"


def test_tasks_need_a_handler():
    outputs = []
    with_handler, without = Hosts(with_tasks, "a", outputs.append), Hosts(with_tasks, "a")
    for hosts in (with_handler, without):
        hosts.groups["a"].create("g", ["a"], 0.0)

    with_handler.run()

    assert any(isinstance(each, GroupOutput) for each in outputs)
    with pytest.raises(TypeError, match="pass `handle`"):
        without.run()


def test_a_host_continues_after_handle_raises_but_not_after_its_log_does():
    hosts = Hosts(inline, "a")
    groups = hosts.groups["a"]
    groups.create("g", ["a"], 0.0)
    hosts.run()
    groups["g"].submit(b"x", now := hosts.now)
    with pytest.raises(KeyError):
        groups.pump(now, print, handle=Mock(side_effect=KeyError))

    assert groups.next_timeout() == now
    assert [each.result for each in groups.pump(now, print)] == [b"x"]

    hosts.storages["a"].write = Mock(side_effect=KeyError("bug"))
    groups["g"].submit(b"y", now)
    for error in (KeyError, ServerFailed, ServerFailed):
        with pytest.raises(error, match="bug"):
            groups.pump(now, print)


def test_a_host_needs_a_storage():
    with pytest.raises(TypeError, match="`write`"):
        pump(Groups(), 0.0, print, None)
