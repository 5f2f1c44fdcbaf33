"""A known name appears at another address: either the member moved, or there is a name conflict."""

import random
from typing import Any

import pytest

from memberlist import (
    AccusationRefuted,
    HealthChanged,
    MemberJoined,
    Memberlist,
    MemberRefuted,
    MemberUpdated,
    NameConflict,
    Node,
    NodeRefused,
)
from memberlist.node import LEFT, SUSPECT
from memberlist.testing import Cluster
from memberlist.wire.messages import Ping
from tests.memberlist.vocabulary import (
    ELSEWHERE,
    Sent,
    ack,
    ack_from,
    address,
    alive,
    deliver,
    drain,
    hears,
    killed,
    left,
    machine,
    news,
    node,
    of,
    ping,
    run,
    sent,
    suspect,
    tell_all,
    timeline,
)

# --- a name at another address ---------------------------------------------------------------


def settled(**changes: Any) -> Memberlist:
    """Return `a` with time for questions: no probe comes between, and c's incarnation is 5."""
    known = [node("b"), node("c", 5), node("d")]
    changes.setdefault("probe_interval", 1000.0)
    return machine("a", knows=known, **changes)


def asks(a: Memberlist, record: Node, *, source: Any = ELSEWHERE, now: float) -> int:
    """Deliver a record and return the number of the ping that this makes us send to old c."""
    (question,) = hears(a, record, source=source, now=now)
    number: int = question.messages[0].sequence
    assert question == sent("c", ping(number, "c", by="a"))
    return number


def test_a_name_moves_when_its_old_address_keeps_silent() -> None:
    """Without a global timer (memberlist #307): the old address is asked, twice."""
    a = settled()
    moved = alive("c", 6, at=ELSEWHERE)

    number = asks(a, moved, now=1.0)

    assert timeline(a, 10.0) == [
        (1.5, sent("c", ping(number, "c", by="a"))),
        (2.0, MemberUpdated(moved, node("c", 5))),
    ]
    assert news(a, 10.0) == (moved,)


def test_a_name_does_not_move_when_its_old_address_answers() -> None:
    a = settled()
    number = asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)

    ack_from(a, "c", number, now=1.2)

    double = alive("c", 6, at=ELSEWHERE)
    to_c, to_double, conflict = drain(a)
    assert [to_c, conflict] == [sent("c", double), NameConflict(node("c", 5), double)]
    assert isinstance(to_double, Sent)
    (question,) = to_double.messages
    assert isinstance(question, Ping)
    assert (to_double.to, question.node) == (ELSEWHERE, "c")
    assert a.member("c") == node("c", 5)

    # Another member may be at the other address, and would accept the record.
    deliver(a, ack(question.sequence), source=ELSEWHERE, now=1.3)
    assert drain(a) == [sent(ELSEWHERE, alive("c", 5))]
    assert timeline(a, 10.0) == []


def test_the_address_in_an_outdated_claim_receives_no_member_records() -> None:
    a = settled()
    number = asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)
    ack_from(a, "c", number, now=1.2)

    everything = [*drain(a), *(output for _, output in timeline(a, 30.0))]

    to_elsewhere = [each for each in of(Sent, everything) if each.to == ELSEWHERE]
    assert [type(message) for each in to_elsewhere for message in each.messages] == [Ping, Ping]
    assert news(a, 10.0) == ()


def test_a_claim_that_is_being_checked_is_not_checked_twice() -> None:
    a = settled()
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)

    assert hears(a, alive("c", 6, at=ELSEWHERE), source="b", now=1.1) == []
    assert hears(a, alive("c", 7, at=("10.8.8.8", 1)), source="b", now=1.1) == []


def test_while_a_claim_is_checked_the_claimant_may_become_newer() -> None:
    a = settled()
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)
    newer = alive("c", 8, at=ELSEWHERE, meta=b"x")

    assert hears(a, newer, alive("c", 7, at=ELSEWHERE), source="b", now=1.2) == []

    assert timeline(a, 9.0)[1:] == [(2.0, MemberUpdated(newer, node("c", 5)))]


