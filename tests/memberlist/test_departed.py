"""Members that died or left: detection, rejoining and reaping."""

from collections.abc import Sequence

import pytest

from memberlist import (
    MemberFailed,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRefuted,
    MemberSuspected,
)
from memberlist.node import DEAD, LEFT, SUSPECT
from memberlist.wire.messages import Dead
from tests.memberlist.vocabulary import (
    Message,
    alive,
    dead,
    drain,
    evidence,
    hears,
    killed,
    left,
    listener,
    news,
    node,
    of,
    peace,
    run,
    state,
    suspect,
    tell_all,
)

# --- dead ------------------------------------------------------------------------------------


def test_a_dead_message_about_an_unsuspected_member_starts_a_minimum_suspicion() -> None:
    """Or it would hear of its own death before it could refute it."""
    a = listener()
    why = evidence("b", since=1.0, timeout=4.0)

    assert hears(a, dead("c", by="b"), now=1.0) == [MemberSuspected(node("c", 1, SUSPECT), why)]
    assert news(a, 1.0) == (suspect("c", by="b"),)
    assert peace(a, 9.0) == [(5.0, MemberFailed(node("c", 1, DEAD), "a", why))]


@pytest.mark.parametrize("claim", [dead("c", by="b"), dead("c", by="d"), suspect("c", by="d")])
def test_a_member_declared_dead_that_refutes_in_time_stays_alive(claim: Message) -> None:
    a = listener(gossip_interval=0.2)
    hears(a, dead("c", by="b"), now=1.0)
    hears(a, claim, now=1.5)

    (refuted,) = of(MemberRefuted, hears(a, alive("c", 2), source="c", now=2.9))

    assert refuted.suspected_for == pytest.approx(1.9)
    assert of(MemberFailed, run(a, 4.9)) == []


def test_a_verdict_shortens_a_suspicion_that_is_fresh_and_ends_one_that_had_its_time() -> None:
    for at, died in ((2.9, 5.0), (3.0, 3.0)):
        a = listener(gossip_interval=0.2)
        hears(a, suspect("c", by="b"), now=1.0)

        outputs = hears(a, dead("c", by="b"), now=at)
        deaths = [(at, event) for event in outputs] + peace(a, 20.0)

        assert [then for then, event in deaths if type(event) is MemberFailed] == [died]


def test_dead_about_a_suspect_ends_the_suspicion_and_carries_its_evidence() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    why = evidence("b", since=1.0, timeout=24.0)

    assert hears(a, dead("c", by="d"), now=2.0) == [MemberFailed(node("c", 1, DEAD), "d", why)]
    assert peace(a, 31.9) == []


@pytest.mark.parametrize("claim", [dead("c", 4, by="b"), dead("x", 9, by="b")])
def test_dead_messages_about_unknown_members_or_old_incarnations_are_ignored(claim: Dead) -> None:
    a = listener(knows=[node("b"), node("c", 5)])

    assert hears(a, claim, now=1.0) == []
    assert news(a, 1.0) == ()


def test_an_older_death_does_not_end_a_suspicion() -> None:
    a = listener(knows=[node("b"), node("c", 5), node("d")])
    hears(a, suspect("c", 5, by="b"), now=1.0)

    assert hears(a, *killed("c", 4, by="d"), now=2.0) == []
    assert state(a, "c") == (SUSPECT, 5)
    assert [at for at, _ in peace(a, 30.0)] == [25.0]


