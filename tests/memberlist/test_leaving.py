"""Leaving, rejoining, and updating a member's own record."""

import math
from typing import Any

import pytest

from memberlist import (
    MemberlistLeft,
    NotRunning,
    OpenStream,
    PayloadTooLarge,
)
from memberlist.node import ALIVE, INCARNATION_MAX, LEFT
from tests.memberlist.stream_vocabulary import push_pull, tells
from tests.memberlist.vocabulary import (
    IDLE,
    Sent,
    ack,
    address,
    alive,
    dead,
    deliver,
    drain,
    finished,
    hears,
    killed,
    left,
    machine,
    news,
    node,
    of,
    peace,
    ping,
    run,
    sent,
    suspect,
)

# --- leaving and coming back -----------------------------------------------------------------


def test_a_lone_member_leaves_immediately() -> None:
    a = machine("a")

    a.leave(1.0)

    assert drain(a) == [MemberlistLeft(told=True)]
    assert (a.is_leaving, a.is_over, a.next_timeout()) == (True, True, None)
    assert a.members == ()
    assert a.node.state is LEFT


def test_a_leave_is_gossiped_in_the_local_members_name_and_then_completes() -> None:
    a = machine("a", knows="b", retransmit_mult=2, **IDLE)

    a.leave(1.0)

    assert (a.is_leaving, a.is_over) == (True, False)
    assert news(a, 1.0) == (left("a"),)
    assert news(a, 1.0) == (left("a"),)
    a.handle_timeout(1.0)
    assert drain(a) == [MemberlistLeft(told=True)]
    assert a.is_over


def test_a_leave_that_cannot_be_gossiped_ends_at_its_timeout() -> None:
    a = machine("a", knows="b", **IDLE)

    a.leave(1.0, timeout=3.0)

    assert a.next_timeout() == 4.0
    assert run(a, 4.0) == [MemberlistLeft(told=False)]


def test_a_leave_that_is_fully_gossiped_at_its_timeout_counts_as_announced() -> None:
    a = machine("a", knows="bcd", gossip_interval=0.2, retransmit_mult=1, **IDLE)
    a.leave(1.0, timeout=0.5)

    a.handle_timeout(100.0)  # Late: the leave message and the timeout are both due.

    assert of(MemberlistLeft, drain(a)) == [MemberlistLeft(told=True)]


def test_a_second_leave_changes_nothing() -> None:
    a = machine("a", knows="b", **IDLE)
    a.leave(1.0, timeout=3.0)
    before = a.dump()

    a.leave(1.0, timeout=0.1)

    assert a.dump() == before
    run(a, 4.0)
    a.leave(5.0)
    assert drain(a) == []


@pytest.mark.parametrize("timeout", [0.0, -1.0, math.inf, math.nan])
def test_the_timeout_of_a_leave_is_positive_and_finite(timeout: float) -> None:
    a = machine("a", knows="b")

    with pytest.raises(ValueError, match="timeout must be positive and finite"):
        a.leave(1.0, timeout=timeout)
    assert not a.is_leaving


def test_a_leaving_member_still_responds_and_does_not_refute() -> None:
    a = machine("a", knows="b", **IDLE)
    a.leave(1.0)
    news(a, 1.0)

    outputs = hears(a, ping(1), suspect("a", by="b"), dead("a", by="b"), alive("a", 7), now=1.5)

    assert [output.messages[0] for output in of(Sent, outputs)] == [ack(1)]
    assert (a.incarnation, a.health, a.node.state) == (1, 0, LEFT)


def test_a_leaving_member_cannot_join_or_update_but_can_send_messages() -> None:
    a = machine("a", knows="b", **IDLE)
    a.leave(1.0)

    with pytest.raises(NotRunning):
        a.join([address("b")], 1.0)
    with pytest.raises(NotRunning):
        a.update_meta(b"x", 1.0)
    assert a.broadcast(b"last words", 1.0) == 1
    assert a.message("b", b"bye", 1.0) == 0
    assert a.ping("b", 1.0)


def test_after_the_end_inputs_are_ignored_and_commands_refused() -> None:
    a = finished()
    before = a.dump()

    deliver(a, ping(1), alive("d"), now=3.0)
    assert a.stream_accepted(address("b"), 3.0) == -1
    tells(a, -1, push_pull(node("d")), now=3.0)
    a.stream_opened(2, 3.0)
    a.stream_closed(2, 3.0)
    a.handle_timeout(4000.0)
    a.leave(5.0)
    a.update_ping_payload(b"x", 5.0)
    commands: list[tuple[str, tuple[Any, ...]]] = [
        ("join", ([address("b")],)),
        ("update_meta", (b"x",)),
        ("broadcast", (b"x",)),
        ("message", ("b", b"x")),
        ("ping", ("b",)),
    ]
    for method, args in commands:
        with pytest.raises(NotRunning):
            getattr(a, method)(*args, 6.0)

    assert drain(a) == []
    assert a.dump() | {"now": 0} == before | {"now": 0}
    a.check_invariants()


