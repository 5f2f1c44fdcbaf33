"""Leadership transfer to a named member."""

from __future__ import annotations

import pytest

from raft import (
    AddLearner,
    AddVoter,
    Change,
    Config,
    Drop,
    NotLeader,
    ProposalDropped,
    RemoveMember,
    Role,
    TransferFinished,
    TransferOutcome,
    TransferRefused,
    Transition,
)
from raft.messages import (
    TimeoutNow,
    TransferLeadership,
)
from tests.raft.vocabulary import THREE, Servers, led, of, voters

FOUR = (*THREE, "d")


def test_leadership_is_handed_over() -> None:
    servers = led()

    servers["a"].transfer("b", servers.now)
    servers.deliver()

    assert servers.leaders() == ["b"]
    finished = servers.event("a", TransferFinished)
    assert finished == TransferFinished("b", TransferOutcome.COMPLETED)


def test_a_follower_forwards_a_leadership_transfer_request() -> None:
    servers = led()

    servers["b"].transfer("c", servers.now)
    servers.deliver()

    assert servers.leaders() == ["c"]


def test_the_transferee_gets_all_entries_first() -> None:
    servers = led()
    servers.isolate("c")
    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers.heal()

    servers["a"].transfer("c", servers.now)
    servers.deliver()

    assert servers.leaders() == ["c"]
    assert servers.applied["c"] == [(3, b"x")]


def test_proposals_and_changes_are_dropped_during_a_transfer() -> None:
    servers = led()
    servers["a"].transfer("b", servers.now)

    with pytest.raises(ProposalDropped) as refused:
        servers["a"].propose(b"x", servers.now)
    assert (refused.value.reason, refused.value.leader) == (Drop.TRANSFERRING, "b")
    with pytest.raises(ProposalDropped) as refused:
        servers["a"].change([AddLearner("d")], servers.now)
    assert refused.value.reason is Drop.TRANSFERRING


def test_a_transfer_that_takes_too_long_is_given_up() -> None:
    servers = led()
    servers.isolate("b")
    servers["a"].transfer("b", servers.now)

    servers.advance(0.9)
    assert of(TransferFinished, servers.events["a"]) == []
    servers.advance(0.2)

    finished = servers.event("a", TransferFinished)
    assert finished == TransferFinished("b", TransferOutcome.EXPIRED)
    servers["a"].propose(b"x", servers.now)
    assert servers.leaders() == ["a"]


def test_naming_the_same_transferee_again_does_not_prolong_it() -> None:
    servers = led()
    servers.isolate("b")
    servers["a"].transfer("b", servers.now)
    servers.advance(0.6)

    servers["a"].transfer("b", servers.now)
    servers.advance(0.6)

    assert servers.event("a", TransferFinished).outcome is TransferOutcome.EXPIRED


def test_another_transferee_replaces_the_first() -> None:
    servers = led()
    servers.isolate("b")
    servers["a"].transfer("b", servers.now)

    servers["a"].transfer("c", servers.now)
    servers.deliver()

    outcomes = [(e.to, e.outcome) for e in of(TransferFinished, servers.events["a"])]
    assert outcomes == [("b", TransferOutcome.REPLACED), ("c", TransferOutcome.COMPLETED)]


def test_a_transferee_that_is_removed_ends_the_transfer() -> None:
    servers = led()
    servers.cut.add(("a", "c"))
    servers["a"].change([RemoveMember("c")], servers.now)
    servers["a"].transfer("c", servers.now)

    servers.deliver()

    finished = servers.event("a", TransferFinished)
    assert finished == TransferFinished("c", TransferOutcome.REMOVED)
    servers["a"].propose(b"x", servers.now)


def test_a_transfer_ends_when_any_other_server_becomes_leader() -> None:
    servers = led(config=Config(check_quorum=False, pre_vote=False))
    servers.isolate("b")
    servers["a"].transfer("b", servers.now)

    servers["c"].campaign(servers.now)
    servers.deliver()

    assert servers.leaders() == ["c"]
    finished = servers.event("a", TransferFinished)
    assert finished == TransferFinished("b", TransferOutcome.STEPPED_DOWN)


@pytest.mark.parametrize(("to", "why"), [("a", "already"), ("x", "not a voter")])
def test_a_transfer_to_an_ineligible_server_is_rejected(to: str, why: str) -> None:
    servers = led()

    with pytest.raises(TransferRefused, match=why):
        servers["a"].transfer(to, servers.now)


def test_a_follower_without_a_leader_cannot_forward_a_transfer_request() -> None:
    with pytest.raises(NotLeader):
        Servers(*THREE)["a"].transfer("b", 100.0)


def test_an_impossible_transfer_request_is_rejected() -> None:
    servers = led()

    servers["a"].receive(TransferLeadership("a", "b", 0, "x"), servers.now)
    servers["b"].receive(TransferLeadership("b", "c", 0, "a"), servers.now)

    assert servers["a"].stats.rejected == {"transfer refused": 1}
    assert servers.leaders() == ["a"]


def test_a_joint_configuration_is_left_after_a_transfer_that_failed() -> None:
    servers = led(*FOUR, configuration=voters(*THREE))
    servers["a"].change(Change([AddVoter("d")], Transition.IMPLICIT), servers.now)
    servers.isolate("b")
    servers["a"].transfer("b", servers.now)
    servers.deliver()
    assert servers["a"].configuration.is_joint

    servers.advance(2.0)

    assert servers["a"].configuration == voters(*FOUR)


@pytest.mark.parametrize("term", [1, 2])
def test_a_server_that_can_not_lead_does_not_take_over(term: int) -> None:
    servers = led(*FOUR, configuration=voters(*THREE))

    servers["d"].receive(TimeoutNow("d", "a", term), servers.now)

    assert servers["d"].role is Role.FOLLOWER


def test_timeout_now_from_an_earlier_term_is_ignored() -> None:
    servers = led()

    servers["b"].receive(TimeoutNow("b", "c", 1), servers.now)

    assert servers["b"].role is Role.FOLLOWER
