"""Streams for joins, push/pulls, reliable messages and pings: limits, deadlines and closing."""

import random
from typing import Any

import pytest

from memberlist import (
    CloseStream,
    JoinFinished,
    Keyring,
    MemberJoined,
    MemberLeft,
    Memberlist,
    MemberlistLeft,
    MemberSuspected,
    MergeRefused,
    MessageFailed,
    OpenStream,
    PacketRejected,
    SeedOutcome,
    StreamRejected,
    UserStateReceived,
)
from memberlist.exchange import push_pull_scale
from memberlist.joins import JOIN_CONCURRENCY
from memberlist.node import DEAD, LEFT, SUSPECT
from memberlist.wire.messages import Ack, ErrorReply, PushPull, UserMessage
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.stream_vocabulary import (
    KEY,
    TEN,
    Said,
    accepts,
    push_pull,
    speech,
    stream_bytes,
    tells,
)
from tests.memberlist.vocabulary import (
    address,
    alive,
    drain,
    evidence,
    joining,
    machine,
    node,
    of,
    peace,
    run,
    sent,
)

# --- joining ---------------------------------------------------------------------------------


def test_a_join_opens_a_stream_to_its_seed_and_speaks_only_when_it_is_open() -> None:
    a = machine("a")

    number = a.join([address("b")], 1.0)

    assert number == 1
    assert drain(a) == [OpenStream(2, address("b"), TEN)]

    a.stream_opened(2, 1.1)

    assert speech(a) == [Said(2, push_pull(a.node, join=True))]


def test_a_join_sends_the_state_as_of_when_its_stream_opens() -> None:
    a, (stream,) = joining("b")
    a.update_meta(b"newer", 0.5)
    drain(a)

    a.stream_opened(stream, 1.0)

    assert speech(a) == [Said(2, push_pull(node("a", 2, meta=b"newer"), join=True))]


def test_a_join_learns_the_seeds_members_and_reports_the_outcome() -> None:
    a, (stream,) = joining("b")
    a.stream_opened(stream, 0.1)
    drain(a)

    tells(a, stream, push_pull(node("b"), node("c", 4), node("a")), now=0.2)

    assert speech(a) == [
        CloseStream(2),
        MemberJoined(node("b")),
        MemberJoined(node("c", 4)),
        JoinFinished(1, 1, (SeedOutcome(address("b"), joined=True),)),
    ]
    assert [member.name for member in a.members] == ["a", "b", "c"]
    assert a.stats.push_pulls == 1


def test_each_seed_of_a_join_has_its_outcome_in_the_order_given() -> None:
    a, (first, second, third, fourth) = joining("b", "c", "d", "e")
    for stream in (first, third, fourth):
        a.stream_opened(stream, 0.1)
    drain(a)

    a.stream_closed(second, 0.2)
    tells(a, third, ErrorReply("go away"), now=0.3)
    tells(a, fourth, push_pull(node("e"), node("a")), now=0.4)
    outputs = speech(a) + run(a, 10.0)

    assert of(JoinFinished, outputs) == [
        JoinFinished(
            1,
            1,
            (
                SeedOutcome(address("b"), joined=False, reason="timeout"),
                SeedOutcome(address("c"), joined=False, reason="unreachable"),
                SeedOutcome(address("d"), joined=False, reason="go away"),
                SeedOutcome(address("e"), joined=True),
            ),
        )
    ]
    assert of(StreamRejected, outputs) == [
        StreamRejected(4, address("c"), "unreachable", ""),
        StreamRejected(6, address("d"), "refused", "go away"),
        StreamRejected(2, address("b"), "timeout", ""),
    ]


def test_a_stream_that_ends_before_the_answer_fails_its_seed() -> None:
    a, (stream,) = joining("b")
    a.stream_opened(stream, 0.1)
    drain(a)

    a.stream_received(stream, stream_bytes(push_pull(node("b")))[:-1], 0.2)
    a.stream_closed(stream, 0.3)

    assert speech(a) == [
        CloseStream(2),
        StreamRejected(2, address("b"), "closed", ""),
        JoinFinished(1, 0, (SeedOutcome(address("b"), joined=False, reason="closed"),)),
    ]
    assert a.members == (a.node,)


