"""Refuting claims about the local member, and merging a peer's full state."""

from collections.abc import Sequence
from typing import Any

import pytest

from memberlist import (
    AccusationRefuted,
    HealthChanged,
    MemberJoined,
    MemberLeft,
    Memberlist,
    MemberRefuted,
    MemberSuspected,
    MemberUpdated,
    MergeRefused,
    Node,
    NodeState,
    UserStateReceived,
)
from memberlist.node import ALIVE, DEAD, LEFT, SUSPECT
from memberlist.wire.messages import Dead
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.vocabulary import (
    TOP,
    Message,
    Sent,
    address,
    alive,
    dead,
    drain,
    evidence,
    hears,
    killed,
    left,
    listener,
    machine,
    news,
    node,
    of,
    peace,
    sent,
    state,
    suspect,
    tell_all,
)

EVENTS = (
    AccusationRefuted,
    HealthChanged,
    MemberJoined,
    MemberLeft,
    MemberSuspected,
    MemberUpdated,
    MergeRefused,
    UserStateReceived,
)


# --- ourselves -------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("claim", "word"), [(suspect("a", 1, by="b"), "suspect"), (dead("a", 1, by="b"), "dead")]
)
def test_claims_against_the_local_member_are_refuted(claim: Message, word: str) -> None:
    """SWIM 4.2: a newer incarnation is sent directly to the claim's sender, and gossiped."""
    a = listener()

    assert hears(a, claim, now=1.0) == [
        HealthChanged(1, 0, "refuted"),
        AccusationRefuted("b", word, 2),
        sent("b", alive("a", 2)),
    ]
    assert news(a, 1.0) == (alive("a", 2),)
    assert a.incarnation == 2
    assert a.stats.refutations == 1


def test_a_refutation_exceeds_a_claim_with_a_higher_incarnation() -> None:
    """Such as of an earlier life, that was further on."""
    a = listener()
    hears(a, suspect("a", 40, by="b"), now=1.0)

    assert a.incarnation == 41


@pytest.mark.parametrize("claim", [suspect("a", 1, by="b"), dead("a", 1, by="b")])
def test_a_member_that_repeats_a_refuted_claim_gets_the_refutation_again(claim: Message) -> None:
    """It may have lost every copy of the refutation; memberlist lets it declare us dead."""
    a = listener()
    hears(a, suspect("a", 1, by="c"), now=1.0)

    assert hears(a, claim, now=1.9) == []
    [answer] = hears(a, claim, now=2.0)

    assert isinstance(answer, Sent)
    assert (answer.to, answer.messages) == (address("b"), (a.node,))
    assert a.incarnation == 2


def test_a_running_member_refutes_a_claim_that_it_left() -> None:
    a = listener()

    assert AccusationRefuted("a", "dead", 2) in hears(a, left("a", 1), now=1.0)


@pytest.mark.parametrize(
    "other",
    [alive("a", 2), alive("a", 1, meta=b"x"), alive("a", 1, versions=bytes([1, 4, 2, 0, 0, 0]))],
)
def test_a_wrong_claim_about_the_local_member_is_refuted(other: Node) -> None:
    a = listener()
    corrected = alive("a", other.incarnation + 1)

    assert hears(a, other, source="c", now=1.0) == [
        HealthChanged(1, 0, "refuted"),
        AccusationRefuted("10.0.0.3:7946", "alive", corrected.incarnation),
        sent("c", corrected),
    ]
    assert a.node == corrected


