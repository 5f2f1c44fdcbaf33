"""Members with their own clocks and disks, and the steps that use them."""

from collections import Counter
from math import nan
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from memberlist import Config, MemberFailed, Memberlist, PingCompleted
from memberlist.testing import Cluster, InvariantBroken, strategies
from memberlist.testing.strategies import (
    Call,
    Conditions,
    Crash,
    CrashAll,
    CrashOnWrite,
    Isolate,
    LoseDisk,
    Overlap,
    Partition,
    Pause,
    Reboot,
    Recover,
    Start,
    Wait,
    calls,
    play,
    scenarios,
)
from raft.testing import SimulatedDisk

DAY = 86_400.0


class Server:
    """Ignores `Birth.known`, and has no `check_invariants`."""

    def __init__(self, birth):
        self.inner = Memberlist(
            birth.name, birth.address, birth.config, rng=birth.rng, now=birth.now
        )
        self.disk, self.outputs = birth.disk, []

    def __getattr__(self, name):
        if name == "check_invariants":
            raise AttributeError(name)
        return getattr(self.inner, name)

    def poll(self):
        return self.outputs.pop() if self.outputs else self.inner.poll()

    def save(self, data, now):
        self.disk.append("file", data)
        self.disk.sync("file")
        self.disk.sync_directory()
        self.emit([SimpleNamespace(request=1, result=now)], now)
        return 1

    def emit(self, outputs, _):
        self.outputs += outputs

    def echo(self, value, _):
        return value

    def fail(self, _):
        raise KeyError("a bug")


def servers(make=Server, disk=SimulatedDisk, **options):
    return Cluster(
        make, seed=1, config=Config.local(), view=lambda it: it.inner, disk=disk, **options
    )


def played(*steps, **options):
    cluster = servers(**options)
    return cluster, play(steps, cluster, members=3, heals=False)


def save(name="n1"):
    return Call(name, "save", (b"data",))


def test_each_member_gets_the_time_of_its_own_clock():
    _, (first, second, third) = played(
        Start((DAY, 3 * DAY)), save(), save("n2"), Reboot("n2", 5.0, 2.0), save("n2")
    )

    assert first.answer == DAY + first.called
    assert second.answer == 3 * DAY + second.called
    assert third.answer == pytest.approx(6.0)


def test_timers_follow_the_clock():
    cluster = Cluster(seed=1)
    cluster.start(3, clocks=[300 * DAY, 0.1])
    cluster.set_clock("n2", 3.0)
    cluster.run(10.0)

    probes = [len(cluster.events(PingCompleted, at=name)) for name in cluster.names]
    assert probes == pytest.approx([10, 30, 10], abs=1)
    assert not cluster.events(MemberFailed)


def test_a_member_with_its_own_clock_can_leave():
    cluster, _ = played(Start((DAY,)), Call("n1", "leave"), Wait(5.0))

    assert cluster.machine("n1").next_timeout() is None


def test_invalid_arguments_change_nothing():
    cluster = Cluster(seed=1)
    cluster.start(1)

    with pytest.raises(ValueError, match="rate must be above 0"):
        cluster.set_clock("n1", 0.0)
    with pytest.raises(ValueError, match="finite"):
        cluster.restart("n1", clock=nan)
    with pytest.raises(ValueError, match="no disk"):
        cluster.crash_on_write("n1", 1)
    assert not cluster.disturbed
    with pytest.raises(TypeError, match="creates a disk"):
        servers(disk=SimulatedDisk(cluster.rng))
    with pytest.raises(TypeError, match="`view=` must return the Memberlist"):
        Cluster(lambda _: object(), seed=1).start(1)


def test_a_crash_loses_only_unsynced_data():
    cluster, _ = played(save())
    cluster.disks["n1"].append("file", b"x" * 100_000)

    play([CrashAll(), CrashOnWrite("n1"), Reboot("n2", DAY)], cluster)

    data = cluster.machine("n1").disk.read("file")
    assert data.startswith(b"data")
    assert data.count(b"x") < 100_000


@pytest.mark.parametrize("by_name", [False, True])
def test_a_member_that_lost_its_disk_rejoins_with_an_empty_one(by_name):
    cluster, _ = played(save(), save("n2"), LoseDisk("n1"), by_name=by_name)

    assert [cluster.machine(name).disk.names() for name in ("n1", "n2")] == [[], ["file"]]
    assert len(cluster.machine("n1").members) == 3


