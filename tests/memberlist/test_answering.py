"""Incoming pings, indirect pings for other members, manual pings and pings to old addresses."""

from typing import Any

import pytest

from memberlist import (
    Memberlist,
    MemberUpdated,
    NameConflict,
    PacketRejected,
    PingCompleted,
    PingFailed,
    QueueFull,
    UnknownMember,
)
from memberlist.node import ALIVE
from memberlist.wire.messages import IndirectPing, Ping
from tests.memberlist.vocabulary import (
    Sent,
    ack,
    ack_from,
    address,
    alive,
    drain,
    hears,
    indirect_ping,
    killed,
    nack,
    next_probe,
    node,
    of,
    ping,
    prober,
    run,
    sent,
    suspect,
    timeline,
)

# --- answering -------------------------------------------------------------------------------


def test_a_ping_is_acked_with_its_sequence_number_at_its_reply_address() -> None:
    a = prober()
    elsewhere = Ping(7, "a", ("10.9.9.9", 1234), "b")

    assert hears(a, elsewhere, source="b", now=1.0) == [sent(("10.9.9.9", 1234), ack(7))]


def test_a_ping_that_names_no_source_is_answered_to_the_packets() -> None:
    assert hears(prober(), Ping(7, "a"), source="b", now=1.0) == [sent("b", ack(7))]


def test_a_ping_without_a_target_name_is_answered() -> None:
    assert hears(prober(), ping(7, ""), now=1.0) == [sent("b", ack(7))]


def test_a_ping_for_another_name_is_not_answered() -> None:
    assert hears(prober(), ping(7, "x"), now=1.0) == [
        PacketRejected(address("b"), "wrong-node", "wrong-node: the ping is addressed to x")
    ]


def test_three_pings_in_one_packet_get_three_acks() -> None:
    assert hears(prober(), ping(1), ping(2), ping(3), now=1.0) == [
        sent("b", ack(1)),
        sent("b", ack(2)),
        sent("b", ack(3)),
    ]


def test_an_ack_carries_the_payload_that_was_set() -> None:
    a = prober()
    a.update_ping_payload(b"coordinates", 1.0)

    assert hears(a, ping(7), now=1.0) == [sent("b", ack(7, b"coordinates"))]


def test_broadcasts_are_piggybacked_on_an_ack() -> None:
    """SWIM 4.1: piggybacking."""
    a = prober()
    hears(a, alive("e", 1), now=1.0)

    assert hears(a, ping(7), now=1.0) == [sent("b", ack(7), alive("e", 1))]


# --- helping others --------------------------------------------------------------------------


def relayed(a: Memberlist, request: IndirectPing, *, now: float = 1.0) -> int:
    """Deliver a request for help and return the number of the ping that it causes."""
    (packet,) = hears(a, request, now=now)
    number: int = packet.messages[0].sequence
    assert packet == sent(request.target, ping(number, request.node, by="a"))
    assert number != request.sequence
    return number


def idle(**changes: Any) -> Memberlist:
    """Return `a` with no probe in sight."""
    return prober(**({"probe_interval": 1000.0, "seed": 3} | changes))


def test_a_helper_pings_under_its_own_number_and_hands_the_answer_back() -> None:
    a = idle()
    number = relayed(a, indirect_ping(77, "c"))

    ack_from(a, "c", number, now=1.1, payload=b"is not handed on")

    assert drain(a) == [sent("b", ack(77))]
    assert timeline(a, 9.0) == []
    assert a.stats.indirect_pings == 1


def test_a_helper_without_an_ack_sends_a_nack_in_time() -> None:
    a = idle()
    relayed(a, indirect_ping(77, "c"))

    assert timeline(a, 9.0) == [(1.4, sent("b", nack(77)))]


def test_an_answer_after_the_nack_is_still_handed_back_for_a_while() -> None:
    a = idle()
    number = relayed(a, indirect_ping(77, "c"))
    timeline(a, 1.4)

    assert hears(a, ack(number), source="c", now=1.45) == [sent("b", ack(77))]


def test_a_helper_forgets_after_the_probe_timeout() -> None:
    a = idle()
    number = relayed(a, indirect_ping(77, "c"))
    timeline(a, 1.5)

    assert hears(a, ack(number), source="c", now=1.5) == []


def test_no_nack_is_sent_unless_requested() -> None:
    a = idle()
    number = relayed(a, indirect_ping(77, "c", nack=False))

    assert timeline(a, 9.0) == []
    assert hears(a, ack(number), source="c", now=9.0) == []


def test_a_request_without_a_source_is_answered_to_the_packets() -> None:
    a = idle()
    number = relayed(a, IndirectPing(77, "c", address("c"), True))

    assert hears(a, ack(number), source="c", now=1.1) == [sent("b", ack(77))]


