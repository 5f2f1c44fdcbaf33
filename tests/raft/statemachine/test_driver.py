"""The `pump` driver, and the exchange of encoded messages."""

from __future__ import annotations

from random import Random

import pytest

from raft import LeaderChanged, MessageRejected
from raft.statemachine import (
    Applier,
    InlineStateMachine,
    ReplicatedStateMachine,
    RequestCompleted,
    Task,
    pump,
)
from raft.testing import SimulatedDisk
from raft.wal import WalStorage
from tests.raft.statemachine.support import Ledger
from tests.raft.vocabulary import THREE, voters


def test_three_servers_exchange_bytes_and_survive_a_crash_of_all():
    disks = {name: SimulatedDisk(Random(1)) for name in THREE}
    for life in (1, 2):
        logs = {name: WalStorage(disk, log_id=bytes(16)) for name, disk in disks.items()}
        options = {"rng": Random(life), "now": 0.0, "initial": voters(*THREE)}
        servers = {
            name: InlineStateMachine(Ledger(), name, stored=log.stored, **options)
            for name, log in logs.items()
        }
        request, network, outcomes = servers["b"].submit(b"x", 0.0), [], []
        for now in (tick / 20 for tick in range(180)):
            for name, server in servers.items():
                outcomes += pump(server, now, lambda *sent, to=network: to.append(sent), logs[name])
            while network:
                to, data = network.pop(0)
                servers[to].receive(data, now)

        assert outcomes == [RequestCompleted(request, b"%d" % life)]
        for disk in disks.values():
            disk.crash()


def test_tasks_and_events_go_to_the_handler():
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=voters("a"))
    applier, handled, outcomes = Applier(Ledger()), [], []
    server.submit(b"x", 0.0)
    for now in range(6):
        seen = len(handled)
        outcomes += pump(server, now, print, None, handle=handled.append)
        for task in handled[seen:]:
            if isinstance(task, Task):
                server.finished(task, applier.run(task), now)

    assert [outcome.result for outcome in outcomes] == [b"1"]
    assert LeaderChanged("a", 2) in handled


def test_a_task_without_a_handler_raises():
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=voters("a"))

    with pytest.raises(TypeError, match="InlineStateMachine"):
        pump(server, 0.0, print, None)


def test_bytes_that_are_not_a_message_are_reported():
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0)

    server.receive(b"\xc1noise", 0.0)

    assert server.poll() == MessageRejected("", "bytes", "malformed")
    assert server.raft.stats.rejected == {"malformed": 1}