def test_a_correct_or_outdated_claim_is_not_refuted() -> None:
    a = listener()
    hears(a, suspect("a", 1, by="c"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, alive("a", 2), alive("a", 1, meta=b"old"), now=2.0) == []
    assert news(a, 2.0) == ()


def test_a_leaving_member_refutes_nothing() -> None:
    a = listener()
    a.leave(1.0)
    drain(a)

    assert hears(a, suspect("a", 9, by="b"), dead("a", 9, by="b"), alive("a", 9), now=1.1) == []
    assert a.incarnation == 1


# --- incarnations are safe -------------------------------------------------------------------


def test_a_restart_begins_above_the_stored_incarnation() -> None:
    assert listener().incarnation == 1
    assert listener(options={"incarnation": 41}).incarnation == 42


@pytest.mark.parametrize(
    ("before", "record", "told"),
    [
        ([], alive("c", 5), alive("c", 5)),
        ([suspect("c", 5, by="d")], alive("c", 1), suspect("c", 5, by="a")),
        (killed("c", 5, by="d"), alive("c", 1), dead("c", 5, by="a")),
        ([left("c", 5)], alive("c", 1), dead("c", 5, by="a")),
    ],
)
def test_a_restarted_member_immediately_learns_the_incarnation_to_exceed(
    before: Sequence[Message], record: Node, told: Message
) -> None:
    """Memberlist #311: it waits for a push/pull there."""
    a = listener(knows=[node("b"), node("c", 5), node("d")])
    if before:
        hears(a, *before, now=1.0)
        tell_all(a, 1.0)

    assert hears(a, alive("c", 1, meta=b"new"), source="c", now=2.0) == [sent("c", told)]

    c = machine("c", knows="ab", options={"meta": b"new"})
    answer = hears(c, told, source="a", now=2.0)
    assert c.incarnation == 6
    assert sent("a", alive("c", 6, meta=b"new")) in answer
    assert not of(Dead, hears(a, alive("c", 6, meta=b"new"), source="c", now=2.1))
    assert state(a, "c") == (ALIVE, 6)


def test_a_restart_with_new_metadata_and_the_same_incarnation_is_corrected_too() -> None:
    a = listener()

    assert hears(a, alive("c", 1, meta=b"new"), source="c", now=1.0) == [sent("c", node("c", 1))]


def test_a_member_that_only_forwards_a_stale_record_is_not_corrected() -> None:
    a = listener(knows=[node("b"), node("c", 5)])

    assert hears(a, alive("c", 1), source="b", now=1.0) == []


@pytest.mark.parametrize(
    "claim", [suspect("c", TOP, by="b"), dead("c", TOP, by="b"), left("c", TOP)]
)
def test_irrefutable_claims_at_the_maximum_incarnation_are_ignored(claim: Message) -> None:
    """Memberlist #358: one such packet evicts a member forever there."""
    a = listener()

    assert hears(a, claim, now=1.0) == []
    assert state(a, "c") == (ALIVE, 1)
    assert a.stats.rejected == {"irrefutable-claim": 1}
    assert news(a, 1.0) == ()


def test_a_claim_below_the_top_can_be_refuted_at_it() -> None:
    a, c = listener(), machine("c", knows="ab")
    hears(a, suspect("c", TOP - 1, by="b"), now=1.0)

    hears(c, suspect("c", TOP - 1, by="b"), now=1.0)

    assert c.incarnation == TOP
    assert hears(a, c.node, source="c", now=2.0) == [MemberRefuted(alive("c", TOP), 1.0)]


def test_the_local_incarnation_saturates_at_the_maximum() -> None:
    a = listener(options={"incarnation": TOP - 1})

    assert hears(a, suspect("a", TOP, by="b"), now=1.0) == [
        HealthChanged(1, 0, "refuted"),
        AccusationRefuted("b", "suspect", TOP),
        sent("b", alive("a", TOP)),
    ]


def test_no_higher_incarnation_than_the_top_can_be_remembered() -> None:
    with pytest.raises(ValueError, match="incarnation must be within"):
        listener(options={"incarnation": TOP + 1})


@pytest.mark.parametrize("gone", [False, True])
def test_a_members_own_claim_is_accepted_at_the_maximum_incarnation(*, gone: bool) -> None:
    """Nothing is newer there: else our own suspicion would evict it, and corrections never end."""
    a = listener(knows=[node("b"), node("c", TOP), node("d")])
    now = 40.0 if gone else 5.0
    peace(a, now, silent="c")
    assert state(a, "c") == (DEAD if gone else SUSPECT, TOP)

    events = hears(a, alive("c", TOP), source="b", now=now)
    assert events == []
    (event,) = hears(a, alive("c", TOP), source="c", now=now)
    assert type(event) is (MemberJoined if gone else MemberRefuted)
    assert hears(a, alive("c", TOP), source="c", now=now) == []


def test_at_the_top_a_member_can_still_change_its_metadata() -> None:
    a = listener(knows=[node("c", TOP)])
    newer = alive("c", TOP, meta=b"x")

    assert hears(a, newer, source="c", now=1.0) == [MemberUpdated(newer, node("c", TOP))]


# --- merging a peer's full state -------------------------------------------------------------


def merged(a: Memberlist, *nodes: Node, now: float = 1.0, **state: Any) -> list[Any]:
    """Have b push its state to us on a stream; return the events."""
    return of(EVENTS, stream_of(a, *nodes, now=now, **state))


def stream_of(
    a: Memberlist, *nodes: Node, now: float, join: bool = False, user_state: bytes = b""
) -> list[Any]:
    """Push a state on a stream of b's to us; return all outputs."""
    stream = a.stream_accepted(address("b"), now)
    a.stream_received(stream, encode_push_pull(join, nodes, user_state), now)
    return drain(a)


def test_a_merge_alone_never_marks_a_member_dead() -> None:
    """Dead and suspect become a suspicion of our own; left is accepted."""
    a = listener()

    assert merged(a, node("b", 1, SUSPECT), node("c", 1, DEAD), node("d", 1, LEFT)) == [
        MemberSuspected(node("b", 1, SUSPECT), evidence("a", since=1.0, timeout=24.0)),
        MemberSuspected(node("c", 1, SUSPECT), evidence("a", since=1.0, timeout=24.0)),
        MemberLeft(node("d", 1, LEFT)),
    ]


def test_a_merge_adds_only_live_members() -> None:
    a = listener()

    assert merged(a, node("e", 3), node("f", 1, DEAD), node("g", 1, LEFT)) == [
        MemberJoined(node("e", 3))
    ]


def test_a_merge_applies_only_newer_records() -> None:
    a = listener(knows=[node("b", 5), node("c", 5)])

    assert merged(a, node("b", 5), node("c", 4, meta=b"old"), node("b", 6, meta=b"x")) == [
        MemberUpdated(node("b", 6, meta=b"x"), node("b", 5))
    ]


@pytest.mark.parametrize(
    ("held", "word"), [(SUSPECT, "suspect"), (DEAD, "dead"), (LEFT, "dead"), (ALIVE, "alive")]
)
def test_a_peers_state_that_accuses_the_local_member_is_refuted(held: NodeState, word: str) -> None:
    a = listener()

    assert merged(a, node("a", 3, held)) == [
        HealthChanged(1, 0, "refuted"),
        AccusationRefuted("10.0.0.2:7946", word, 4),
    ]
    assert a.node == alive("a", 4)


@pytest.mark.parametrize("record", [node("a", 0, DEAD), node("a", 1)])
def test_a_correct_or_outdated_local_record_in_a_peers_state_is_ignored(record: Node) -> None:
    a = listener()

    assert merged(a, record) == []


def test_a_leaving_member_does_not_refute_by_merge() -> None:
    a = listener()
    a.leave(1.0)
    drain(a)

    assert merged(a, node("a", 3, DEAD), node("a", 3)) == []


def test_merging_the_same_state_again_changes_nothing() -> None:
    a = listener()
    state = (node("b", 2, meta=b"x"), node("e", 1))
    assert len(merged(a, *state)) == 2

    assert merged(a, *state, now=2.0) == []


def test_a_merge_hands_on_the_application_state() -> None:
    assert merged(listener(), node("b"), user_state=b"hello") == [
        UserStateReceived(address("b"), b"hello", join=False)
    ]


def test_versions_that_do_not_fit_refuse_the_whole_merge() -> None:
    a = listener()
    (refused, *rest) = merged(
        a, node("e", 1, versions=bytes([3, 5, 3, 0, 0, 0])), user_state=b"hello"
    )

    assert type(refused) is MergeRefused
    assert refused.source == address("b")
    assert "protocol version 2" in refused.reason
    assert not of((MemberJoined, UserStateReceived), rest)
    assert a.member("e") is None


def test_the_application_may_refuse_a_join_but_not_later_exchanges() -> None:
    a = listener(options={"accept_merge": lambda nodes: len(nodes) < 2})
    two = (node("e"), node("f"))

    assert of(MergeRefused, merged(a, *two, join=True)) == [
        MergeRefused(address("b"), "not-accepted")
    ]
    assert a.member("e") is None
    assert of(MemberJoined, merged(a, *two)) == [MemberJoined(two[0]), MemberJoined(two[1])]
