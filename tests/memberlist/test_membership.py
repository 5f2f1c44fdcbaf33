"""The rules for accepting claims about members, tested as message exchanges.

Member `a` receives the messages; `b`, `c` and `d` are its peers. With `knows="bcd"` there are four
members, so a suspicion expects two confirmations (LAN: 4 - 2), which reduce its timeout from 24 s
to 4 s.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from memberlist import (
    MemberFailed,
    MemberForgotten,
    MemberJoined,
    MemberRefuted,
    MemberSuspected,
    MemberUpdated,
    Node,
    NodeRefused,
    NodeState,
    PacketRejected,
    SuspicionConfirmed,
)
from memberlist.node import ALIVE, DEAD, LEFT, SUSPECT
from memberlist.wire.messages import Dead, Suspect
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.vocabulary import (
    ELSEWHERE,
    TOP,
    VERSIONS,
    Message,
    Sent,
    address,
    alive,
    dead,
    deliver,
    drain,
    encode,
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
    run,
    state,
    suspect,
    tell_all,
)

# --- alive -----------------------------------------------------------------------------------


def test_a_new_member_joins_and_is_passed_on() -> None:
    a = listener()

    assert hears(a, alive("e", 1), now=1.0) == [MemberJoined(alive("e", 1))]
    assert state(a, "e") == (ALIVE, 1)
    assert news(a, 1.0) == (alive("e", 1),)


def test_a_repeated_alive_message_is_ignored() -> None:
    a = listener()
    hears(a, alive("b", 2, meta=b"x"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, alive("b", 2, meta=b"x"), source="c", now=2.0) == []
    assert news(a, 2.0) == ()


def test_an_older_alive_message_about_a_peer_is_ignored() -> None:
    a = listener(knows=[node("b", 5)])

    assert hears(a, alive("b", 4, meta=b"x"), source="c", now=1.0) == []
    assert a.member("b") == node("b", 5)
    assert news(a, 1.0) == ()


def test_a_newer_alive_without_changes_is_only_passed_on() -> None:
    a = listener()

    assert hears(a, alive("b", 2), now=1.0) == []
    assert state(a, "b") == (ALIVE, 2)
    assert news(a, 1.0) == (alive("b", 2),)


@pytest.mark.parametrize(
    "newer", [alive("b", 2, meta=b"x"), alive("b", 2, versions=bytes([1, 4, 2, 0, 0, 0]))]
)
def test_changed_metadata_or_versions_are_one_update(newer: Node) -> None:
    """memberlist reports only metadata changes."""
    a = listener()

    assert hears(a, newer, now=1.0) == [MemberUpdated(newer, node("b", 1))]
    assert news(a, 1.0) == (newer,)


def test_a_member_that_sends_no_versions_is_taken_as_it_is() -> None:
    a = listener(knows="")
    plain = alive("b", 1, versions=b"")

    assert hears(a, plain, now=1.0) == [MemberJoined(plain)]


@pytest.mark.parametrize(
    "versions",
    [bytes(6), bytes([0, 5, 2, 0, 0, 0]), bytes([1, 0, 1, 0, 0, 0]), b"\x03\x02\x02\0\0\0"],
)
def test_impossible_protocol_versions_are_refused(versions: bytes) -> None:
    a = listener()
    odd = alive("b", 2, versions=versions)

    assert hears(a, odd, now=1.0) == [NodeRefused(odd, "bad-versions")]
    assert state(a, "b") == (ALIVE, 1)
    assert news(a, 1.0) == ()
    assert a.stats.rejected == {"bad-versions": 1}


@pytest.mark.parametrize("size", range(1, 6))
def test_a_version_list_shorter_than_six_bytes_is_harmless(size: int) -> None:
    """No encoder of ours writes them: they are cut out of a good message."""
    a = listener()
    whole = encode(alive("b", 2))
    cut = whole.replace(b"\xa6" + VERSIONS, bytes([0xA0 + size]) + VERSIONS[:size])
    assert len(cut) == len(whole) - 6 + size

    a.receive_datagram(cut, address("b"), 1.0)

    (rejected,) = of(PacketRejected, drain(a))
    assert rejected.reason == "bad-versions"
    assert state(a, "b") == (ALIVE, 1)


def test_a_veto_of_the_application_refuses_the_new_and_the_changed() -> None:
    a = listener(options={"accept": lambda each: each.meta != b"evil"})
    evil, stranger = alive("b", 2, meta=b"evil"), alive("e", 1, meta=b"evil")

    assert hears(a, evil, stranger, now=1.0) == [
        NodeRefused(evil, "not-accepted"),
        NodeRefused(stranger, "not-accepted"),
    ]
    assert state(a, "b") == (ALIVE, 1)
    assert state(a, "e") is None


def test_only_allowed_networks_get_in() -> None:
    a = machine("a", allowed_networks=("10.0.0.0/29", "fd00::/8"))
    inside, outside = alive("b", 1), alive("z", 1)
    six = alive("e", 1, at=("fd00::5", 7946))

    assert hears(a, inside, outside, six, now=1.0) == [
        MemberJoined(inside),
        NodeRefused(outside, "address-not-allowed"),
        MemberJoined(six),
    ]


def test_an_empty_list_of_allowed_networks_rejects_every_member() -> None:
    a = machine("a", allowed_networks=())

    assert hears(a, alive("b", 1), now=1.0) == [NodeRefused(alive("b", 1), "address-not-allowed")]


def test_a_member_without_a_port_is_refused() -> None:
    nowhere = alive("e", 1, at=("10.0.0.5", 0))

    assert hears(listener(), nowhere, now=1.0) == [NodeRefused(nowhere, "bad-address")]


def test_a_full_table_rejects_new_members_but_updates_known_ones() -> None:
    a = listener(members_max=4)

    assert hears(a, alive("e", 1), alive("b", 2, meta=b"x"), now=1.0) == [
        NodeRefused(alive("e", 1), "table-full"),
        MemberUpdated(alive("b", 2, meta=b"x"), node("b", 1)),
    ]


def test_metadata_above_the_limit_of_the_protocol_is_refused() -> None:
    big = alive("e", 1, meta=bytes(513))

    assert hears(listener(), big, now=1.0) == [NodeRefused(big, "meta-too-large")]


def test_a_name_with_which_a_ping_would_not_fit_a_packet_is_refused() -> None:
    a = listener(datagram_size=512, meta_size_max=64)
    long = Node("e" * 400, address("e"), b"", VERSIONS, 1)

    assert hears(a, long, now=1.0) == [NodeRefused(long, "name-too-large")]


# --- suspect ---------------------------------------------------------------------------------


def test_a_suspected_member_is_given_time_to_refute() -> None:
    a = listener()

    assert hears(a, suspect("c", by="b"), now=1.0) == [
        MemberSuspected(node("c", 1, SUSPECT), evidence("b", since=1.0, timeout=24.0))
    ]
    assert news(a, 1.0) == (suspect("c", by="b"),)
    assert a.stats.suspicions == 1
    assert node("c", 1, SUSPECT) in a.members


def test_a_suspected_member_that_refutes_is_alive_again() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)

    assert hears(a, alive("c", 2), source="c", now=3.5) == [MemberRefuted(alive("c", 2), 2.5)]
    assert news(a, 3.5) == (alive("c", 2),)
    assert peace(a, 60.0) == []


def test_a_running_suspicion_can_be_looked_at() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), suspect("c", by="d"), now=1.0)

    assert a.dump()["suspicions"] == {
        "c": {"suspected_by": "b", "confirmed_by": ["d"], "since": 1.0, "deadline": 12.381}
    }


def test_a_refutation_with_changed_fields_is_also_an_update() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    newer = alive("c", 2, meta=b"x")

    assert hears(a, newer, now=2.0) == [
        MemberRefuted(newer, 1.0),
        MemberUpdated(newer, node("c", 1, SUSPECT)),
    ]


def test_an_alive_message_at_the_suspected_incarnation_does_not_refute() -> None:
    a = listener()
    hears(a, suspect("c", 3, by="b"), now=1.0)

    assert hears(a, alive("c", 3), source="d", now=2.0) == []
    assert state(a, "c") == (SUSPECT, 3)


def test_a_suspected_member_that_does_not_refute_fails() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    tell_all(a, 1.0)
    failed = node("c", 1, DEAD)
    why = evidence("b", since=1.0, timeout=24.0)

    assert peace(a, 54.9) == [(25.0, MemberFailed(failed, "a", why))]
    assert failed in a.nodes
    assert failed not in a.members
    assert (a.stats.suspicions_expired, a.stats.suspicions_degraded) == (1, 1)


def test_the_failure_is_gossiped_in_the_local_members_name() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    peace(a, 25.0)

    assert news(a, 25.0) == (dead("c", by="a"),)


def test_suspicions_of_unknown_members_or_old_incarnations_are_ignored() -> None:
    a = listener(knows=[node("b"), node("c", 5)])

    assert hears(a, suspect("x", by="b"), suspect("c", 4, by="b"), now=1.0) == []
    assert news(a, 1.0) == ()


def test_a_newer_suspicion_carries_its_incarnation() -> None:
    a = listener()

    (event,) = hears(a, suspect("c", 7, by="b"), now=1.0)

    assert event.node == node("c", 7, SUSPECT)


def test_a_repeated_suspicion_is_ignored() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, suspect("c", by="b"), source="d", now=2.0) == []
    assert news(a, 2.0) == ()


def test_an_independent_suspicion_confirms_it_and_is_passed_on() -> None:
    """Lifeguard, LHA-Suspicion: re-gossip each new voice until K have spoken."""
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, suspect("c", by="d"), now=2.0) == [
        SuspicionConfirmed(node("c", 1, SUSPECT), evidence("b", "d", since=1.0, timeout=11.381))
    ]
    assert news(a, 2.0) == (suspect("c", by="d"),)


def test_confirmations_beyond_the_expected_number_are_not_gossiped() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), suspect("c", by="d"), suspect("c", by="e"), now=1.0)
    tell_all(a, 1.0)

    assert hears(a, suspect("c", by="f"), now=2.0) == []
    assert news(a, 2.0) == ()


def test_with_all_confirmations_the_minimum_holds() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), suspect("c", by="d"), suspect("c", by="e"), now=1.0)
    why = evidence("b", "d", "e", since=1.0, timeout=4.0)

    assert peace(a, 30.0) == [(5.0, MemberFailed(node("c", 1, DEAD), "a", why))]
    assert (a.stats.suspicions_expired, a.stats.suspicions_degraded) == (1, 0)


@pytest.mark.parametrize(
    ("n", "confirmations", "timeout"),
    [
        *((n, c, 0.5) for n in (3, 4) for c in (0, 1, 2)),
        *((n, 0, 1.0) for n in (5, 6)),
        *((n, 1, 0.75) for n in (5, 6)),
        *((n, 2, 0.603) for n in (5, 6)),
        *((n, c, 0.5) for n in (5, 6) for c in (3, 4)),
    ],
)
def test_a_member_is_dead_when_its_suspicion_expires_and_not_before(
    n: int, confirmations: int, timeout: float
) -> None:
    """HashiCorp's dogpile table: suspicion_mult 5, maximum 2, interval 0.1 s."""
    a = listener(
        knows="cdefg"[: n - 1],
        suspicion_mult=5,
        suspicion_timeout_max_mult=2,
        probe_interval=0.1,
        probe_timeout=0.05,
    )
    accusers = "vwxyz"[: confirmations + 1]
    hears(a, *(suspect("c", by=accuser) for accuser in accusers), now=1.0)

    peace(a, 1.0 + timeout - 0.001)
    assert state(a, "c") == (SUSPECT, 1)
    peace(a, 1.0 + timeout + 0.001)
    assert state(a, "c") == (DEAD, 1)


