"""The application's commands: broadcasts, messages and pings."""

from typing import Any

import pytest

from memberlist import (
    MemberUpdated,
    OpenStream,
    PacketRejected,
    PayloadTooLarge,
    PingCompleted,
    PingFailed,
    QueueFull,
    UnknownMember,
)
from memberlist.wire.messages import Ping
from tests.memberlist.stream_vocabulary import push_pull, tells
from tests.memberlist.vocabulary import (
    IDLE,
    Sent,
    User,
    ack_from,
    address,
    alive,
    drain,
    hears,
    indirect_ping,
    killed,
    machine,
    next_probe,
    node,
    of,
    run,
    sent,
    suspect,
)


@pytest.mark.parametrize(
    ("payload", "options", "error"),
    [
        (b"x", {"priority": 10}, ValueError),
        (b"x", {"priority": -1}, ValueError),
        (b"x", {"priority": 1.5}, ValueError),
        (b"x", {"priority": "high"}, ValueError),
        (b"x", {"key": 5}, TypeError),
        (b"x", {"key": []}, TypeError),
        ("x", {}, TypeError),
        (bytes(1400), {}, PayloadTooLarge),
        (bytes(1400), {"priority": 3}, PayloadTooLarge),
    ],
)
def test_a_broadcast_out_of_range_changes_nothing(
    payload: Any, options: Any, error: type[Exception]
) -> None:
    a = machine("a", knows="b")
    before = a.dump()

    with pytest.raises(error):
        a.broadcast(payload, 1.0, **options)

    assert a.dump() == before
    assert a.broadcast(b"first", 1.0) == 1


def test_a_full_queue_of_broadcasts_does_not_even_move_time() -> None:
    a = machine("a", knows="b", user_broadcasts_max=1)
    a.broadcast(b"one", 1.0)
    before = a.dump()

    with pytest.raises(QueueFull):
        a.broadcast(b"two", 2.0)

    assert a.dump() == before


def test_a_message_is_sent_immediately_to_a_member_or_an_address() -> None:
    a = machine("a", knows="b")
    a.broadcast(b"news stay where they are", 1.0)

    assert a.message("b", b"hello", 1.0) == 0
    assert a.message(("192.0.2.9", 1234), b"stranger", 1.0) == 0
    assert a.message("a", b"myself", 1.0) == 0

    assert drain(a) == [
        sent("b", User(b"hello")),
        sent(("192.0.2.9", 1234), User(b"stranger")),
        sent("a", User(b"myself")),
    ]


def test_a_suspected_member_can_be_reached_and_a_dead_one_cannot() -> None:
    a = machine("a", knows="bc")
    hears(a, suspect("b", by="c"), now=0.0)
    hears(a, *killed("c", by="b"), now=0.0)

    assert a.message("b", b"x", 1.0) == 0
    for name in ("c", "nobody"):
        with pytest.raises(UnknownMember, match=name):
            a.message(name, b"x", 1.0)
        with pytest.raises(UnknownMember, match=name):
            a.message(name, b"x", 1.0, reliable=True)
        with pytest.raises(UnknownMember, match=name):
            a.ping(name, 1.0)


@pytest.mark.parametrize(
    ("to", "payload", "reliable", "error"),
    [
        ("b", bytes(1395), False, PayloadTooLarge),
        ("b", bytes(33), True, PayloadTooLarge),
        ("b", "x", False, TypeError),
        (("192.0.2.9", 1234), b"x", True, ValueError),
        (("", 1234), b"x", False, ValueError),
        (None, b"x", False, ValueError),
    ],
)
def test_a_message_out_of_range_changes_nothing(
    to: Any, payload: Any, reliable: bool, error: type[Exception]
) -> None:
    a = machine("a", knows="b", user_message_size_max=32)
    before = a.dump()

    with pytest.raises(error):
        a.message(to, payload, 1.0, reliable=reliable)

    assert a.dump() == before
    assert drain(a) == []


def test_a_ping_by_hand_reports_the_round_trip_and_the_payload() -> None:
    a = machine("a", knows="b", **IDLE)
    number = a.ping("b", 1.0)
    assert drain(a) == [sent("b", Ping(number, "b", address("a"), "a"))]

    ack_from(a, "b", number, now=1.25, payload=b"coordinates")
    ack_from(a, "b", number, now=1.3)

    assert drain(a) == [PingCompleted(number, "b", 0.25, b"coordinates")]


def test_an_unanswered_manual_ping_fails_without_causing_a_suspicion() -> None:
    a = machine("a", knows="b", **IDLE)
    number = a.ping("b", 1.0)
    drain(a)

    assert run(a, 1.4) == []
    assert run(a, 1.5) == [PingFailed(number, "b")]
    assert (a.health, a.member("b")) == (0, node("b"))


def test_pings_that_wait_are_bounded() -> None:
    a = machine("a", knows="b", pending_pings_max=2, **IDLE)
    a.ping("b", 1.0)
    a.ping("a", 1.0)
    drain(a)

    with pytest.raises(QueueFull, match="pings"):
        a.ping("b", 1.0)
    assert hears(a, indirect_ping(7, "c"), now=1.0) == [
        PacketRejected(address("b"), "too-many-pings", "c")
    ]

    run(a, 1.5)
    assert a.ping("b", 1.5)


def test_an_unanswered_ping_is_tried_on_a_stream_too() -> None:
    a = machine("a", knows="b", stream_pings=True)
    probed = next_probe(a)

    a.handle_timeout(probed.at + 0.5)

    assert [opening.to for opening in of(OpenStream, drain(a))] == [address("b")]


def test_a_new_address_is_accepted_when_the_old_address_is_silent() -> None:
    a = machine("a", knows="b", **IDLE)
    moved = alive("b", 2, at=address("m"))

    (asked,) = hears(a, moved, source="m", now=1.0)
    assert (asked.to, asked.messages[0].node) == (address("b"), "b")

    assert MemberUpdated(moved, node("b")) in run(a, 3.0)


def test_a_seeds_claim_against_the_local_member_is_refuted_immediately() -> None:
    told = []
    for seed in (address("b"), ("db.example", 7946)):
        a = machine("a")
        a.join([seed], 0.0)
        tells(a, 2, push_pull(node("b"), node("a", 9, meta=b"old")), now=0.2)
        told += of(Sent, drain(a))

    assert told == [sent("b", alive("a", 10))]