def test_a_claim_can_be_checked_again_after_a_leave_cut_it_short() -> None:
    a = settled()
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)
    a.leave(1.1, timeout=0.1)
    a.handle_timeout(1.3)
    a.rejoin(2.0)
    drain(a)

    (question, *_) = of(Sent, hears(a, alive("c", 6, at=ELSEWHERE), now=3.0))
    assert question.to == address("c")


def test_a_conflict_is_reported_at_intervals_and_does_not_escalate() -> None:
    """Two live members of one name: nobody refutes, nobody is asked again for 30 seconds."""
    a = settled()
    other = alive("c", 6, at=ELSEWHERE)
    ack_from(a, "c", asks(a, other, now=1.0), now=1.0)
    assert of(NameConflict, drain(a)) == [NameConflict(node("c", 5), other)]

    for number in range(100):
        assert hears(a, alive("c", 7 + number, at=ELSEWHERE), now=1.0 + 0.29 * number) == []
    asks(a, alive("c", 200, at=ELSEWHERE), now=31.1)


def test_a_member_restarted_elsewhere_is_sent_the_incarnation_to_exceed() -> None:
    a = settled()
    c = Memberlist("c", ELSEWHERE, a.config, rng=random.Random(1), now=0.0)
    asks(a, c.node, now=1.0)

    (_, correction) = timeline(a, 2.0)
    assert correction == (2.0, sent(ELSEWHERE, suspect("c", 5, by="a")))

    hears(c, suspect("c", 5, by="a"), source="a", now=2.0)
    assert c.incarnation == 6
    asks(a, c.node, now=2.1)
    assert timeline(a, 4.0)[1:] == [(3.1, MemberUpdated(c.node, node("c", 5)))]


def test_a_stale_record_with_an_old_address_does_not_move_the_member() -> None:
    a = settled()
    number = asks(a, alive("c", 4, at=ELSEWHERE), source="b", now=1.0)

    ack_from(a, "c", number, now=1.1)

    assert a.member("c") == node("c", 5)


def test_while_a_claim_is_checked_the_member_itself_may_speak() -> None:
    """The member's own record is newer, so the claim is rejected even if the ack is lost."""
    a = settled()
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)
    assert hears(a, alive("c", 7), source="c", now=1.1) == []

    # The ping carries no gossip: a member of another cluster may have the address by now.
    assert timeline(a, 5.0)[1:] == [(2.0, sent(ELSEWHERE, suspect("c", 7, by="a")))]
    assert a.member("c") == alive("c", 7)


def test_a_member_that_moved_meanwhile_does_not_move_back() -> None:
    a = settled()
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.0)
    hears(a, left("c", 6), source="c", now=1.1)
    third = alive("c", 8, at=("10.8.8.8", 7946))
    assert hears(a, third, now=1.2) == [MemberJoined(third)]

    assert of(MemberUpdated, run(a, 5.0)) == []
    assert a.member("c") == third


def test_a_suspected_member_may_move_too() -> None:
    a = settled()
    hears(a, suspect("c", 5, by="b"), now=1.0)
    tell_all(a, 1.0)
    moved = alive("c", 6, at=ELSEWHERE)
    asks(a, moved, now=2.0)

    assert [output for _, output in timeline(a, 3.0)[1:]] == [
        MemberRefuted(moved, 2.0),
        MemberUpdated(moved, node("c", 5, SUSPECT)),
    ]


def test_a_member_that_left_can_rejoin_from_any_address_immediately() -> None:
    a = settled()
    hears(a, left("c", 5), source="c", now=1.0)
    back = alive("c", 6, at=ELSEWHERE)

    assert hears(a, back, source=ELSEWHERE, now=1.1) == [MemberJoined(back)]