@pytest.mark.parametrize(
    ("answer", "reason", "detail"),
    [
        (bytes([200]), "unknown-type", "unknown-type: message type 200 is not valid on a stream"),
        (stream_bytes(Ack(1)), "unexpected-message", "Ack"),
        (stream_bytes(UserMessage(b"x")), "unexpected-message", "UserMessage"),
    ],
)
def test_a_response_that_is_not_a_state_fails_the_seed(
    answer: bytes, reason: str, detail: str
) -> None:
    a, (stream,) = joining("b")
    a.stream_opened(stream, 0.1)
    drain(a)

    a.stream_received(stream, answer, 0.2)

    assert speech(a) == [
        CloseStream(2),
        StreamRejected(2, address("b"), reason, detail),
        JoinFinished(1, 0, (SeedOutcome(address("b"), joined=False, reason=detail),)),
    ]
    assert a.stats.rejected == {reason: 1}


def test_seeds_may_be_ipv6_or_host_names_that_the_driver_resolves() -> None:
    a = machine("a")
    seeds = [("2001:db8::7", 7946), ("db.example", 8000)]

    a.join(seeds, 0.0)

    assert drain(a) == [OpenStream(2, seeds[0], TEN), OpenStream(4, seeds[1], TEN)]


def test_a_join_limits_concurrent_seeds_and_continues_as_each_finishes() -> None:
    names = "bcdefghijkl"
    a, streams = joining(*names)

    assert len(streams) == JOIN_CONCURRENCY

    a.stream_closed(streams[0], 0.1)

    assert speech(a) == [
        CloseStream(2),
        StreamRejected(2, address("b"), "unreachable", ""),
        OpenStream(18, address("j"), TEN),
    ]

    for stream in [*streams[1:], 18, 20, 22]:
        a.stream_closed(stream, 0.2)
    (finished,) = of(JoinFinished, drain(a))

    assert (finished.contacted, len(finished.seeds)) == (0, len(names))


def test_joins_are_distinguished_by_their_numbers() -> None:
    a, (first,) = joining("b")

    assert a.join([address("c")], 0.0) == 2
    drain(a)
    a.stream_closed(4, 0.1)
    a.stream_closed(first, 0.2)

    assert [event.join for event in of(JoinFinished, drain(a))] == [2, 1]


def test_a_join_vetoed_here_is_a_refused_seed_and_changes_nothing() -> None:
    a, (stream,) = joining("b", options={"accept_merge": lambda nodes: len(nodes) < 2})
    a.stream_opened(stream, 0.1)
    drain(a)

    tells(a, stream, push_pull(node("b"), node("a"), join=True), now=0.2)

    assert speech(a) == [
        CloseStream(2),
        MergeRefused(address("b"), "not-accepted"),
        JoinFinished(1, 0, (SeedOutcome(address("b"), joined=False, reason="not-accepted"),)),
    ]
    assert a.members == (a.node,)
    assert a.stats.rejected == {"merge-refused": 1}


def test_a_restarted_member_corrects_its_seed_immediately() -> None:
    # The seed still holds a newer incarnation of us, with other metadata.
    a, (stream,) = joining("b")
    a.stream_opened(stream, 0.1)
    drain(a)

    tells(a, stream, push_pull(node("b"), node("a", 9, meta=b"old")), now=0.2)
    outputs = drain(a)

    assert a.incarnation == 10
    assert of(type(sent("b")), outputs) == [sent("b", alive("a", 10))]


def test_a_seed_known_by_host_name_only_is_corrected_by_gossip() -> None:
    a = machine("a")
    a.join([("db.example", 8000)], 0.0)
    a.stream_opened(2, 0.1)
    drain(a)

    tells(a, 2, push_pull(node("b"), node("a", 9)), now=0.2)
    outputs = drain(a)

    assert a.incarnation == 10
    assert of(type(sent("b")), outputs) == []


