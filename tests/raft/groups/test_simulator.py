"""`GroupCluster` and `GroupChaos` repeat their runs, and report each kind of violation."""

from itertools import count
from random import Random

import pytest

from raft import Entries, EntriesCommitted, Entry, Role, RoleChanged
from raft.groups import FrameRejected, GroupOutput, ReplicaRemoved
from raft.groups.identity import Tombstone, View
from raft.groups.replicas import Replicas
from raft.outputs import Cause
from raft.testing import GroupChaos, InvariantBroken
from raft.testing.group_chaos import _STEPS, _Bootstrap
from raft.testing.group_cluster import Ledger
from tests.raft.groups.support import Hosts


@pytest.mark.slow
def test_a_seed_repeats_its_run():
    runs = [GroupChaos(3), GroupChaos(3)]
    for chaos in runs:
        chaos.play(15)

    assert runs[0].cluster.frames == runs[1].cluster.frames


@pytest.mark.slow
def test_a_group_recovers_from_every_step():
    chaos = GroupChaos(3, groups=1)
    for name in (*_STEPS, "heal", "crash"):
        chaos.cluster.run(2.0)
        getattr(chaos, f"_{name}")("g0")
    chaos.cluster.run(5.0)
    chaos._drop("g0", 0)
    chaos._recreate("g0")

    chaos.play(0)

    assert {call.method for call in chaos.cluster.calls} >= {"move", "add_replica", "remove_server"}


def test_steps_are_skipped_while_a_group_has_no_running_replica():
    chaos = GroupChaos(1, groups=1)
    for host in list(chaos.cluster.machines):
        chaos.cluster.crash(host)
    calls = len(chaos.cluster.calls)

    for step in (
        chaos._write,
        chaos._move,
        chaos._remove_server,
        chaos._crash,
        chaos._restore,
        chaos._split,
        chaos._restore_badly,
        chaos._withdraw_restore,
        chaos._go_away,
    ):
        step("g0")

    assert len(chaos.cluster.calls) == calls


@pytest.mark.slow
def test_a_custom_application_is_compared_between_replicas():
    numbers = count()

    class Diverging(Ledger):
        def apply(self, index, command):
            return super().apply(index, command + b"%d" % next(numbers))

    class Digested(Diverging):
        state_digest = Ledger.snapshot

    GroupChaos(1, application=lambda: Ledger(), command=lambda _: b"same").play(10)  # noqa: PLW0108
    with pytest.warns(UserWarning, match="state_digest"):
        GroupChaos(1, application=Diverging).play(10)
    with pytest.raises(InvariantBroken, match=r"state at index \d+ differs") as caught:
        GroupChaos(1, application=Digested).play(10)
    assert caught.value.__notes__[-1].startswith("seed 1, at ")


def play_reads_and_writes():
    chaos = GroupChaos(1, groups=1)
    for step in (chaos._write, chaos._write, chaos._read):
        chaos.cluster.run(3.0)
        step("g0")
    chaos.play(0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "mistake", "found"),
    [
        ("query", lambda *_: [], "not linearizable"),
        ("apply", lambda self, *_: self.commands.append(b"same") or b"1", "repeated a command"),
    ],
)
def test_a_faulty_ledger_is_found(monkeypatch, method, mistake, found):
    monkeypatch.setattr(Ledger, method, mistake)

    with pytest.raises(InvariantBroken, match=found):
        play_reads_and_writes()


@pytest.mark.slow
def test_a_replica_that_outlives_its_removal_is_found(monkeypatch):
    monkeypatch.setattr(Replicas, "on_excluded", lambda *_: None)

    with pytest.raises(InvariantBroken, match="has not settled"):  # noqa: PT012
        for seed in range(1, 10):
            GroupChaos(seed).play(30)


@pytest.mark.slow
def test_a_group_that_accepts_no_write_is_found(monkeypatch):
    chaos = GroupChaos(1)
    monkeypatch.setattr("raft.statemachine.requests.commands.Commands.send", lambda *_: None)

    def write_on_a_follower(group):  # The leader does not send its own commands.
        replicas = chaos.cluster.replicas(group).items()
        followers = [host for host, each in replicas if each.raft.role is not Role.LEADER]
        chaos._operate(group, "submit", b"1", *followers[:1])

    chaos._write = write_on_a_follower

    with pytest.raises(InvariantBroken, match="accepts no write"):
        chaos.play(0)


@pytest.mark.slow
def test_a_replica_that_returns_is_found(monkeypatch):
    hosts = Hosts()
    hosts.do("a", "move", "c", "d")
    assert hosts.run_until(lambda: ("c", ReplicaRemoved("g", "c#g1r1")) in hosts.events, 10.0)
    monkeypatch.setattr(Tombstone, "covers", lambda *_: False)

    with pytest.raises(InvariantBroken, match="c#g1r1 of g was created again"):
        hosts.request("c", "create", "g", ["a", "b", "c"])


def elected(term):
    return RoleChanged(Role.LEADER, Role.CANDIDATE, term, Cause.ELECTION_WON)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("output", "rule"),
    [
        (lambda hosts: hosts.calls[-1].outcome, "outcomes"),
        (lambda hosts: elected(hosts.raft("b").term), "election-safety"),
        (lambda _: elected(99), "leader-completeness"),
        (lambda _: EntriesCommitted(Entries.of([Entry(9, 2)])), "state-machine-safety"),
    ],
)
def test_a_violation_is_reported(output, rule):
    hosts = Hosts()
    hosts.lead("a")
    hosts.partition(["b"])
    hosts.do("a", "submit", b"second")

    with pytest.raises(InvariantBroken) as caught:
        hosts.route("b", GroupOutput("g", output(hosts), machine=hosts.replicas("g")["b"]))

    assert caught.value.rule == rule