def test_a_stale_record_does_not_revive_a_member_that_left_at_another_address() -> None:
    a = settled()
    hears(a, left("c", 5), source="c", now=1.0)

    outputs = hears(a, alive("c", 5, at=ELSEWHERE), now=1.1) + run(a, 5.0)

    assert of(MemberJoined, outputs) == []
    assert a.member("c") == node("c", 5, LEFT)


def test_the_dead_come_back_from_elsewhere_when_their_old_address_keeps_silent() -> None:
    a = settled()
    hears(a, *killed("c", 5, by="b"), now=1.0)
    tell_all(a, 1.0)
    back = alive("c", 6, at=ELSEWHERE)
    asks(a, back, now=1.0)

    assert timeline(a, 2.0)[1:] == [(2.0, MemberJoined(back))]


def test_with_a_reclaim_time_the_dead_come_back_from_elsewhere_after_it() -> None:
    a = settled(dead_reclaim_time=10.0)
    hears(a, *killed("c", 5, by="b"), now=1.0)
    tell_all(a, 1.0)
    back = alive("c", 6, at=ELSEWHERE)
    ack_from(a, "c", asks(a, back, now=2.0), now=2.0)
    assert of(NameConflict, drain(a))

    assert hears(a, back, source=ELSEWHERE, now=10.9) == []
    assert hears(a, back, source=ELSEWHERE, now=11.0) == [MemberJoined(back)]


def test_a_claim_about_a_member_that_was_reaped_meanwhile_is_dropped() -> None:
    a = settled(gossip_to_the_dead_time=0.5)
    hears(a, *killed("c", 5, by="b"), now=1.0)
    tell_all(a, 1.0)
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.1)

    assert [type(output).__name__ for output in run(a, 9.0)] == ["MemberForgotten", "Sent"]
    assert a.member("c") is None


def test_a_claim_is_dropped_while_too_many_pings_wait() -> None:
    a = settled(pending_pings_max=1)
    a.ping("b", 1.0)
    drain(a)

    assert hears(a, alive("c", 6, at=ELSEWHERE), now=1.0) == []
    run(a, 1.5)
    asks(a, alive("c", 6, at=ELSEWHERE), now=1.5)


def test_an_address_that_is_not_allowed_is_refused_when_it_would_move() -> None:
    a = settled(allowed_networks=("10.0.0.0/16",))
    moved = alive("c", 6, at=ELSEWHERE)
    asks(a, moved, now=1.0)

    assert timeline(a, 2.0)[1:] == [(2.0, NodeRefused(moved, "address-not-allowed"))]


def test_claims_are_checked_for_any_clock_origin() -> None:
    a = settled(now=-1000.0)

    asks(a, alive("c", 6, at=ELSEWHERE), now=-999.0)


def three(seed: int) -> Cluster:
    """Return a cluster in which a, b and c know each other."""
    cluster = Cluster(seed=seed)
    for name in "abc":
        cluster.add(name)
    cluster.join("b", "a")
    cluster.join("c", "a")
    cluster.run(5.0)
    return cluster


@pytest.mark.slow
def test_two_live_members_of_one_name_start_no_war(seed: int) -> None:
    cluster = three(seed)
    cluster.add("twin", called="c")
    cluster.join("twin", "b")

    cluster.run(120.0)

    assert {at for _, at, event in cluster.trace if type(event) is NameConflict} >= {"c", "twin"}
    assert not [event for _, _, event in cluster.trace if type(event) is AccusationRefuted]
    assert cluster.machine("c").incarnation == cluster.machine("twin").incarnation == 1
    for name in "ab":
        assert cluster.machine(name).member("c") == cluster.machine("c").node


