"""The failure detector: the timeline of each probe, and indirect pings as a helper.

Member `a` probes b, c and d. A probe's ping is sent at `probe.at`. With the LAN preset, indirect
pings are requested half a second later, and the probe ends after one second.
"""

import itertools
import random
from typing import Any

import pytest

from memberlist import (
    DatagramsBlocked,
    HealthChanged,
    MemberFailed,
    Memberlist,
    MemberSuspected,
    OpenStream,
    PingCompleted,
    ProbeFailed,
    ProbeRecord,
    SuspicionConfirmed,
)
from memberlist.node import SUSPECT
from memberlist.wire.codec import encode_ack
from memberlist.wire.messages import IndirectPing
from tests.memberlist.vocabulary import (
    WITHOUT_NACK,
    WITHOUT_STREAM_PING,
    Probed,
    Sent,
    ack,
    ack_from,
    address,
    alive,
    drain,
    evidence,
    hears,
    helpers_of,
    killed,
    machine,
    nack_from,
    news,
    next_probe,
    node,
    of,
    peace,
    ping,
    prober,
    probing,
    run,
    sent,
    suspect,
    tell_all,
    timeline,
)

# --- probe timing and targets ----------------------------------------------------------------


def test_the_first_probe_comes_at_a_random_part_of_the_period() -> None:
    firsts = [next_probe(prober(seed=seed)).at for seed in range(40)]

    assert all(0.0 < at <= 1.0 for at in firsts)
    assert len(set(firsts)) == 40
    assert min(firsts) < 0.2 < 0.8 < max(firsts)


def test_one_probe_is_sent_each_period_regardless_of_ack_latency() -> None:
    a = prober()
    times = []
    for delay in (0.0, 0.3, 0.49, 0.0):
        probe = next_probe(a)
        times.append(probe.at)
        ack_from(a, probe.node, probe.sequence, now=probe.at + delay)

    gaps = [after - before for before, after in itertools.pairwise(times)]
    assert gaps == pytest.approx([1.0, 1.0, 1.0])
    assert a.stats.probes == 4


def test_a_probe_is_one_ping_with_a_sequence_number_and_the_source() -> None:
    a, probe = probing("c")

    assert probe.packet == sent("c", ping(probe.sequence, "c", by="a"))
    assert drain(a) == []


def test_numbers_are_new_with_each_probe_and_wrap_at_u32(monkeypatch: pytest.MonkeyPatch) -> None:
    class Last(random.Random):
        def random(self) -> float:
            return 1.0 - 2.0**-53

    monkeypatch.setattr("memberlist.memberlist.Random", Last)  # of which its own stream is made
    a = prober(knows="b")
    numbers = []
    for _ in range(3):
        probe = next_probe(a)
        numbers.append(probe.sequence)
        ack_from(a, "b", probe.sequence, now=probe.at)

    assert numbers == [2**32 - 1, 0, 1]


def test_a_lone_member_probes_only_after_another_joins() -> None:
    a = prober(knows="")
    assert run(a, 5.0) == []

    hears(a, alive("b", 1), now=5.0)

    assert next_probe(a).node == "b"


# --- the direct answer -----------------------------------------------------------------------


def test_an_ack_completes_the_probe_with_its_round_trip_and_payload() -> None:
    a, probe = probing("c")

    ack_from(a, "c", probe.sequence, now=probe.at + 0.25, payload=b"coordinates")

    assert drain(a) == [PingCompleted(None, "c", 0.25, b"coordinates")]
    assert timeline(a, probe.at + 0.99) == []
    assert a.stats.probes_failed == 0


def test_duplicate_and_unexpected_acks_are_ignored() -> None:
    a, probe = probing("c")
    ack_from(a, "c", probe.sequence, now=probe.at + 0.1)
    drain(a)

    assert hears(a, ack(probe.sequence), ack(4711), source="c", now=probe.at + 0.2) == []


def test_a_direct_ack_still_counts_while_helpers_try() -> None:
    a, probe = probing("c")
    run(a, probe.at + 0.5)

    ack_from(a, "c", probe.sequence, now=probe.at + 0.9)

    assert drain(a) == [PingCompleted(None, "c", probe.at + 0.9 - probe.at, b"")]
    assert of(ProbeFailed, peace(a, probe.at + 1.5)) == []


def test_an_ack_after_the_end_is_too_late() -> None:
    a, probe = probing("c")
    run(a, probe.at + 1.0)

    assert hears(a, ack(probe.sequence), source="c", now=probe.at + 1.0) == []


# --- helpers ---------------------------------------------------------------------------------


def test_without_an_answer_helpers_are_asked_after_the_timeout() -> None:
    a, probe = probing("c")
    request = IndirectPing(probe.sequence, "c", address("c"), True, address("a"), "a")

    line = timeline(a, probe.at + 0.5)

    assert sorted(helpers_of(line)) == ["b", "d"]
    assert all(at == probe.at + 0.5 for at, _ in line)
    assert [output.messages for output in of(Sent, [output for _, output in line])] == [
        (request,),
        (request,),
    ]