def test_a_confirmation_past_the_shortened_deadline_ends_the_suspicion() -> None:
    """The timer fires late: the confirmation arrives after the shortened deadline."""
    a = listener()
    hears(a, suspect("c", by="b"), suspect("c", by="d"), now=1.0)
    why = evidence("b", "d", "e", since=1.0, timeout=4.0)
    confirmed = SuspicionConfirmed(node("c", 1, SUSPECT), why)

    assert hears(a, suspect("c", by="e"), now=9.0) == [
        confirmed,
        MemberFailed(node("c", 1, DEAD), "a", why),
    ]
    assert peace(a, 38.9) == []


def test_a_refutation_that_comes_before_the_late_timer_counts() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)

    assert hears(a, alive("c", 2), source="c", now=99.0) == [MemberRefuted(alive("c", 2), 98.0)]
    assert state(a, "c") == (ALIVE, 2)


def test_a_suspicion_that_expired_during_a_pause_is_extended_by_the_minimum_timeout() -> None:
    """Its refutation may wait in the buffers of a process that was stopped."""
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)

    a.handle_timeout(5000.0)

    assert of(MemberFailed, drain(a)) == []
    assert hears(a, alive("c", 2), source="c", now=5000.9) == [MemberRefuted(alive("c", 2), 4999.9)]