# --- serving push/pulls ----------------------------------------------------------------------


def test_a_push_pull_is_answered_with_the_state_from_before_the_merge() -> None:
    a = machine("a", knows="c", options={"user_state": lambda join: b"join" if join else b"sync"})
    stream = accepts(a, "b", now=1.0)

    tells(a, stream, push_pull(node("b"), node("d"), join=True, state=b"theirs"), now=1.1)

    assert stream == 1
    assert speech(a) == [
        Said(1, push_pull(node("c"), node("a"), join=True, state=b"join")),
        CloseStream(1),
        MemberJoined(node("b")),
        MemberJoined(node("d")),
        UserStateReceived(address("b"), b"theirs", join=True),
    ]


def test_a_push_pull_that_is_not_a_join_skips_the_merge_check() -> None:
    options = {"user_state": lambda join: b"join" if join else b"", "accept_merge": lambda _: False}
    a = machine("a", options=options)
    stream = accepts(a, now=1.0)

    tells(a, stream, push_pull(node("b")), now=1.1)

    assert speech(a) == [Said(1, push_pull(a.node)), CloseStream(1), MemberJoined(node("b"))]


def test_a_push_pull_accepts_left_members_but_only_suspects_dead_ones() -> None:
    a = machine("a", knows="bcde")
    stream = accepts(a, "b", now=1.0)

    state = push_pull(node("b"), node("c", 1, LEFT), node("d", 1, DEAD), node("e", 1, SUSPECT))
    tells(a, stream, state, now=1.0)

    assert speech(a)[2:] == [
        MemberLeft(node("c", 1, LEFT)),
        MemberSuspected(node("d", 1, SUSPECT), evidence("a", since=1.0, timeout=24.0)),
        MemberSuspected(node("e", 1, SUSPECT), evidence("a", since=1.0, timeout=24.0)),
    ]


def test_members_that_no_common_protocol_unites_are_refused_as_a_whole() -> None:
    a = machine("a", knows="c")
    stream = accepts(a, now=1.0)

    tells(a, stream, push_pull(node("b", versions=bytes([3, 5, 3, 0, 0, 0]))), now=1.0)
    outputs = speech(a)

    assert outputs[1:] == [
        CloseStream(1),
        MergeRefused(
            address("b"),
            "a member's protocol version 2 is outside the range of all alive members (3 to 5)",
        ),
    ]
    assert a.member("b") is None
    assert a.stats.push_pulls == 0


def test_entries_that_describe_no_member_are_left_out_counted_and_reported() -> None:
    a = machine("a")
    stream = accepts(a, now=1.0)
    nameless = encode_push_pull(False, [node("b"), node("c")], b"").replace(b"\xa1c", b"\xa0")

    a.stream_received(stream, nameless, 1.0)

    assert speech(a) == [
        PacketRejected(
            address("b"), "bad-name", "invalid member records skipped in a push/pull message: 1"
        ),
        Said(1, push_pull(a.node)),
        CloseStream(1),
        MemberJoined(node("b")),
    ]
    assert a.stats.rejected == {"bad-name": 1}


def test_a_user_state_above_its_limit_is_omitted_and_reported() -> None:
    a = machine("a", user_state_size_max=8, options={"user_state": lambda _: b"123456789"})
    stream = accepts(a, now=1.0)

    tells(a, stream, push_pull(node("b")), now=1.0)

    rejected, response, *_ = speech(a)
    assert response == Said(1, push_pull(a.node))
    assert (rejected.source, rejected.reason) == (address("b"), "user-state-too-large")
    assert "9 bytes, and was not sent; user_state_size_max is 8" in rejected.detail
    assert a.stats.rejected == {"user-state-too-large": 1}