def test_outputs_from_before_the_end_can_still_be_polled() -> None:
    a = machine("a")
    deliver(a, ping(1), now=0.5)
    a.leave(1.0)

    assert drain(a) == [sent("b", ack(1)), MemberlistLeft(told=True)]


def test_a_rejoin_uses_a_higher_incarnation_and_starts_a_push_pull() -> None:
    a = finished()

    a.rejoin(10.0)

    assert drain(a) == []
    assert (a.is_leaving, a.is_over, a.incarnation) == (False, False, 2)
    assert [member.name for member in a.members] == ["b", "c", "a"]
    assert news(a, 10.0) == (alive("a", 2),)
    a.check_invariants()
    (opening,) = of(OpenStream, [output for _, output in peace(a, 2e6)])
    assert opening.to in (address("b"), address("c"))


def test_a_rejoin_forgets_departed_members_and_clears_suspicions() -> None:
    a = machine("a", knows="bcde", **IDLE)
    hears(a, *killed("b", by="c"), now=0.0)
    hears(a, left("d"), now=0.0)
    hears(a, suspect("e", by="c"), now=0.0)
    a.leave(1.0, timeout=1.0)
    run(a, 2.0)

    a.rejoin(10.0)

    assert [(member.name, member.state) for member in a.nodes] == [
        ("c", ALIVE),
        ("e", ALIVE),
        ("a", ALIVE),
    ]
    a.check_invariants()


def test_a_rejoin_while_leaving_calls_the_leave_off() -> None:
    a = machine("a", knows="b", **IDLE)
    a.leave(1.0, timeout=3.0)
    news(a, 1.0)

    a.rejoin(2.0)
    outputs = run(a, 100.0)

    assert of(MemberlistLeft, outputs) == []
    assert (a.is_over, a.is_leaving, a.incarnation) == (False, False, 2)


def test_a_member_may_leave_and_come_back_again_and_again() -> None:
    a = machine("a", knows="b", **IDLE)

    for life in range(1, 4):
        assert a.incarnation == life
        a.leave(10.0 * life, timeout=1.0)
        assert run(a, 10.0 * life + 1.0)[-1] == MemberlistLeft(told=False)
        a.rejoin(10.0 * life + 5.0)
        drain(a)
        a.check_invariants()


def test_a_second_leave_is_gossiped_like_the_first() -> None:
    a = machine("a", knows="b", retransmit_mult=1, **IDLE)
    a.leave(1.0)
    news(a, 1.0)
    a.handle_timeout(1.0)
    assert drain(a) == [MemberlistLeft(told=True)]
    a.rejoin(2.0)
    news(a, 2.0)

    a.leave(3.0)
    a.handle_timeout(3.0)

    assert of(MemberlistLeft, drain(a)) == []
    assert news(a, 3.0) == (left("a", 2),)


def test_only_a_member_that_left_can_rejoin() -> None:
    a = machine("a", knows="b")

    with pytest.raises(ValueError, match="has not left"):
        a.rejoin(1.0)
    assert drain(a) == []


def test_a_rejoin_at_the_top_of_incarnations_stays_there() -> None:
    a = machine("a", options={"incarnation": INCARNATION_MAX - 1})
    a.leave(1.0)

    a.rejoin(2.0)

    assert a.incarnation == INCARNATION_MAX


# --- our own record --------------------------------------------------------------------------


def test_new_metadata_are_announced_under_a_new_incarnation() -> None:
    a = machine("a", knows="b")

    a.update_meta(b"new", 1.0)

    assert a.node == node("a", 2, meta=b"new")
    assert drain(a) == []
    assert news(a, 1.0) == (alive("a", 2, meta=b"new"),)


@pytest.mark.parametrize(
    ("meta", "error"), [(bytes(513), PayloadTooLarge), ("x", TypeError), (None, TypeError)]
)
def test_metadata_out_of_range_change_nothing(meta: Any, error: type[Exception]) -> None:
    a = machine("a", knows="b")
    before = a.dump()

    with pytest.raises(error):
        a.update_meta(meta, 1.0)

    assert a.dump() == before


def test_the_ping_payload_rides_on_every_ack() -> None:
    a = machine("a", knows="b")
    a.update_ping_payload(b"coordinates", 1.0)

    assert hears(a, ping(1), now=1.0) == [sent("b", ack(1, b"coordinates"))]

    a.update_ping_payload(b"", 1.0)

    assert hears(a, ping(2), now=1.0) == [sent("b", ack(2))]


def test_a_ping_payload_must_fit_the_packet_of_an_ack() -> None:
    a = machine("a", knows="b")

    with pytest.raises(PayloadTooLarge) as refusal:
        a.update_ping_payload(bytes(1360), 1.0)
    with pytest.raises(TypeError):
        a.update_ping_payload("x", 1.0)  # type: ignore[arg-type] # that is the point
    assert hears(a, ping(1), now=1.0) == [sent("b", ack(1))]

    a.update_ping_payload(bytes(refusal.value.limit), 1.0)

    (packet,) = [hears(a, ping(2**32 - 1), now=1.0)]
    assert len(packet) == 1