def test_a_suspect_gets_no_more_time_where_lateness_is_blamed_on_peers() -> None:
    a = listener(blame_lateness=True)
    hears(a, suspect("c", by="b"), now=1.0)

    a.handle_timeout(5000.0)

    assert state(a, "c") == (DEAD, 1)


def test_more_time_for_a_suspect_is_given_once() -> None:
    a = listener()
    hears(a, suspect("c", by="b"), now=1.0)

    a.handle_timeout(5000.0)
    a.handle_timeout(9000.0)

    assert state(a, "c") == (DEAD, 1)


def test_a_newer_suspicion_restarts_the_timeout() -> None:
    """A suspicion at a newer incarnation implies a refutation of the older one (SWIM 4.2)."""
    a = listener()
    hears(a, suspect("c", 1, by="b"), suspect("c", 1, by="d"), now=1.0)
    why = evidence("b", since=9.0, timeout=24.0)

    assert hears(a, suspect("c", 3, by="b"), now=9.0) == [
        MemberSuspected(node("c", 3, SUSPECT), why)
    ]
    assert news(a, 9.0) == (suspect("c", 3, by="b"),)
    assert peace(a, 40.0) == [(33.0, MemberFailed(node("c", 3, DEAD), "a", why))]


def test_an_alive_message_between_two_suspicions_does_not_clear_the_suspect() -> None:
    """The highest incarnation seen is kept while suspect."""
    a = listener()
    hears(a, suspect("c", 1, by="b"), suspect("c", 5, by="d"), now=1.0)

    assert hears(a, alive("c", 4), source="d", now=2.0) == []
    assert state(a, "c") == (SUSPECT, 5)