def test_a_user_state_at_its_limit_goes_out_and_comes_in() -> None:
    a = machine("a", user_state_size_max=8, options={"user_state": lambda _: b"12345678"})
    stream = accepts(a, now=1.0)

    tells(a, stream, push_pull(node("b"), state=b"abcdefgh"), now=1.0)
    outputs = speech(a)

    assert outputs[0] == Said(1, push_pull(a.node, state=b"12345678"))
    assert outputs[-1] == UserStateReceived(address("b"), b"abcdefgh", join=False)


# --- the periodic push/pull ------------------------------------------------------------------


def openings(machine: Memberlist, until: float, *, silent: str = "") -> list[tuple[float, Any]]:
    """Return when streams were opened, and where to, while everybody answers pings."""
    line = peace(machine, until, silent=silent)
    return [(at, output.to) for at, output in line if isinstance(output, OpenStream)]


def test_a_push_pull_goes_to_a_random_member_once_a_period() -> None:
    a = machine("a", knows="bc", push_pull_interval=30.0)

    opened = openings(a, 600.0)

    first = opened[0][0]
    assert 0.0 < first <= 31.0
    assert [at for at, _ in opened] == [pytest.approx(first + 30.0 * n, abs=1.0) for n in range(20)]
    assert {to for _, to in opened} == {address("b"), address("c")}


def test_a_push_pull_goes_to_a_member_that_just_acked_a_probe() -> None:
    """Another cluster's member may have the address of one that is considered alive."""
    a = machine("a", knows="bc", push_pull_interval=0.5, suspicion_mult=1000)

    assert {to for _, to in openings(a, 60.0, silent="c")} == {address("b")}


def test_a_periodic_push_pull_is_not_a_join() -> None:
    a = machine("a", knows="b", push_pull_interval=30.0, stream_timeout=100.0)
    assert len(openings(a, 31.0)) == 1
    a.stream_opened(2, 31.0)

    assert speech(a) == [Said(2, push_pull(node("b"), node("a")))]

    tells(a, 2, push_pull(node("b"), node("a"), node("c")), now=31.1)

    assert speech(a) == [CloseStream(2), MemberJoined(node("c"))]


def test_a_healing_contact_is_a_join_without_a_result_event() -> None:
    a = machine("a", heal_interval=60.0)
    a.join([address("b")], 0.0)
    a.stream_closed(2, 0.1)
    drain(a)

    (opening,) = of(OpenStream, run(a, 60.0))
    a.stream_opened(opening.stream, 60.0)

    assert speech(a) == [Said(4, push_pull(a.node, join=True))]

    tells(a, 4, push_pull(node("b"), node("a")), now=60.1)

    assert speech(a) == [CloseStream(4), MemberJoined(node("b"))]


@pytest.mark.parametrize("start", range(10))
def test_a_join_is_followed_by_another_push_pull_after_a_few_gossip_rounds(start: int) -> None:
    """A concurrent joiner is learned by gossip only, which occasionally misses one."""
    a = machine("a", seed=start, push_pull_interval=1e6, gossip_interval=0.2)
    a.join([address("b")], 0.0)
    drain(a)
    a.stream_opened(2, 0.1)
    tells(a, 2, push_pull(node("b"), node("c"), node("a")), now=0.2)

    ((at, _),) = openings(a, 1000.0)

    assert 1.2 <= at <= 3.2


def test_a_join_does_not_put_off_a_push_pull_that_is_due_earlier() -> None:
    changes: dict[str, Any] = {"push_pull_interval": 0.5, "gossip_interval": 0.2}
    a, unmoved = machine("a", knows="c", **changes), machine("a", knows="c", **changes)
    a.join([address("b")], 0.0)
    drain(a)
    a.stream_opened(2, 0.0)
    tells(a, 2, push_pull(node("b"), node("a")), now=0.0)

    first, expected = (openings(each, 10.0)[0][0] for each in (a, unmoved))

    assert first == expected


