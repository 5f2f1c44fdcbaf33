"""A majority that needs a server with an empty log counts only if all voters agree."""

from __future__ import annotations

from random import Random

import pytest

from raft import Configuration, Refusal, Role, Stored
from raft.messages import (
    AppendEntries,
    Heartbeat,
    RequestPreVote,
    RequestPreVoteResponse,
    RequestVote,
    RequestVoteResponse,
)
from raft.statemachine import ReplicatedStateMachine
from raft.statemachine.reasons import explain_timeout, why_no_election
from tests.raft.vocabulary import Servers, answer, founded, machine, persist_all, sent


def doubting(server):
    server._core.doubts_itself = True
    return server


class Doubting(Servers):
    """Servers as a `RaftDriver` with `initial` starts them."""

    def start(self, name, stored):
        return doubting(super().start(name, stored))

    def stop(self, *names):
        for name in names:
            del self.machines[name]

    def awaited(self, name):
        return self[name]._server.elections.awaited


@pytest.mark.parametrize(
    ("stored", "is_marked"),
    [
        ({}, True),
        ({"term": 2}, True),
        ({"term": 3, "vote": "c"}, True),
        ({"term": 2, "vote": "c"}, False),
        ({"terms": [2], "commit": 1}, False),
        ({"terms": [1, 1], "commit": 3}, True),  # a restored backup
    ],
)
def test_only_a_leaders_entry_or_a_first_vote_removes_the_mark(stored, is_marked):
    voter = doubting(machine("a", **stored))

    voter.receive(RequestPreVote("a", "b", 4, 9, 3), 5.0)

    mark = Refusal.REGRESSED if is_marked else Refusal.NONE
    assert answer(sent(persist_all(voter, 5.0))) == (4, True, mark)


@pytest.mark.parametrize(("last_term", "mark"), [(1, Refusal.NONE), (2, Refusal.REGRESSED)])
def test_a_later_vote_removes_the_mark_only_if_the_candidate_has_no_leaders_entry(last_term, mark):
    voter = doubting(machine("a"))
    voter.receive(RequestVote("a", "b", 3, 9, last_term), 5.0)
    assert answer(sent(persist_all(voter, 5.0))) == (3, True, Refusal.NONE)

    voter.receive(RequestPreVote("a", "c", 4, 9, 3), 9.0)

    assert answer(sent(persist_all(voter, 9.0))) == (4, True, mark)


def test_a_stored_first_vote_still_counts_in_a_later_term():
    voter = doubting(machine("a", term=2, vote="c"))
    voter.receive(RequestVote("a", "b", 3, 9, 2), 5.0)
    persist_all(voter, 5.0)

    voter.receive(RequestPreVote("a", "c", 4, 9, 3), 9.0)

    assert answer(sent(persist_all(voter, 9.0))) == (4, True, Refusal.NONE)


@pytest.mark.parametrize(
    ("names", "absent"), [("abc", "c"), ("abc", "bc"), ("abcde", "e"), ("abcde", "cde")]
)
def test_a_new_cluster_waits_for_every_voter_and_names_those_that_are_missing(names, absent):
    servers = Doubting(*names)
    servers.stop(*absent)

    servers.advance(20)

    assert servers.leaders() == []
    assert all(servers.awaited(name) == [*absent] for name in servers.machines)
    assert f"waits for {[*absent]}" in explain_timeout(servers["a"], "no leader").reason
    for name in absent:
        servers.restart(name)
    servers.advance(5)
    assert len(servers.leaders()) == 1
    assert not any(why_no_election(servers[name]) for name in names)


@pytest.mark.parametrize("absent", ["w", "l"])
def test_a_new_cluster_needs_its_witness_but_no_learner(absent):
    members = Configuration(voters=["a", "b", "w"], witnesses=["w"], learners=["l"])
    servers = Doubting(*"abwl", configuration=members)
    servers.stop(absent)

    servers.advance(20)

    assert len(servers.leaders()) == (absent == "l")


@pytest.mark.parametrize("is_bootstrapped", [True, False])
def test_an_emptied_server_does_not_elect_one_that_lacks_a_write(is_bootstrapped):
    servers = Doubting(*"abc")
    leader = servers.elect("a")
    servers.isolate("c")
    leader.propose(b"paid", servers.now)
    servers.deliver()
    servers.heal()
    servers.stop("b")
    servers.start("a", founded(servers.configuration) if is_bootstrapped else Stored())

    servers.advance(20)
    assert (servers.leaders(), servers.awaited("c")) == ([], ["b"])
    assert servers.awaited("a") == (["b"] if is_bootstrapped else [])

    servers.restart("b")
    servers.advance(20)
    assert servers.leaders() == ["b"]
    assert all(servers.applied[name][-1][1] == b"paid" for name in "abc")


