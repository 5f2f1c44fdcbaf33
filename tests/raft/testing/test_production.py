"""Servers that are constructed as in production raise no false alarm."""

from random import Random

import pytest

from raft import Config
from raft.discovery import Announce, Discovery, server_id
from raft.statemachine import InlineStateMachine, MemoryStorage
from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import (
    Call,
    Crash,
    CrashAll,
    CrashOnWrite,
    Isolate,
    Partition,
    Recover,
    Restart,
    SendSnapshot,
    Start,
    Wait,
    play,
)

NAMES = ["n1", "n2", "n3"]
ADD = Call("leader", "submit", (b"1",))
STEPS = [ADD, Restart("n2"), Isolate("n3"), Wait(4.0), ADD, SendSnapshot(), CrashAll(), Recover()]


class Total:
    value = 0

    def apply(self, index, command):
        self.value += int(command)
        return self.snapshot()

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)

    state_digest = snapshot


def server(birth, application=Total, kind=InlineStateMachine, **options):
    options = {"storage": birth.storage, "rng": birth.rng, "now": birth.now, **options}
    return kind(application(), birth.name, **options)


@pytest.mark.slow
@pytest.mark.parametrize("streaming", [False, True])
@pytest.mark.parametrize(
    ("options", "total"),
    [
        ({}, 2),
        ({"initial": NAMES}, 2),
        ({"initial": NAMES, "initial_state": b"40", "first_index": 500}, 42),
        ({"config": Config(election_timeout=0.2, heartbeat_interval=0.005)}, 2),
    ],
)
def test_a_server_with_the_simulators_storage_keeps_its_state(options, total, streaming):
    cluster = Cluster(lambda birth: server(birth, **options), seed=1, streaming=streaming)

    play(STEPS, cluster)

    assert [cluster.application(name).value for name in NAMES] == [total] * 3


@pytest.mark.slow
def test_a_server_with_long_timeouts_gets_time_to_recover():
    config = Config(election_timeout=60.0, heartbeat_interval=6.0)

    play([ADD, CrashAll()], Cluster(lambda birth: server(birth, config=config), seed=1))


def test_the_replicas_of_such_a_server_are_compared():
    class Forgetful(Total):
        def restore(self, data):
            pass

    with pytest.raises(InvariantBroken, match="differs"):
        play(STEPS, Cluster(lambda birth: server(birth, Forgetful), seed=1))


def test_another_storage_is_refused_with_the_remedy():
    cluster = Cluster(lambda birth: server(birth, storage=MemoryStorage()), seed=1)

    with pytest.raises(ValueError, match=r"pass `storage=birth\.storage`"):
        play([Restart("n2")], cluster)


def test_pump_is_refused_with_the_remedy():
    cluster = Cluster(lambda birth: server(birth, initial=NAMES).pump(0.0, print), seed=1)

    with pytest.raises(TypeError, match=r"do not call `pump`.* with `shoal\.testing`"):
        cluster.start(3)


@pytest.mark.slow
def test_a_server_can_use_server_id_and_discovery():
    board = {}

    class Discovering(InlineStateMachine):
        def handle_timeout(self, now):
            for output in self.discovery.update(list(board.values()), now):
                if isinstance(output, Announce):
                    board[self.raft.id] = output.text
            super().handle_timeout(now)

    def make(birth):
        assert server_id(birth.name, birth.storage, Random(1)) == birth.name
        made = server(birth, kind=Discovering)
        made.discovery = Discovery(made, expect=3)
        return made

    assert play([*STEPS, ADD], Cluster(make, seed=1))[-1].answer == b"3"
    assert sorted(board) == NAMES


@pytest.mark.slow
def test_a_log_that_never_stops_growing_converges():
    class Ticking(Total):
        time_from_version = 1

        def apply(self, index, command, now):
            self.value = int(now * 100) + 1

        def next_deadline(self):
            return self.value / 100 if self.value else None

        def expire(self, index, now):
            self.value = int(now * 100) + 2

    play([ADD], Cluster(Ticking, seed=1, latency=(0.02, 0.03)))


def test_a_server_crashes_at_the_chosen_write():
    cluster = Cluster(Total, seed=1)
    cluster.start(3)
    cluster.elect("n1")
    play([ADD], cluster, heals=False)

    play([CrashOnWrite("n2", 3), ADD], cluster, heals=False)
    assert "n2" in cluster.machines
    play([ADD, ADD], cluster, heals=False)
    assert "n2" not in cluster.machines


@pytest.mark.slow
def test_a_heartbeat_in_flight_does_not_fail_the_check_of_quiescence():
    for offset in range(10):
        cluster = Cluster(seed=1, config=Config(quiescence=True), latency=(0.001, 0.03))
        play([Wait(offset / 100)], cluster)


def test_the_first_step_may_precede_the_election():
    (asked,) = play([Start(wait=False), ADD], Cluster(Total, seed=1))

    assert (asked.called, asked.answer) == (0.0, b"1")


def test_the_timeline_shows_the_leaders():
    timeline = play([Partition(("leader",)), Wait(4.0)], Cluster(seed=1), heals=False).timeline

    assert timeline.count("leads term") == 2
    assert timeline.count("steps down") == 1


def test_a_crashed_server_keeps_no_scheduled_crash():
    cluster = Cluster(Total, seed=1)

    play([Crash("n2"), CrashOnWrite("n2"), Restart("n2"), Wait(4.0), ADD], cluster, heals=False)

    assert [name for _, name in cluster.crashes] == ["n2"]
    assert cluster.application("n2").value == 1


def test_a_view_may_return_a_stand_in_for_raft():
    class StandIn:
        def __init__(self, raft):
            self._raft = raft

        def __getattr__(self, name):
            return getattr(self._raft, name)

    cluster = Cluster(seed=1, view=StandIn, check=False)
    cluster.start(3)
    cluster.restart("n2")

    leader = cluster.elect()

    assert cluster.machine(leader).leader == leader