@pytest.mark.parametrize("incarnation", [1, 2])
def test_a_record_without_versions_keeps_the_known_versions(incarnation: int) -> None:
    a = listener()

    hears(a, alive("c", incarnation, meta=b"new", versions=b""), now=1.0)

    known = a.member("c")
    assert known is not None
    assert (known.incarnation, known.versions) == (incarnation, VERSIONS)


def test_a_member_with_unknown_versions_does_not_abort_a_push_pull() -> None:
    a = listener()
    hears(a, alive("x", versions=b""), now=1.0)

    stream = a.stream_accepted(address("b"), 2.0)
    a.stream_received(stream, encode_push_pull(False, [node("b"), node("y")], b""), 2.0)

    assert of(MemberJoined, drain(a)) == [MemberJoined(node("y"))]


def test_the_version_range_of_a_dead_member_does_not_restrict_others() -> None:
    oldest = bytes([1, 3, 3, 0, 0, 0])
    newest = bytes([1, 5, 5, 0, 0, 0])
    a = listener(knows=["b", node("c", versions=oldest)])
    hears(a, *killed("c", by="b"), now=1.0)

    stream = a.stream_accepted(address("b"), 2.0)
    state = encode_push_pull(False, [node("b"), node("y", versions=newest)], b"")
    a.stream_received(stream, state, 2.0)

    assert of(MemberJoined, drain(a)) == [MemberJoined(node("y", versions=newest))]