def test_two_emptied_servers_elect_the_one_with_the_data():
    servers = Doubting(*"abc")
    servers.elect("a").propose(b"paid", servers.now)
    servers.deliver()
    for name in "ab":
        servers.start(name, founded(servers.configuration))

    servers.advance(20)

    assert servers.leaders() == ["c"]
    assert all(servers.applied[name][-1][1] == b"paid" for name in "abc")


def test_an_emptied_server_waits_for_nobody_once_it_hears_a_leader():
    servers = Doubting(*"abc")
    servers.elect("a")
    servers.isolate("c")
    servers.start("c", founded(servers.configuration))
    servers.advance(10)
    assert servers.awaited("c") == ["a", "b"]

    servers.heal()
    servers.advance(1)

    assert (servers["c"].leader, servers.awaited("c")) == ("a", [])


def test_a_voter_that_keeps_refusing_is_named():
    servers = Doubting(*"abc")
    servers["c"]._core.regressed = True

    servers.advance(20)

    assert (servers.leaders(), servers.awaited("a"), servers.awaited("b")) == ([], ["c"], ["c"])


@pytest.mark.parametrize("splits", [0, 1, 2])
def test_two_of_three_replace_a_first_leader_that_has_sent_no_entry(splits):
    servers = Doubting(*"abc")
    for _ in range(splits):
        servers["a"].campaign(servers.now)
        servers.deliver(lambda message: not isinstance(message, RequestVoteResponse))
    servers["a"].campaign(servers.now)
    servers.deliver(lambda message: not isinstance(message, AppendEntries))
    assert (servers.leaders(), servers["a"].term) == (["a"], 2 + splits)

    servers.stop("a")
    servers.advance(20)

    assert len(servers.leaders()) == 1


def addressed_by_a_foreign_leader(initial):
    """Return a new server to which the leader of another cluster has sent heartbeats for 10 s."""
    server = doubting(ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=initial).raft)
    for tick in range(100):
        heartbeat = Heartbeat("a", "x", 7)
        heartbeat.cluster_id = "another"
        server.receive(heartbeat, tick / 10)
        server.handle_timeout(tick / 10)
        persist_all(server, tick / 10)
    assert server.role is Role.FOLLOWER
    server.handle_timeout(20.0)
    persist_all(server, 20.0)
    return server


def test_a_sole_voter_forms_no_cluster_once_another_leader_has_addressed_it():
    server = addressed_by_a_foreign_leader(["a"])

    assert server.role is Role.FOLLOWER
    assert "'x' leads a cluster that has a member of its name" in why_no_election(server)


def test_one_of_several_voters_campaigns_once_the_other_leader_is_silent():
    assert addressed_by_a_foreign_leader(["a", "b", "c"]).role is Role.PRE_CANDIDATE


def test_a_voter_of_another_cluster_is_named_until_it_responds_or_a_leader_is_known():
    server = doubting(ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=[*"abc"]).raft)
    persist_all(server, 0.0)
    foreign = [RequestPreVote("a", source, 2, 1, 1) for source in "bcx"]
    for message in foreign:
        message.cluster_id = "another"
        server.receive(message, 0.0)
    for now in 10.0, 20.0:
        persist_all(server, now)
        server.handle_timeout(now)
    assert server._server.elections.foreign == {"b", "c"}
    assert "but ['b', 'c'] began with another `initial`" in why_no_election(server)

    server.receive(RequestPreVoteResponse("a", "b", 2, True, Refusal.REGRESSED), 20.0)
    assert server._server.elections.foreign == {"c"}
    assert "waits for ['c'], but ['c'] began" in why_no_election(server)

    server.receive(Heartbeat("a", "b", 2), 20.0)
    server.receive(foreign[1], 20.0)
    assert not server._server.elections.foreign


def test_a_sole_voter_with_data_ignores_another_leader():
    server = doubting(machine("a", "a", terms=[2]))
    server._core.cluster_id = "own"
    heartbeat = Heartbeat("a", "x", 7)
    heartbeat.cluster_id = "another"

    server.receive(heartbeat, 1.9)
    server.handle_timeout(2.0)
    persist_all(server, 2.0)

    assert server.role is Role.LEADER
