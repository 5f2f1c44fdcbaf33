"""Snapshots and moves between servers of the last release and of this one."""

from collections import deque
from random import Random

import pytest

import raft.groups
import raft.statemachine
import raft.testing
import raft.wal
from raft.testing import Network
from raft.testing.group_cluster import Ledger
from tests.support.released_packages import released
from tests.support.releases import LAST

pytestmark = pytest.mark.slow

STATE = Random(1).randbytes(150_000).hex().encode()


def package(release):
    if release == "new":
        return raft
    return released("raft", "config", "groups", "statemachine", "testing", "wal", release=release)


class Peer:
    """Runs a machine of any release, whose writes are durable at once."""

    def __init__(self, release):
        self.api, self.sent, self.outcomes = package(release), deque(), []

    def poll(self):
        return self.sent.popleft() if self.sent else None

    def next_timeout(self):
        return self.machine.next_timeout()

    def receive(self, data, now):
        self.machine.receive(data, now)
        self.handle_timeout(now)

    def call(self, method, arguments, now, **options):
        getattr(self.machine, method)(*arguments, now, **options)
        self.handle_timeout(now)


class Server(Peer):
    def __init__(self, release, name, **options):
        super().__init__(release)
        make = self.api.statemachine.InlineStateMachine
        self.machine = make(Ledger(), name, rng=Random(name), now=0.0, **options)

    def handle_timeout(self, now):
        send = lambda *sent: self.sent.append(sent)  # noqa: E731
        self.outcomes += self.api.statemachine.pump(self.machine, now, send, None)


class Host(Peer):
    def __init__(self, release, name):
        super().__init__(release)
        api = self.api
        log = api.wal.WalStorage(api.testing.SimulatedDisk(Random(1)), log_id=bytes(16))
        self.storage, config = api.wal.GroupStorage(log), api.config.Config(quiescence=True)

        def make(group, server, stored, now):
            options = {"rng": Random(group + server), "now": now, "stored": stored}
            return api.statemachine.InlineStateMachine(Ledger(), server, config, **options)

        self.machine = api.groups.Groups(host=name, storage=self.storage, make=make, now=0.0)

    def handle_timeout(self, now):
        self.machine.handle_timeout(now)
        while (output := self.machine.poll()) is not None:
            if type(output).__name__ == "SendFrame":
                self.sent.append((output.to, output.data))
            elif type(output).__name__ == "PersistGroups":
                self.machine.persisted(self.storage.write([output]), now)
            elif hasattr(getattr(output, "output", None), "request"):
                self.outcomes.append(output.output)


class Pair(Network):
    def __init__(self, a, b):
        super().__init__(1, latency=(0.01, 0.012), buffer=1)
        self.enter("a", a)
        self.enter("b", b)
        self.throttle("b", 125_000, queue_size=1 << 22)

    def route(self, name, output):
        self.send(name, output[0], "receive", (output[1],))

    def completes(self, count, within):
        outcomes = self.machines["a"].outcomes
        self.run_until(lambda: len(outcomes) >= count, within)
        return [type(each).__name__ for each in outcomes] == ["RequestCompleted"] * count


directions = pytest.mark.parametrize(("sender", "receiver"), [("new", LAST), (LAST, "new")])


@directions
@pytest.mark.parametrize("loss", [0.0, 0.05])
def test_a_new_server_receives_a_snapshot(sender, receiver, loss):
    b = Server(receiver, "b")
    pair = Pair(Server(sender, "a", initial=["a"], initial_state=STATE), b)
    pair.run(3.0)
    pair.conditions(loss=loss)

    pair.give("a", "call", ("add_server", ["b"]))

    assert pair.completes(1, within=10.0)
    assert b.machine.applier.application.commands == [STATE]
    assert pair.links["b"][1].bytes < 1.3 * len(STATE)


@directions
def test_concurrent_moves_complete(sender, receiver):
    b, groups, state = Host(receiver, "b"), [f"g{number}" for number in range(6)], STATE[:60_000]
    pair = Pair(Host(sender, "a"), b)
    for group in groups:
        pair.give("a", "call", ("create", [group, ["a"]]), state=state)
    assert pair.completes(6, within=5.0)

    for group in groups:
        pair.give("a", "call", ("move", [group, "a", "b"]))

    assert pair.completes(12, within=10.0)
    assert [b.machine[group].applier.application.commands for group in groups] == [[state]] * 6
    assert pair.links["b"][1].bytes < 1.3 * 6 * len(state)
