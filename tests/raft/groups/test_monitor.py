"""The problems and the readiness of a host."""

from random import Random

import pytest

from raft import Config, Raft
from raft.groups import GroupOutput
from raft.groups.monitoring.health import ReplicaHealth
from raft.statemachine import Applier, ReplicatedStateMachine, Task
from raft.testing.group_cluster import Ledger
from tests.raft.groups.support import CONFIG, Hosts, Lone

ABC = ["a", "b", "c"]


def problems(hosts, names="abc"):
    return "\n".join(line for name in names for line in hosts.monitors[name].problems())


def lose(hosts, is_lost):
    send = type(hosts).send
    hosts.send = lambda *call: is_lost(*call[:2], call[3][0]) or send(hosts, *call)


def test_idle_groups_have_no_problem_and_are_not_visited(monkeypatch):
    hosts = Hosts()
    hosts.run(5.0)
    assert [hosts.monitors[name].why_not_ready() for name in ABC] == ["", "", ""]
    for method in "update", "problems", "why_not_ready":
        monkeypatch.delattr(ReplicaHealth, method)

    assert hosts.is_silent()
    assert problems(hosts) == ""
    assert [hosts.monitors[name].why_not_ready() for name in ABC] == ["", "", ""]


@pytest.mark.slow
def test_followers_that_store_nothing_are_reported_until_they_do():
    hosts = Hosts()
    hosts.lead("a")
    lose(hosts, lambda source, to, data: len(data) > 5000)
    hosts.request("a", "submit", "g", b"x" * 6000)
    hosts.run(9.0)
    assert problems(hosts) == ""
    hosts.run(20.0)

    assert "group 'g': 'b' responds, but entry" in problems(hosts, "a")
    del hosts.send
    hosts.run(30.0)
    assert problems(hosts) == ""


def test_a_silent_replica_is_reported_unless_its_host_is():
    hosts = Hosts()
    hosts.lead("a")
    lose(hosts, lambda source, to, data: source == "c" and b"heartbeat" not in data)
    hosts.do("a", "submit", b"x")
    hosts.run(8.0)
    assert problems(hosts, "a") == "group 'g': 'c' has not responded for over 5 s"
    hosts.crash("c")
    hosts.run(6.0)

    assert problems(hosts, "a") == "the host 'c' does not respond"


def test_a_host_whose_replica_is_not_heard_is_not_ready():
    hosts = Hosts()
    hosts.lead("a")
    lose(hosts, lambda source, to, data: source == "c" and b"heartbeat" not in data)
    hosts.do("a", "submit", b"x")
    hosts.run(4.0)
    assert hosts.monitors["c"].why_not_ready() == ""
    hosts.run(4.0)
    assert "no progress of this host's replica" in hosts.monitors["c"].why_not_ready()

    del hosts.send
    hosts.run(5.0)
    assert hosts.monitors["c"].why_not_ready() == ""


def test_a_group_that_stays_without_a_leader_is_reported():
    hosts = Hosts()
    for name in "ab":
        hosts.crash(name)
    hosts.run(10.0)
    assert hosts.monitors["c"].why_not_ready() == "group 'g': no leader is known"
    assert hosts.monitors["c"].group_problems() == {}
    hosts.run(8.0)

    assert "group 'g': no leader has been known for over 10 s" in problems(hosts, "c")
    hosts.restart("a")
    assert hosts.run_until(lambda: hosts.machines["c"].leader("g"), 20.0)
    assert hosts.monitors["c"].group_problems() == {}


@pytest.mark.parametrize("pre_vote", [True, False])
@pytest.mark.slow
def test_elections_that_repeat_are_reported_but_transfers_are_not(pre_vote):
    hosts = Hosts(config=Config(quiescence=True, pre_vote=pre_vote))
    for name in "bcbcbcbc":
        hosts.lead(name)
        assert problems(hosts) == ""

    def has_one_leader():
        leaders = {hosts.machines[name].leader("g") for name in ABC}
        return len(leaders) == 1 and None not in leaders

    for _ in range(6):
        hosts.partition([hosts.leader])
        hosts.run(7.0)
        hosts.heal()
        hosts.run(2.0)
        assert hosts.run_until(has_one_leader, 9.0)

    assert "group 'g': elections repeat" in problems(hosts)
    hosts.run(22.0)
    assert problems(hosts) == ""


def test_a_group_that_stays_at_two_voters_is_reported_while_it_is_idle():
    hosts = Hosts()
    hosts.do("a", "remove_replica", "c")
    hosts.run(9.0)
    assert problems(hosts) == ""
    hosts.run(4.0)

    assert problems(hosts).count("group 'g': there are only two voters") == 2
    hosts.do("a", "add_replica", "c")
    assert problems(hosts, "a") == ""


@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_group_that_was_created_small_has_no_problem(names):
    hosts = Hosts(names)
    hosts.run(30.0)

    assert problems(hosts) == ""


@pytest.mark.slow
def test_many_groups_with_one_kind_of_problem_are_summarised():
    hosts = Hosts("")
    for number in range(7):
        hosts.wait(hosts.request("a", "create", f"g{number}", ["a", "b", "c"]))
        hosts.wait(hosts.request("a", "remove_replica", f"g{number}", "c"))
    hosts.run(13.0)
    monitor, text = hosts.monitors["a"], "there are only two voters"
    [summary], keys = monitor.problems(), list(monitor.problems_by_cause())

    assert summary.startswith(f"7 groups, such as 'g0': {text}")
    assert len(monitor.group_problems()) == 7
    hosts.wait(hosts.request("a", "drop", "g0", generation=1))
    assert list(monitor.problems_by_cause()) == keys
    assert monitor.problems()[0].startswith("6 groups, such as 'g1'")
    hosts.wait(hosts.request("a", "drop", "g1", generation=1))
    assert [each.partition(": ")[0] for each in monitor.problems()] == [
        f"group 'g{number}'" for number in range(2, 7)
    ]