def test_the_outcome_of_a_direct_request_is_ignored():
    hosts = Hosts("a")
    hosts.machines["a"]["g"].submit(b"second", hosts.now)

    hosts.pump("a")
    hosts.run(1.0)

    assert hosts.do("a", "query", b"") == [b"first", b"second"]


def test_a_paused_host_finishes_no_request_until_it_resumes():
    hosts = Hosts("a")
    call = hosts.request("a", "submit", "g", b"second")
    hosts.pause("a")

    with pytest.raises(InvariantBroken, match="has no outcome"):
        hosts.wait(call, within=2.0)
    hosts.resume("a")
    assert hosts.wait(call).succeeded


@pytest.mark.slow
def test_an_invitation_that_brings_a_replica_back_is_found(monkeypatch):
    hosts = Hosts()
    hosts.do("a", "move", "c", "d")
    assert hosts.settles_on("abd")
    monkeypatch.setattr(Tombstone, "covers", lambda *_: False)
    invitation = next(frame for frame in hosts.frames if frame[1] == "c")

    with pytest.raises(InvariantBroken, match="c#g1r1 of g was created again"):
        hosts.replay(invitation)


def chaos_on(hosts):
    """Return a `GroupChaos` whose only group, "g0", runs on `hosts`."""
    chaos = GroupChaos(1, groups=0)
    chaos._bootstraps["g0"] = _Bootstrap([*hosts], chaos._next_generation("g0"), None, [*hosts], [])
    return chaos


def test_an_original_that_outlives_its_restore_is_found(monkeypatch):
    monkeypatch.setattr(Replicas, "fence", lambda *_, **__: None)

    with pytest.raises(InvariantBroken, match="the original of a restored group still runs"):
        chaos_on("abcd")._restore_elsewhere("g0")


@pytest.mark.slow
def test_a_restore_elsewhere_needs_a_free_host():
    everywhere, blocked = chaos_on("abcde"), chaos_on("abcd")
    blocked.cluster.wait(blocked.cluster.request("e", "create", "g0", ["e"], generation=9))
    blocked.cluster.wait(blocked.cluster.request("e", "drop", "g0", generation=9))

    for chaos in (everywhere, blocked):
        chaos._restore_elsewhere("g0")
        assert "a" in chaos.cluster.replicas("g0")


@pytest.mark.slow
def test_a_second_history_that_deletes_the_first_is_found(monkeypatch):
    monkeypatch.setattr(View, "is_foreign", lambda *_: False)
    monkeypatch.setattr(GroupChaos, "_await_stopped", lambda self, *_: self.cluster.run(10.0))
    chaos = chaos_on("a")
    monkeypatch.setattr(chaos._rng, "randint", max)

    with pytest.raises(InvariantBroken, match="a second history has replaced"):
        chaos._second_history("g0")


def test_an_empty_host_repeats_the_creation_of_a_group_that_has_a_quorum():
    chaos = chaos_on("abc")

    chaos._lose_disk("g0")

    assert list(chaos.cluster.machines[chaos._emptied].failed) == ["g0"]


def test_a_group_is_restored_after_the_loss_of_its_only_disk():
    chaos = GroupChaos(2, groups=1, application=lambda: Ledger())  # noqa: PLW0108
    chaos._bootstraps["g0"] = _Bootstrap(["a"], chaos._next_generation("g0"), None, ["a"], [])
    chaos._create_again("g0", everywhere=True)
    chaos.cluster.run(3.0)
    chaos._restore_badly("g0")

    for _ in range(2):
        chaos._lose_disk("g0")
    chaos.cluster.frames[:] = [("b", "a", b"for the lost disk")] * 200
    chaos._emptied_at = 200
    chaos._replay("g0")
    assert not [event for _, event in chaos.cluster.events if type(event) is FrameRejected]
    chaos.play(0)

    assert (chaos._emptied, chaos._bootstraps["g0"].generation) == ("a", 4)


@pytest.mark.slow
def test_an_empty_host_does_not_create_its_former_group_alone():
    chaos = GroupChaos(1, groups=1)
    chaos._bootstraps["g0"] = _Bootstrap(["a"], chaos._next_generation("g0"), None, ["a"], [])
    chaos._create_again("g0", everywhere=True)
    cluster = chaos.cluster
    cluster.wait(cluster.request("a", "add_replica", "g0", "b"))
    cluster.wait(cluster.request("a", "add_replica", "g0", "c"))
    chaos._rng = Random(1)  # It chooses "a".

    chaos._lose_disk("g0")
    chaos.play(0)

    assert (chaos._emptied, chaos._bootstraps["g0"].callers) == ("a", [])


def test_a_problem_that_outlasts_the_faults_is_found(monkeypatch):
    chaos = GroupChaos(1, groups=1)
    monkeypatch.setattr(chaos, "_problems", lambda: ["g0 on h1: stuck"])

    with pytest.raises(InvariantBroken, match=r"settled groups have problems.*stuck"):
        chaos._check_monitors()