def test_a_second_dead_message_is_ignored() -> None:
    a = listener()
    hears(a, *killed("c", by="b"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, *killed("c", by="d"), suspect("c", by="d"), now=2.0) == []
    assert news(a, 2.0) == ()


@pytest.mark.parametrize("claim", [dead("c", 5, by="d"), suspect("c", 5, by="d"), left("c", 5)])
def test_the_highest_incarnation_is_kept_while_dead(claim: Message) -> None:
    """al8n/memberlist #197: else an alive between the two brings a dead member back."""
    a = listener()
    hears(a, *killed("c", 1, by="b"), now=1.0)

    assert hears(a, claim, now=2.0) == []
    assert state(a, "c") == (DEAD, 5)
    assert hears(a, alive("c", 5), source="d", now=3.0) == []
    assert hears(a, alive("c", 6), source="d", now=3.0) == [MemberJoined(alive("c", 6))]


def test_an_alive_of_the_same_incarnation_does_not_bring_back_the_dead() -> None:
    a = listener()
    hears(a, *killed("c", 2, by="b"), now=1.0)

    assert hears(a, alive("c", 2), source="b", now=2.0) == []
    assert state(a, "c") == (DEAD, 2)


# --- left ------------------------------------------------------------------------------------


def test_dead_in_its_own_name_means_that_a_member_left() -> None:
    a = listener()

    assert hears(a, left("c"), source="c", now=1.0) == [MemberLeft(node("c", 1, LEFT))]
    assert news(a, 1.0) == (left("c"),)
    assert "c" not in [member.name for member in a.members]


def test_a_suspected_member_may_leave() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)

    assert hears(a, left("c"), source="c", now=2.0) == [MemberLeft(node("c", 1, LEFT))]
    assert peace(a, 31.9) == []


def test_a_member_that_left_cannot_become_suspect_or_dead() -> None:
    a = listener()
    hears(a, left("c"), source="c", now=1.0)

    assert hears(a, suspect("c", 2, by="b"), *killed("c", 3, by="b"), now=2.0) == []
    assert state(a, "c") == (LEFT, 3)


def test_a_member_that_left_rejoins_with_a_newer_incarnation() -> None:
    a = listener()
    hears(a, left("c"), source="c", now=1.0)

    assert hears(a, alive("c", 2), source="c", now=2.0) == [MemberJoined(alive("c", 2))]
    assert peace(a, 60.0) == []


# --- reaping ---------------------------------------------------------------------------------


@pytest.mark.parametrize("claims", [killed("c", by="b"), [left("c")]])
def test_the_dead_and_the_left_are_forgotten_after_a_while(claims: Sequence[Message]) -> None:
    a = listener()
    hears(a, *claims, now=1.0)
    gone = a.member("c")
    assert gone is not None

    assert peace(a, 60.0) == [(31.0, MemberForgotten(gone))]
    assert a.member("c") is None


def test_a_forgotten_member_is_no_longer_gossiped() -> None:
    a = listener()
    hears(a, *killed("c", by="b"), now=1.0)
    assert news(a, 1.0) == (dead("c", by="b"),)
    a.handle_timeout(31.0)
    drain(a)

    assert dead("c", by="b") not in news(a, 31.0)


def test_the_time_to_forget_counts_from_the_death_not_from_later_claims() -> None:
    a = listener()
    hears(a, *killed("c", 1, by="b"), now=1.0)
    hears(a, *killed("c", 9, by="b"), now=20.0)

    assert peace(a, 60.0) == [(31.0, MemberForgotten(node("c", 9, DEAD)))]


def test_a_member_that_rejoined_is_not_forgotten_and_gets_a_full_dead_time_again() -> None:
    a = listener()
    hears(a, *killed("c", 1, by="b"), now=1.0)
    hears(a, alive("c", 2), now=20.0)
    hears(a, *killed("c", 2, by="b"), now=25.0)

    assert peace(a, 80.0) == [(55.0, MemberForgotten(node("c", 2, DEAD)))]


def test_a_forgotten_member_may_return_even_with_an_old_incarnation() -> None:
    a = listener()
    hears(a, *killed("c", 7, by="b"), now=1.0)
    peace(a, 31.0)

    assert hears(a, alive("c", 1), now=32.0) == [MemberJoined(alive("c", 1))]
    a.check_invariants()


def test_dead_members_can_be_reaped_immediately() -> None:
    a = listener(gossip_to_the_dead_time=0.0)
    hears(a, *killed("c", by="b"), now=1.0)

    assert [type(output) for _, output in peace(a, 1.01)] == [MemberForgotten]