def test_a_restarted_replica_is_ready_once_it_has_caught_up():
    hosts = Hosts()
    hosts.lead("a")
    hosts.crash("c")
    hosts.do("a", "submit", b"x" * 6000)
    lose(hosts, lambda source, to, data: len(data) > 5000)
    hosts.restart("c")
    hosts.run(15.0)

    assert hosts.monitors["c"].why_not_ready() == "group 'g': the application has not caught up"
    del hosts.send
    assert hosts.run_until(lambda: not hosts.monitors["c"].why_not_ready(), 30.0)
    assert len(hosts.replicas("g")["c"].application.commands) == 2


def test_a_group_whose_majority_is_missing_leaves_its_host_ready():
    hosts = Hosts()
    assert not hosts.machines["a"].lacks_quorum("g")
    for name in "bc":
        hosts.lose_disk(name)
    hosts.run(20.0)

    assert hosts.machines["a"].lacks_quorum("g")
    assert hosts.monitors["a"].why_not_ready() == ""
    assert "the replica on 'b' is missing, because" in problems(hosts, "a")


def test_a_replica_that_has_lost_entries_is_a_problem_but_leaves_its_host_ready(monkeypatch):
    hosts = Hosts()
    monkeypatch.setattr(Raft, "regressed", True)
    hosts.machines["c"]["g"]  # marks it as changed

    assert "this host's replica has lost entries" in problems(hosts, "c")
    assert hosts.monitors["c"].why_not_ready() == ""


class Versioned(Ledger):
    supported_versions = (1, 2)

    def apply(self, index, command, version):
        return super().apply(index, command)


def test_a_held_version_is_one_problem_and_a_halt_ends_the_readiness():
    code = [Ledger]
    hosts = Hosts(application=lambda: code[0]())  # noqa: PLW0108
    hosts.do(hosts.leader, "hold_versions", True)
    hosts.run(3.0)
    assert problems(hosts) == ""
    code[0] = Versioned
    for name in ABC:
        hosts.restart(name)
    hosts.run(8.0)
    assert problems(hosts, "a").startswith("a version is held back")
    hosts.do(hosts.leader, "hold_versions", False)
    hosts.run(3.0)
    assert problems(hosts) == ""
    code[0] = Ledger
    hosts.restart("c")
    hosts.run(8.0)

    assert "version 2" in hosts.monitors["c"].why_not_ready()
    assert hosts.monitors["c"].problems() == [hosts.monitors["c"].why_not_ready()]


def test_a_failed_replica_is_reported_and_its_probe_has_no_outcome():
    lone = Lone()
    monitor = lone.groups.monitor(Random(1), 0.0, check=lambda machine: "too large")
    lone.groups.create("g", ["a"], 0.0, generation=3)
    outputs = lone.pump() + lone.pump(3.0)
    assert monitor.problems() == ["group 'g': too large"]
    machine = lone.groups["g"]
    machine.submit(b"x", 3.0, context="submit")
    machine.check_quorum(3.0, context=monitor.health_of(lone.groups.replicas["g"]))
    machine.poll = lambda: 1 / 0
    outputs += lone.pump(3.0)

    [problem] = monitor.problems()
    assert problem.startswith("group 'g': this host's replica has failed: ZeroDivisionError")
    assert problem.endswith("(generation 3)")
    inner = [each.output for each in outputs if type(each) is GroupOutput]
    assert {each.context for each in inner if hasattr(each, "indeterminate")} <= {None, "submit"}


def test_an_application_that_falls_behind_is_reported_until_it_catches_up():
    def make(_group, server, stored, now):
        return ReplicatedStateMachine(server, CONFIG, rng=Random(1), now=now, stored=stored)

    def run(start, end, *, applies):
        for now in range(start, end):
            outputs = [each.output for each in lone.pump(now) if type(each) is GroupOutput]
            tasks.extend(each for each in outputs if isinstance(each, Task))
            while applies and tasks:
                task = tasks.pop(0)
                lone.groups["g"].finished(task, applier.run(task), now)
        return "".join(monitor.problems())

    lone, applier, tasks = Lone(make=make), Applier(Ledger()), []
    monitor = lone.groups.monitor(Random(1), 0.0)
    lone.groups.create("g", ["a"], 0.0)
    run(0, 5, applies=True)
    lone.groups["g"].submit(b"x", 5.0)

    assert run(5, 14, applies=False) == ""
    assert run(14, 18, applies=False).startswith("group 'g': the application is too far behind")
    assert run(18, 24, applies=True) == ""


def test_a_bare_raft_is_judged_by_its_elections():
    def make(_group, server, stored, now):
        return Raft(server, CONFIG, rng=Random(1), now=now, stored=stored)

    lone = Lone(make=make)
    monitor = lone.groups.monitor(Random(1), 0.0)
    lone.groups.create("g", ABC, 0.0)
    for now in range(14):
        lone.pump(now)

    assert monitor.why_not_ready() == "group 'g': no leader is known"
    assert "no leader has been known" in monitor.problems()[-1]


def test_the_view_of_the_replicas_is_live_and_read_only():
    lone = Lone()
    replicas = lone.groups.replicas
    lone.groups.create("g", ["a"], 0.0)

    assert (replicas["g"].name, replicas["g"].id) == ("g", "a#g1r1")
    assert replicas["g"].machine is lone.groups["g"]
    with pytest.raises(TypeError):
        del replicas["g"]