def test_helpers_are_alive_others_and_no_more_than_configured() -> None:
    for seed in range(10):
        a = prober("bcdefgh", seed=seed, indirect_checks=2)
        hears(a, suspect("d", by="z"), *killed("e", by="z"), now=0.0)
        tell_all(a, 0.0)
        probe = next_probe(a)
        helpers = helpers_of(timeline(a, probe.at + 0.5))

        assert len(set(helpers)) == len(helpers) == 2
        assert not {"a", "d", "e", probe.node} & set(helpers)


def test_an_answer_through_a_helper_completes_the_probe_without_a_round_trip() -> None:
    a, probe = probing("c")
    run(a, probe.at + 0.5)

    assert hears(a, ack(probe.sequence), source="b", now=probe.at + 0.7) == []
    assert of((ProbeFailed, MemberSuspected), peace(a, probe.at + 1.5)) == []
    assert a.health == 0


@pytest.mark.parametrize(("versions", "wanted"), [(WITHOUT_NACK, False), (b"", False)])
def test_nacks_are_only_asked_of_helpers_that_know_them(versions: bytes, *, wanted: bool) -> None:
    a, probe = probing("c", knows=[node("b", versions=versions), node("c")])

    ((_, request),) = timeline(a, probe.at + 0.5)

    assert isinstance(request, Sent)
    assert request.messages[0] == IndirectPing(
        probe.sequence, "c", address("c"), wanted, address("a"), "a"
    )


# --- nobody answers --------------------------------------------------------------------------


def test_an_unreachable_member_is_suspected_with_the_probe_as_evidence() -> None:
    a, probe = probing("c")
    line = timeline(a, probe.at + 0.5)
    for helper in helpers_of(line):
        nack_from(a, helper, probe.sequence, now=probe.at + 0.9)
    end = probe.at + 1.0
    record = ProbeRecord("c", probe.at, end, tuple(helpers_of(line)), 2, 2, "off", 0)
    why = evidence("a", since=end, timeout=24.0, probe=record)

    outputs = run(a, end)

    assert of((ProbeFailed, MemberSuspected, HealthChanged), outputs) == [
        ProbeFailed(record),
        MemberSuspected(node("c", 1, SUSPECT), why),
    ]
    assert news(a, end) == (suspect("c", by="a"),)
    assert (a.health, a.stats.probes_failed) == (0, 1)


def test_a_failure_after_a_local_probe_carries_the_probe_as_evidence() -> None:
    a = prober()

    outputs = [output for _, output in peace(a, 40.0, silent="c")]

    first = of(ProbeFailed, outputs)[0].probe
    (suspected,), (failed,) = of(MemberSuspected, outputs), of(MemberFailed, outputs)
    assert (suspected.evidence.suspected_by, failed.declared_by) == ("a", "a")
    assert suspected.evidence.probe == failed.evidence.probe == first
    assert failed.evidence.since == first.ended_at


def test_a_failed_local_probe_confirms_an_existing_suspicion() -> None:
    a = prober()
    hears(a, suspect("c", by="b"), now=0.0)

    outputs = [output for _, output in peace(a, 9.0, silent="c")]

    (confirmed,) = of(SuspicionConfirmed, outputs)
    assert (confirmed.evidence.suspected_by, confirmed.evidence.confirmed_by) == ("b", ("a",))
    assert of(MemberSuspected, outputs) == []


def test_a_member_that_refuted_during_a_failed_probe_is_not_suspected() -> None:
    a, probe = probing("c")
    hears(a, alive("c", 2), source="b", now=probe.at + 0.1)

    outputs = run(a, probe.at + 1.0)

    assert len(of(ProbeFailed, outputs)) == 1
    assert of(MemberSuspected, outputs) == []


def test_a_failed_probe_takes_the_tick_at_its_end_with_it() -> None:
    """The tick that falls on the probe's end is skipped, as one that the probe overran."""
    a, probe = probing("c")

    assert next_probe(a).at == pytest.approx(probe.at + 2.0)


# --- the stream ping -------------------------------------------------------------------------


def test_a_stream_ping_is_sent_in_addition_to_indirect_pings() -> None:
    a, probe = probing("c", stream_pings=True)

    (opened,) = of(OpenStream, run(a, probe.at + 0.5))

    assert opened.to == address("c")
    assert opened.timeout == pytest.approx(0.5)


