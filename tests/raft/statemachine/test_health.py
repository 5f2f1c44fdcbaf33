"""The judgement of a server's health that both drivers share."""

from types import SimpleNamespace

import pytest
from attrs import evolve

from raft import Raft
from raft.statemachine import ReplicatedStateMachine
from raft.statemachine.health import BEHIND, Health
from raft.testing import GroupCluster


@pytest.fixture
def servers():
    """Return the `Health` of a leader and of a follower, and the time."""
    cluster = GroupCluster(1, "abc", detector=False, idle_timeout=None)
    cluster.wait(cluster.request("a", "create", "g", ["a", "b", "c"]))
    cluster.run(1.0)
    machines = sorted(cluster.replicas("g").values(), key=lambda it: it.raft.leader != it.raft.id)
    leader, follower, _ = map(Health, machines)
    return SimpleNamespace(leader=leader, follower=follower, now=cluster.now)


def texts(health, absent=()):
    return [problem.text for problem in health.problems(absent)]


def test_the_reasons_against_readiness_come_in_the_order_of_their_causes(servers):
    ask, now = servers.follower.why_not_ready, servers.now

    assert ask(now + 3, has_caught_up=False, own=["the disk"]) == "the disk"
    assert ask(now + 3, has_caught_up=False) == "no leader is known"
    assert ask(now, has_caught_up=False) == "the application has not caught up"
    assert ask(now, has_caught_up=True) == ""
    assert servers.leader.why_not_ready(now + 3, has_caught_up=True) == ""


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"regressed": True}, "has lost entries, and does not vote"),
        ({"silent_for": 5.1}, "has not responded for over 5 s"),
        (
            {"stalled_for": 5.1, "snapshot_rejected": True, "waiting_for": "too large"},
            "cannot catch up: too large",
        ),
    ],
)
def test_the_leader_reports_a_member(servers, monkeypatch, fields, text):
    assert texts(servers.leader) == []
    status = servers.leader.machine.raft.status()
    peer = evolve(status.peers[0], **fields)
    monkeypatch.setattr(Raft, "status", lambda _: evolve(status, peers=(peer,)))

    assert texts(servers.leader) == [f"{peer.id!r} {text}"]
    assert bool(texts(servers.leader, [peer.id])) == ("silent_for" not in fields)
    assert texts(servers.follower) == []


@pytest.mark.parametrize(("versions", "cure"), [((1, 1), "upgrade it"), ((3, 4), "roll it back")])
def test_the_leader_reports_a_member_without_the_version(servers, monkeypatch, versions, cure):
    machine, peer = servers.leader.machine, servers.follower.machine.raft.id
    name = machine.application_name
    control = evolve(machine.control, active={name: 2}, ranges={peer: {name: versions}})
    monkeypatch.setattr(ReplicatedStateMachine, "control", control)
    monkeypatch.setattr(ReplicatedStateMachine, "may_promote", lambda *_: False)

    [text] = texts(servers.leader)
    assert text.startswith(f"{peer!r} does not support version 2: {cure}")


def test_a_divergence_is_reported_by_the_leader_and_a_dispute_by_all(servers, monkeypatch):
    machine, peer = servers.leader.machine, servers.follower.machine.raft.id
    name, control = machine.application_name, machine.control
    monkeypatch.setattr(
        ReplicatedStateMachine, "control", evolve(control, diverged={name: {peer: 9}})
    )
    [text] = texts(servers.leader)
    assert text.startswith(f"{peer!r} has diverged")
    assert texts(servers.follower) == []
    monkeypatch.setattr(ReplicatedStateMachine, "control", evolve(control, disputed={name: 9}))

    [text] = texts(servers.follower)
    assert text.startswith("the servers differ at index 9, and no state has a majority")


def test_a_backlog_needs_samples_and_ages_without_inputs(servers, monkeypatch):
    leader, follower, now = servers.leader, servers.follower, servers.now
    assert not follower.update(now)
    with monkeypatch.context() as patch:
        patch.setattr(ReplicatedStateMachine, "applied_index", 1)
        for delay, is_behind in (9, False), (11, True), (6, True), (4, False), (11, True):
            assert [each.update(now + delay) for each in (leader, follower)] == [True, True]
            assert leader.is_behind == follower.is_behind == is_behind
        assert follower.why_not_ready(now, has_caught_up=True) == BEHIND
        assert leader.why_not_ready(now, has_caught_up=True) == ""

    assert not follower.update(now + 12)
    assert follower.why_not_ready(now, has_caught_up=True) == ""


def test_a_failed_comparison_is_reported(servers, monkeypatch):
    comparison = SimpleNamespace(has_failed=True, problem="differs from 'b'")
    monkeypatch.setattr(ReplicatedStateMachine, "digest_comparison", comparison)

    assert texts(servers.follower) == ["differs from 'b'"]


def test_a_follower_that_is_not_heard_is_not_ready_after_five_timeouts(servers, monkeypatch):
    follower = servers.follower
    monkeypatch.setattr(Raft, "_unheard_for", 5.0)
    assert follower.why_not_ready(servers.now, has_caught_up=True) == ""

    monkeypatch.setattr(Raft, "_unheard_for", 5.1)
    assert follower.why_not_ready(servers.now, has_caught_up=True) == follower.link_problem
    assert "no progress of this server for over 5 s" in follower.link_problem
