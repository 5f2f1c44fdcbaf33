"""Leader stickiness: no votes against a leader that is active, or that may have a lease."""

from __future__ import annotations

import random

import pytest

from raft import (
    CampaignRefused,
    Cause,
    Config,
    Raft,
    Refusal,
    Role,
    RoleChanged,
)
from raft.messages import (
    Heartbeat,
    RequestPreVote,
    RequestVote,
)
from tests.raft.vocabulary import (
    THREE,
    Servers,
    answer,
    drain,
    machine,
    of,
    persist_all,
    sent,
)

PLAIN = Config(pre_vote=False, check_quorum=False)
FIVE = ("a", "b", "c", "d", "e")


def test_a_server_with_a_live_leader_rejects_other_candidates_with_a_reason() -> None:
    server = machine("a", *FIVE)
    server.receive(Heartbeat("a", "b", 1), 5.0)
    drain(server)

    server.receive(RequestVote("a", "c", 2, 9, 1), 5.9)
    assert answer(sent(persist_all(server))) == (2, False, Refusal.LEADER_ALIVE)
    server.receive(RequestPreVote("a", "stranger", 2, 9, 1), 5.9)
    assert answer(sent(persist_all(server))) == (1, False, Refusal.NOT_A_MEMBER)
    assert (server.term, server.leader) == (1, "b")

    server.receive(RequestVote("a", "c", 2, 9, 1), 6.0)
    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


def test_a_pre_vote_request_from_the_current_leader_is_granted() -> None:
    server = machine("a")
    server.receive(Heartbeat("a", "b", 1), 5.0)

    server.receive(RequestPreVote("a", "b", 2, 9, 1), 5.1)

    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


def test_a_transferee_gets_a_vote_immediately() -> None:
    server = machine("a")
    server.receive(Heartbeat("a", "b", 1), 5.0)

    server.receive(RequestVote("a", "c", 2, 9, 1, transfer=True), 5.1)

    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


@pytest.mark.parametrize("kind", [RequestVote, RequestPreVote])
def test_without_check_quorum_a_voter_is_not_sticky(
    kind: type[RequestVote | RequestPreVote],
) -> None:
    server = machine("a", config=Config(check_quorum=False))
    server.receive(Heartbeat("a", "b", 1), 5.0)

    server.receive(kind("a", "c", 2, 9, 1), 5.1)

    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


@pytest.mark.parametrize("check_quorum", [False, True])
def test_a_minority_that_follows_a_leader_without_a_quorum_blocks_no_election(
    check_quorum: bool,
) -> None:
    """A leader that does not step down may else block all others, though a majority is there."""
    servers = Servers(*THREE, "d", "e", config=Config(check_quorum=check_quorum))
    servers.elect("a")
    servers.isolate("e")
    servers.cut |= {("a", "c"), ("c", "a"), ("a", "d"), ("d", "a")}

    servers.advance(6.0)

    assert {"b", "c", "d"} & {*servers.leaders()}
    assert servers["b"].leader in ("b", "c", "d")


def test_a_leader_with_quorum_contact_ignores_vote_requests() -> None:
    servers = Servers(*THREE)
    leader = servers.elect("a")

    leader.receive(RequestVote("a", "b", 9, 99, 9), servers.now)

    assert (leader.role, leader.term) == (Role.LEADER, 2)


def test_a_leader_ignores_vote_requests_however_long_ago_it_was_elected() -> None:
    servers = Servers(*THREE)
    leader = servers.elect("a")
    servers.advance(30.0)

    leader.receive(RequestVote("a", "b", 9, 99, 9), servers.now)

    assert (leader.role, leader.term) == (Role.LEADER, 2)


def test_a_quiescent_server_sticks_to_its_quiescent_leader() -> None:
    server = machine("a", config=Config(quiescence=True))
    server.receive(Heartbeat("a", "b", 1, 1, 1, quiesce=True), 0.0)

    server.receive(RequestPreVote("a", "c", 2, 9, 1), 50.0)

    assert answer(sent(persist_all(server))) == (1, False, Refusal.LEADER_ALIVE)


def test_a_server_that_was_cut_off_does_not_depose_the_leader() -> None:
    servers = Servers(*THREE)
    servers.elect("a")
    servers.isolate("c")
    servers.advance(20.0)

    servers.heal()
    servers.advance(5.0)

    assert (servers.leaders(), servers["c"].term) == (["a"], 2)


def test_without_pre_vote_a_leader_learns_of_a_later_term_and_starts_over() -> None:
    """A stuck candidate would else neither vote nor be reached (etcd issue 8501)."""
    servers = Servers(*THREE, config=Config(pre_vote=False))
    servers.elect("a")
    servers.isolate("c")
    servers.advance(20.0)
    assert servers["c"].term > servers["a"].term

    servers.heal()
    servers.advance(5.0)

    assert len(servers.leaders()) == 1
    assert {server.term for server in servers.machines.values()} == {servers["c"].term}


def test_a_later_leader_deposes_an_earlier_one_that_comes_back() -> None:
    servers = Servers(*THREE, config=Config(check_quorum=False, pre_vote=False))
    servers.elect("a")
    servers.isolate("a")
    servers["b"].campaign(servers.now)
    servers.deliver()
    assert servers.leaders() == ["a", "b"]

    servers.heal()
    servers.advance(1.0)

    assert servers.leaders() == ["b"]
    changed = of(RoleChanged, servers.events["a"])[-1]
    assert (changed.role, changed.cause) == (Role.FOLLOWER, Cause.HIGHER_TERM)


# --- timeouts that leases depend on


LEASES = Config(lease_reads=True)


def test_a_restarted_server_initially_grants_no_votes() -> None:
    server = machine("a", config=LEASES)

    server.receive(RequestVote("a", "b", 2, 1, 1), 0.9)
    assert answer(sent(persist_all(server))) == (2, False, Refusal.LEASE)
    with pytest.raises(CampaignRefused, match="lease"):
        server.campaign(0.9)

    server.receive(RequestVote("a", "b", 2, 1, 1), 1.0)
    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


def test_a_new_server_is_not_bound_by_a_lease() -> None:
    server = Raft("a", LEASES, rng=random.Random(1), now=0.0)

    server.receive(RequestVote("a", "b", 2, 1, 1), 0.1)

    assert answer(sent(persist_all(server))) == (2, True, Refusal.NONE)


def test_a_server_in_contact_with_a_leader_does_not_break_the_lease() -> None:
    server = machine("a", config=LEASES)
    server.receive(Heartbeat("a", "b", 1), 5.0)

    with pytest.raises(CampaignRefused, match="lease"):
        server.campaign(5.9)
    with pytest.raises(CampaignRefused, match="lease"):
        server.forget_leader(5.9)

    server.campaign(6.0)
    assert server.role is Role.PRE_CANDIDATE