def test_failed_joins_and_joins_with_push_pulls_disabled_start_no_further_exchange() -> None:
    a = machine("a", knows="c", push_pull_interval=1e6)
    a.join([address("b")], 0.0)
    a.stream_closed(2, 0.1)
    quiet = machine("a", knows="c")
    quiet.join([address("b")], 0.0)
    quiet.stream_opened(2, 0.1)
    tells(quiet, 2, push_pull(node("b"), node("a")), now=0.2)
    drain(a)
    drain(quiet)

    assert openings(a, 1000.0) == []
    assert openings(quiet, 1000.0) == []


def test_all_streams_together_hold_no_more_than_the_limit() -> None:
    """An attacker could open every stream and never finish the message."""
    begun = b"\x0a" + (2000).to_bytes(4, "big") + bytes(895)
    limits: dict[str, Any] = {"streams_buffered_max": 2048, "frame_size_max": 2048}
    keyed = machine("a", fresh=True, options={"keyring": Keyring([KEY])}, **limits)
    first, second, third = (accepts(keyed, now=0.0) for _ in range(3))
    for stream in (first, second, third):
        keyed.stream_received(stream, begun, 0.1)

    rejections = of(StreamRejected, drain(keyed))

    assert [(each.stream, each.reason) for each in rejections] == [(third, "too-large")]
    keyed.check_invariants()

    keyed.stream_closed(first, 0.2)
    fourth = accepts(keyed, now=0.2)
    keyed.stream_received(fourth, begun, 0.3)

    assert of(StreamRejected, drain(keyed))[0].stream == first
    assert keyed.stats.rejected["too-large"] == 1
    keyed.check_invariants()


def test_push_pulls_can_be_disabled_and_need_a_peer() -> None:
    assert openings(machine("a", knows="b", push_pull_interval=0.0), 200.0) == []
    assert openings(machine("a", push_pull_interval=30.0), 200.0) == []


def test_push_pulls_become_rarer_as_the_cluster_grows() -> None:
    assert [push_pull_scale(30.0, n) for n in (1, 32, 33, 64, 65, 128, 129)] == [
        30.0,
        30.0,
        60.0,
        60.0,
        90.0,
        90.0,
        120.0,
    ]


# --- the end ---------------------------------------------------------------------------------


def test_stopping_closes_every_stream_and_reports_pending_operations() -> None:
    a = machine("a")
    a.join([address(name) for name in "bcdefghijkl"], 0.0)
    number = a.message("a", b"x", 0.0, reliable=True)
    accepts(a, "z", now=0.0)
    drain(a)

    a.leave(0.1)
    outputs = speech(a)

    assert of(OpenStream, outputs) == []
    assert [closing.stream for closing in of(CloseStream, outputs)] == [
        *range(2, 18, 2),
        number,
        1,
    ]
    assert of(MessageFailed, outputs) == [MessageFailed(number, "a", "left")]
    assert of(JoinFinished, outputs) == [
        JoinFinished(
            1,
            0,
            tuple(
                SeedOutcome(address(name), joined=False, reason="left") for name in "bcdefghijkl"
            ),
        )
    ]
    assert outputs[-1] == MemberlistLeft(told=True)
    assert a.dump()["streams_open"] == 0


def test_nonces_come_from_entropy_and_never_repeat_by_the_rng() -> None:
    drawn = random.Random(3)
    asked: list[int] = []

    def entropy(size: int) -> bytes:
        asked.append(size)
        return drawn.randbytes(size)

    options = {"keyring": Keyring([KEY]), "entropy": entropy}
    a, (stream,) = joining("b", options=options)
    asked.clear()

    a.stream_opened(stream, 0.1)

    assert asked == [12]


def test_a_merge_names_the_source_of_its_state() -> None:
    a = machine("a")
    accepts(a, "q", now=1.0)

    tells(a, 1, PushPull(False, [node("q")], b"s"), now=1.0)

    assert of(UserStateReceived, drain(a)) == [UserStateReceived(address("q"), b"s", join=False)]