def test_a_member_that_moves_and_forgets_its_incarnation_is_back_in_seconds(seed: int) -> None:
    """Memberlist #307, #311: the usual life of a container."""
    cluster = three(seed)
    cluster.call("c", "update_meta", b"old")
    cluster.run(1.0)
    cluster.crash("c")
    cluster.add("moved", called="c")
    cluster.join("moved", "b")
    moved = cluster.machine("moved")

    assert cluster.run_until(
        lambda: all(cluster.machine(name).member("c") == moved.node for name in "ab"), within=8.0
    )
    assert moved.incarnation > 2


# --- our own name at another address ---------------------------------------------------------


def our_name_elsewhere(a: Memberlist, incarnation: int, *, now: float) -> int:
    """Deliver our own name from elsewhere; return the number of the ping that asks there."""
    other = alive("a", incarnation, at=ELSEWHERE)
    (question,) = hears(a, other, source="b", now=now)
    number: int = question.messages[0].sequence
    assert question == sent(ELSEWHERE, ping(number, "a", by="a"))
    return number


def test_another_process_with_the_local_name_is_a_conflict_and_is_not_refuted() -> None:
    a = settled()
    number = our_name_elsewhere(a, 3, now=1.0)

    deliver(a, ack(number), source=ELSEWHERE, now=1.1)

    assert drain(a) == [NameConflict(alive("a", 1), alive("a", 3, at=ELSEWHERE))]
    assert timeline(a, 10.0) == []
    assert a.incarnation == 1
    assert hears(a, alive("a", 9, at=ELSEWHERE), now=20.0) == []


def test_an_old_local_record_at_another_address_is_superseded() -> None:
    a = settled()
    our_name_elsewhere(a, 3, now=1.0)

    assert timeline(a, 2.0)[1:] == [
        (2.0, HealthChanged(1, 0, "refuted")),
        (2.0, AccusationRefuted("10.0.0.2:7946", "alive", 4)),
        (2.0, sent("b", alive("a", 4))),
    ]


def test_a_superseded_local_record_is_probed_but_not_refuted() -> None:
    a = settled(options={"incarnation": 7})
    our_name_elsewhere(a, 3, now=1.0)

    assert [output for _, output in timeline(a, 10.0)[1:]] == []
    assert a.incarnation == 8


def test_a_conflict_over_the_local_name_is_detected_at_any_incarnation() -> None:
    a = settled(options={"incarnation": 7})
    number = our_name_elsewhere(a, 3, now=1.0)

    deliver(a, ack(number), source=ELSEWHERE, now=1.1)

    assert drain(a) == [NameConflict(alive("a", 8), alive("a", 3, at=ELSEWHERE))]


def test_a_leaving_member_does_not_raise_its_incarnation() -> None:
    a = settled()
    our_name_elsewhere(a, 3, now=1.0)
    a.leave(1.1)
    drain(a)

    assert of(AccusationRefuted, run(a, 3.0)) == []
    assert a.incarnation == 1


# --- records that exceed the datagram size ---------------------------------------------------


def test_a_correction_that_exceeds_the_datagram_size_is_replaced_by_a_suspect_message() -> None:
    a = machine("a", knows=[node("c", 5, meta=bytes(500))], datagram_size=512)
    c = machine("c", knows="a")

    assert hears(a, c.node, source="c", now=1.0) == [sent("c", suspect("c", 5, by="a"))]
    deliver(c, suspect("c", 5, by="a"), source="a", now=1.0)
    assert c.incarnation == 6


def test_a_conflicting_record_that_exceeds_the_datagram_size_is_not_sent() -> None:
    known = node("c", 5, meta=bytes(500))
    other = alive("c", 6, at=ELSEWHERE, meta=bytes(500))
    a = machine("a", knows=[known], datagram_size=512, probe_interval=1000.0)

    ack_from(a, "c", asks(a, other, now=1.0), now=1.0)
    outputs = drain(a)

    assert of(NameConflict, outputs) == [NameConflict(known, other)]
    (check,) = of(Sent, outputs)
    assert hears(a, ack(check.messages[0].sequence), source=ELSEWHERE, now=1.1) == []