# --- leaving and coming back -----------------------------------------------------------------


def test_coming_back_the_gone_are_forgotten_and_suspects_trusted() -> None:
    a = listener()
    hears(a, suspect("b", by="c"), *killed("c", by="d"), left("d"), now=1.0)
    a.leave(1.0, timeout=1.0)
    a.handle_timeout(2.0)
    assert a.is_over

    a.rejoin(3.0)

    a.check_invariants()
    assert a.nodes == (node("b", 1), node("a", 2))


# --- whatever is said ------------------------------------------------------------------------


INCARNATIONS = st.sampled_from([0, 1, 2, 3, TOP - 1, TOP])


CLAIMS = st.one_of(
    st.builds(
        alive,
        st.sampled_from("abcde"),
        INCARNATIONS,
        meta=st.sampled_from([b"", b"x"]),
        at=st.sampled_from([None, ELSEWHERE]),
    ),
    st.builds(Suspect, INCARNATIONS, st.sampled_from("abcde"), st.sampled_from("abcd")),
    st.builds(Dead, INCARNATIONS, st.sampled_from("abcde"), st.sampled_from("abcd")),
)


@given(st.lists(st.tuples(CLAIMS, st.sampled_from("bcde"), st.floats(0.0, 20.0)), max_size=40))
def test_incarnations_never_go_back_and_the_rules_hold(
    claims: list[tuple[Message, str, float]],
) -> None:
    a = listener()
    now = 0.0
    seen: dict[str, int] = {}
    for claim, source, pause in claims:
        now += pause
        outputs = run(a, now)
        deliver(a, claim, source=source, now=now)
        a.check_invariants()
        for gone in of(MemberForgotten, outputs + drain(a)):
            seen.pop(gone.node.name, None)
        for each in a.nodes:
            assert each.incarnation >= seen.get(each.name, 0)
        seen = {each.name: each.incarnation for each in a.nodes}
        assert a.node.state is ALIVE


def test_two_members_never_answer_each_other_without_end() -> None:
    """For any incarnations, claims and refutations eventually stop."""
    for theirs in (1, 5, TOP):
        for ours in (1, 5, TOP):
            for held in (ALIVE, SUSPECT, DEAD, LEFT):
                assert packets_until_rest(theirs, ours, held) < 8


def packets_until_rest(theirs: int, ours: int, held: NodeState) -> int:
    """Let b contact a, which has a record of b, and count the packets that they exchange."""
    a = machine("a", knows=[node("b", ours)])
    if held is not ALIVE:
        claims: dict[NodeState, Message] = {
            SUSPECT: suspect("b", ours, by="c"),
            DEAD: dead("b", ours, by="c"),
        }
        claim: Message = claims.get(held, left("b", ours))
        hears(a, claim, now=0.0)
    b = machine("b", knows="a", options={"incarnation": theirs - 1})
    wires: list[tuple[str, Message]] = [("a", b.node)]
    count = 0
    while wires and count < 100:
        to, message = wires.pop(0)
        count += 1
        receiver, sender = (a, "b") if to == "a" else (b, "a")
        for packet in of(Sent, hears(receiver, message, source=sender, now=0.0)):
            messages: tuple[Message, ...] = packet.messages
            wires += [(sender, each) for each in messages]
    return count