def test_a_member_that_only_a_stream_reaches_is_alive() -> None:
    a, probe = probing("c", stream_pings=True)
    (opened,) = of(OpenStream, run(a, probe.at + 0.5))
    a.stream_opened(opened.stream, probe.at + 0.6)
    a.stream_received(opened.stream, encode_ack(probe.sequence, b""), probe.at + 0.7)
    drain(a)

    outputs = run(a, probe.at + 1.0)

    (blocked,) = of(DatagramsBlocked, outputs)
    assert (blocked.probe.node, blocked.probe.stream) == ("c", "answered")
    assert of((ProbeFailed, MemberSuspected, HealthChanged), outputs) == []
    assert a.stats.stream_pings_needed == 1


@pytest.mark.parametrize("number", [1, None])
def test_a_failed_stream_ping_does_not_prevent_suspicion(number: int | None) -> None:
    a, probe = probing("c", stream_pings=True)
    (opened,) = of(OpenStream, run(a, probe.at + 0.5))
    if number is None:
        a.stream_closed(opened.stream, probe.at + 0.6)
    else:
        a.stream_opened(opened.stream, probe.at + 0.6)
        wrong = encode_ack(probe.sequence + number, b"")
        a.stream_received(opened.stream, wrong, probe.at + 0.7)

    (failed,) = of(ProbeFailed, run(a, probe.at + 1.0))

    assert failed.probe.stream == "failed"


def test_members_too_old_for_stream_pings_get_none() -> None:
    a, probe = probing("c", [node("c", versions=WITHOUT_STREAM_PING)], stream_pings=True)

    (failed,) = of(ProbeFailed, run(a, probe.at + 1.0))

    assert failed.probe.stream == "off"
    assert a.stats.streams_opened == 0


def test_the_application_may_spare_members_the_stream_ping() -> None:
    spared = {"stream_ping": lambda member: member.name != "c"}
    a, probe = probing("c", stream_pings=True, options=spared)

    (failed,) = of(ProbeFailed, run(a, probe.at + 1.0))

    assert failed.probe.stream == "off"
    assert a.stats.streams_opened == 0


# --- the buddy system ------------------------------------------------------------------------


def suspected_probe(**changes: Any) -> tuple[Memberlist, Probed]:
    """Return a prober whose first probe goes to c, which b suspects."""
    for seed in range(100):
        a = prober(seed=seed, **changes)
        hears(a, suspect("c", 3, by="b"), now=0.0)
        tell_all(a, 0.0)
        if (probe := next_probe(a)).node == "c":
            return a, probe
    raise AssertionError


def test_a_suspected_member_is_notified_with_the_ping() -> None:
    """Lifeguard, Buddy System."""
    _, probe = suspected_probe()

    assert probe.packet == sent("c", ping(probe.sequence, "c", by="a"), suspect("c", 3, by="a"))


@pytest.mark.slow
def test_the_suspected_member_acks_and_refutes_immediately() -> None:
    _, probe = suspected_probe()
    c = machine("c", knows="ab")

    outputs = hears(c, *probe.packet.messages, source="a", now=1.0)

    assert sent("a", ack(probe.sequence)) in outputs
    assert sent("a", alive("c", 4)) in outputs
    assert news(c, 1.0) == (alive("c", 4),)


def test_without_the_buddy_system_a_suspect_gets_a_plain_ping() -> None:
    _, probe = suspected_probe(buddy_system=False)

    assert probe.packet == sent("c", ping(probe.sequence, "c", by="a"))


def test_a_ping_is_sent_alone_when_names_leave_no_room() -> None:
    name = "c" * 220
    a = machine("a", knows=[node(name)], datagram_size=512, meta_size_max=64)
    hears(a, suspect(name, 1, by="b"), now=0.0)
    tell_all(a, 0.0)

    probe = next_probe(a)

    assert probe.node == name
    assert len(probe.packet.messages) == 1


# --- lateness: a process that slept ----------------------------------------------------------


def test_a_pause_during_a_probe_counts_against_local_health_not_the_peer() -> None:
    a, probe = probing("c")
    run(a, probe.at + 0.5)

    a.handle_timeout(probe.at + 60.0)

    outputs = drain(a)
    assert of((HealthChanged, ProbeFailed, MemberSuspected), outputs) == [
        HealthChanged(1, 0, "late")
    ]
    assert a.stats.probes_late == 1


def test_memberlists_way_blames_the_peer() -> None:
    a, probe = probing("c", blame_lateness=True)
    run(a, probe.at + 0.5)

    a.handle_timeout(probe.at + 60.0)

    outputs = drain(a)
    assert len(of(ProbeFailed, outputs)) == len(of(MemberSuspected, outputs)) == 1
    assert a.stats.probes_late == 0


@pytest.mark.parametrize(("blame", "end"), [(False, 1.4), (True, 1.0)])
def test_asked_late_the_helpers_still_get_their_time(end: float, *, blame: bool) -> None:
    a, probe = probing("c", blame_lateness=blame)
    a.handle_timeout(probe.at + 0.9)
    drain(a)

    (failed,) = of(ProbeFailed, run(a, probe.at + 1.45))

    assert failed.probe.ended_at == pytest.approx(probe.at + end)