def test_a_request_without_a_port_uses_the_local_port() -> None:
    """Protocol version 1 had none (memberlist's version table)."""
    (packet,) = hears(idle(), IndirectPing(77, "c", ("10.0.0.3", 0), True), now=1.0)

    assert packet.to == ("10.0.0.3", 7946)


def test_help_is_bounded() -> None:
    a = idle(pending_pings_max=2)
    relayed(a, indirect_ping(1, "c"))
    relayed(a, indirect_ping(2, "c"))

    assert hears(a, indirect_ping(3, "c"), now=1.0) == [
        PacketRejected(address("b"), "too-many-pings", "c")
    ]
    run(a, 2.0)
    relayed(a, indirect_ping(4, "c"), now=2.0)


def test_a_request_with_a_name_that_fits_no_packet_is_refused() -> None:
    a = idle(datagram_size=512, meta_size_max=64)

    (rejected,) = hears(a, indirect_ping(1, "c" * 450), now=1.0)

    assert (type(rejected), rejected.reason) == (PacketRejected, "name-too-large")


# --- pings by hand ---------------------------------------------------------------------------


def test_a_manual_ping_reports_its_round_trip_and_payload() -> None:
    a = idle()
    number = a.ping("c", 1.0)
    assert drain(a) == [sent("c", ping(number, "c", by="a"))]

    ack_from(a, "c", number, now=1.25, payload=b"x")

    assert drain(a) == [PingCompleted(number, "c", 0.25, b"x")]
    assert timeline(a, 9.0) == []


def test_a_manual_ping_without_an_answer_fails_and_changes_nothing_else() -> None:
    a = idle()
    number = a.ping("c", 1.0)
    drain(a)

    assert timeline(a, 9.0) == [(1.5, PingFailed(number, "c"))]
    assert a.health == 0
    assert a.member("c") == node("c", 1, ALIVE)
    assert hears(a, ack(number), source="c", now=9.0) == []


def test_a_suspect_can_be_pinged_but_a_departed_or_unknown_member_cannot() -> None:
    a = idle()
    hears(a, suspect("b", by="d"), *killed("c", by="d"), now=1.0)

    a.ping("b", 1.0)
    for name in ("c", "x"):
        with pytest.raises(UnknownMember):
            a.ping(name, 1.0)


def test_manual_pings_are_bounded() -> None:
    a = idle(pending_pings_max=1)
    a.ping("b", 1.0)

    with pytest.raises(QueueFull, match="pings"):
        a.ping("c", 1.0)
    run(a, 1.5)
    a.ping("c", 1.5)


# --- asking an old address -------------------------------------------------------------------


def claimed() -> tuple[Memberlist, int]:
    """Return `a` as it asks c's address about a claim to the name, and the ping's number."""
    a = idle()
    (question,) = hears(a, alive("c", 2, at=("10.9.9.9", 7946)), now=1.0)
    number: int = question.messages[0].sequence
    return a, number


def test_an_old_address_is_asked_twice_before_its_silence_counts() -> None:
    a, number = claimed()

    line = timeline(a, 9.0)

    assert line[0] == (1.5, sent("c", ping(number, "c", by="a")))
    assert [(at, type(output)) for at, output in line[1:]] == [(2.0, MemberUpdated)]


@pytest.mark.parametrize("at", [1.1, 1.6])
def test_an_old_address_may_answer_either_time(at: float) -> None:
    a, number = claimed()
    run(a, at)

    outputs = hears(a, ack(number), source="c", now=at)

    assert [type(output) for output in outputs] == [Sent, Sent, NameConflict]
    assert of(NameConflict, [output for _, output in timeline(a, 9.0)]) == []


def test_with_too_many_pings_waiting_an_old_address_is_not_asked() -> None:
    a = idle(pending_pings_max=1)
    a.ping("b", 1.0)
    drain(a)

    assert hears(a, alive("c", 2, at=("10.9.9.9", 7946)), now=1.0) == []


def test_after_leaving_no_ping_is_waited_for() -> None:
    a = prober()
    next_probe(a)
    a.check_invariants()
    a.leave(1.0, timeout=0.1)
    a.handle_timeout(2.0)

    assert a.next_timeout() is None
    assert a.dump()["pings_waiting"] == 0


def test_a_pending_manual_ping_fails_when_the_member_leaves() -> None:
    a = idle()
    number = a.ping("c", 1.0)
    a.leave(1.0, timeout=0.1)
    a.handle_timeout(1.1)

    assert of(PingFailed, drain(a)) == [PingFailed(number, "c")]