@pytest.mark.parametrize("operations", [1, 2, 3, 4])
def test_a_crash_interrupts_a_write(operations):
    cluster, (asked,) = played(CrashOnWrite("n1", operations), save())

    assert cluster.disks["n1"].operations == min(operations, 3)
    assert (asked.returned is not None) == (operations >= 3)
    assert ("n1" in cluster.machines) == (operations > 3)


def test_a_pending_crash_hides_no_error():
    with pytest.raises(KeyError):
        played(CrashOnWrite("n1"), Call("n1", "fail"))


def test_a_refused_call_is_not_recorded():
    assert play([Call("n1", "fail")], servers(), refusals=[KeyError]) == []


def test_a_later_process_does_not_answer_an_earlier_call():
    answer = Call("n1", "emit", ([SimpleNamespace(request=7, answer="late")],))

    assert played(Call("n1", "echo", (7,)), answer)[1][0].answer == "late"
    assert played(Call("n1", "echo", (7,)), CrashAll(), Recover(0.0), answer)[1][0].answer is None


def test_recover_ends_every_fault():
    faults = CrashOnWrite("n1"), Pause("n2"), Crash("n3"), Partition(("n1", "n3")), Conditions(1.0)
    cluster, _ = played(*faults)
    assert cluster.loses()
    assert [cluster.reaches("n1", name) for name in ("n2", "n3")] == [False, True]

    asked = play([Recover(3.0), Overlap(3), *map(save, cluster.names)], cluster, heals=False)

    assert len({each.returned for each in asked} - {None}) == 1
    assert len(cluster.machines) == 3
    assert cluster.converged()


def test_a_server_may_emit_many_mutable_events():
    events = [[] for _ in range(1000)]
    cluster, _ = played(Call("n1", "emit", (events,)))
    events[0].append("changed")

    cluster.invariants.finish()


@pytest.mark.parametrize(
    ("disk", "wait", "known"),
    [(SimulatedDisk, True, 3), (SimulatedDisk, False, 1), (None, False, 3)],
)
def test_members_know_each_other_before_the_first_fault(disk, wait, known):
    cluster, _ = played(Start(wait=wait), Isolate("n2"), disk=disk)

    assert len(cluster.machine("n2").members) == known


def test_members_that_cannot_join_are_reported():
    class Loner(Server):
        def join(self, *_):
            pass

    with pytest.raises(InvariantBroken, match="convergence"):
        played(make=Loner)


def test_only_a_server_may_have_an_overdue_timer():
    class Overdue(Server):
        is_due = True

        def next_timeout(self):
            return -1.0 if self.is_due else self.inner.next_timeout()

        def handle_timeout(self, now):
            self.is_due = False
            self.inner.handle_timeout(now)

    played(make=Overdue)
    with pytest.raises(InvariantBroken, match="in the past"):
        played(make=Overdue, disk=None)


def test_a_timer_that_stays_due_is_reported(monkeypatch):
    class Spinning(Server):
        def handle_timeout(self, _):
            pass

    monkeypatch.setattr("memberlist.testing.invariants.SPINS_MAX", 100)
    with pytest.raises(InvariantBroken, match="handle_timeout leaves"):
        played(Start((DAY, DAY, DAY)), Wait(5.0), make=Spinning)


@pytest.mark.slow
@settings(max_examples=60, derandomize=True)
@given(scenarios(repair_time=7.0), scenarios(repair_time=None, steps_max=12))
def test_disks_are_lost_one_at_a_time_or_never(scenario, short):
    is_repaired = False
    for step in scenario:
        assert is_repaired or not isinstance(step, LoseDisk)
        is_repaired = step == Recover(7.0) or (is_repaired and not isinstance(step, LoseDisk))
    assert not any(isinstance(step, LoseDisk) for step in short)
    assert len(short) <= 12


@pytest.mark.slow
def test_the_statistics_show_that_scenarios_reach_every_kind_of_fault(monkeypatch):
    counts, seen = Counter(), set()
    monkeypatch.setattr(strategies, "event", seen.add)

    @settings(max_examples=100, derandomize=True, database=None)
    @given(scenarios(calls("save", st.just(b"x")), repair_time=1.0))
    def run(scenario):
        seen.clear()
        play(scenario, servers(check=False))
        counts.update(seen)

    run()

    assert len(counts) == 10
    assert min(counts.values()) >= 10
