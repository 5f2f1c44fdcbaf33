"""Reliable messages and stream pings, each of which uses a separate stream."""

from typing import Any

import pytest

from memberlist import (
    CloseStream,
    DatagramsBlocked,
    Memberlist,
    MessageDelivered,
    MessageFailed,
    OpenStream,
    ProbeFailed,
    QueueFull,
    StreamRejected,
)
from memberlist.wire.messages import Ack, ErrorReply, Ping, UserMessage
from tests.memberlist.stream_vocabulary import (
    TEN,
    Said,
    accepts,
    push_pull,
    speech,
    stream_bytes,
    tells,
)
from tests.memberlist.vocabulary import (
    WITHOUT_STREAM_PING,
    address,
    drain,
    machine,
    next_probe,
    node,
    of,
    run,
)

# --- reliable messages -----------------------------------------------------------------------


def test_a_reliable_message_is_written_with_its_end_and_delivered_when_the_peer_closes() -> None:
    a = machine("a", knows="b")

    number = a.message("b", b"hello", 1.0, reliable=True)

    assert drain(a) == [OpenStream(number, address("b"), TEN)]

    a.stream_opened(number, 1.1)

    assert speech(a) == [Said(number, UserMessage(b"hello"), eof=True)]

    a.stream_closed(number, 1.2)

    assert speech(a) == [CloseStream(number), MessageDelivered(number, "b")]


def test_a_reliable_message_to_an_unreachable_member_fails() -> None:
    a = machine("a", knows="b")
    number = a.message("b", b"hello", 1.0, reliable=True)
    drain(a)

    a.stream_closed(number, 1.1)

    assert speech(a) == [CloseStream(number), MessageFailed(number, "b", "unreachable")]


def test_a_reliable_message_whose_stream_never_ends_fails_at_the_timeout() -> None:
    a = machine("a", knows="b", stream_timeout=2.0)
    number = a.message("b", b"hello", 1.0, reliable=True)
    a.stream_opened(number, 1.1)
    drain(a)

    assert of(MessageFailed, run(a, 2.99)) == []
    assert of((CloseStream, MessageFailed), run(a, 3.0)) == [
        CloseStream(number),
        MessageFailed(number, "b", "timeout"),
    ]


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (stream_bytes(ErrorReply("too much")), "too much"),
        (stream_bytes(Ack(1)), "unexpected-message"),
        (bytes([200]), "unknown-type"),
    ],
)
def test_a_reliable_message_that_the_peer_rejects_fails_with_the_peers_error(
    answer: bytes, reason: str
) -> None:
    a = machine("a", knows="b")
    number = a.message("b", b"hello", 1.0, reliable=True)
    a.stream_opened(number, 1.1)
    drain(a)

    a.stream_received(number, answer, 1.2)

    assert speech(a) == [CloseStream(number), MessageFailed(number, "b", reason)]


def test_commands_open_no_more_streams_than_the_limit() -> None:
    a = machine("a", knows="b", outbound_streams_max=3)
    accepts(a, now=1.0)
    numbers = [a.message("b", b"x", 1.0, reliable=True) for _ in range(3)]

    with pytest.raises(QueueFull, match="outbound streams"):
        a.message("b", b"x", 1.0, reliable=True)
    with pytest.raises(QueueFull):
        a.join([address("c")], 1.0)
    assert a.message("b", b"x", 1.0) == 0

    a.stream_closed(numbers[0], 1.1)

    assert a.join([address("c")], 1.2) == 1


# --- stream pings ----------------------------------------------------------------------------


def unanswered_probe(**changes: Any) -> tuple[Memberlist, int, float]:
    """Return a member whose direct ping was not answered, its sequence number and the time."""
    a = machine("a", knows="b", stream_pings=True, **changes)
    probed = next_probe(a)
    at = probed.at + a.config.probe_timeout
    a.handle_timeout(at)
    return a, probed.sequence, at


def test_a_missing_ack_is_asked_for_on_a_stream_within_the_probes_deadline() -> None:
    a, sequence, at = unanswered_probe()

    (opening,) = drain(a)

    assert isinstance(opening, OpenStream)
    assert (opening.stream, opening.to) == (2, address("b"))
    assert opening.timeout == pytest.approx(0.5)

    a.stream_opened(2, at)

    assert speech(a) == [Said(2, Ping(sequence, "b", address("a"), "a"))]

    tells(a, 2, Ack(sequence), now=at)

    assert speech(a) == [CloseStream(2)]
    assert [type(output) for output in run(a, at + 0.5)] == [DatagramsBlocked]
    assert a.stats.stream_pings_needed == 1


@pytest.mark.parametrize("answer", [Ack(12345), ErrorReply("no"), push_pull(node("b"))])
def test_another_answer_on_the_stream_does_not_save_the_probe(answer: Any) -> None:
    a, _, at = unanswered_probe()
    a.stream_opened(2, at)
    drain(a)

    tells(a, 2, answer, now=at)

    assert speech(a) == [CloseStream(2)]
    (failed,) = of(ProbeFailed, run(a, at + 0.6))
    assert failed.probe.stream == "failed"


def test_a_stream_ping_that_cannot_connect_or_is_garbled_does_not_save_the_probe() -> None:
    for harm in ("refused", "garbled"):
        a, _, at = unanswered_probe()
        if harm == "refused":
            a.stream_closed(2, at)
        else:
            a.stream_received(2, b"\xff", at)

        assert of(CloseStream, drain(a)) == [CloseStream(2)]
        (failed,) = of(ProbeFailed, run(a, at + 0.6))
        assert failed.probe.stream == "failed"


def test_a_stream_ping_ends_with_its_probe() -> None:
    a, _, at = unanswered_probe()
    drain(a)

    outputs = run(a, at + 0.6)

    assert len(of(ProbeFailed, outputs)) == 1
    assert of(CloseStream, outputs) == [CloseStream(2)]
    assert a.dump()["streams_open"] == 0


def test_a_woken_late_probe_gives_its_stream_ping_a_little_time_still() -> None:
    a = machine("a", knows="b", stream_pings=True, blame_lateness=True)
    probed = next_probe(a)

    a.handle_timeout(probed.at + 100.0)

    openings = of(OpenStream, drain(a))
    assert [opening.timeout for opening in openings] == [0.001]


def test_peers_too_old_for_stream_pings_get_none() -> None:
    a = machine("a", knows=[node("b", versions=WITHOUT_STREAM_PING)], stream_pings=True)
    next_probe(a)

    assert of(OpenStream, run(a, 5.0)) == []


@pytest.mark.parametrize("name", ["a", ""])
def test_a_stream_ping_for_the_local_name_or_without_a_name_is_acked(name: str) -> None:
    a = machine("a")
    stream = accepts(a, now=1.0)

    tells(a, stream, Ping(77, name), now=1.0)

    assert speech(a) == [Said(1, Ack(77)), CloseStream(1)]


def test_a_stream_ping_for_another_name_is_not_acked() -> None:
    a = machine("a")
    stream = accepts(a, now=1.0)

    tells(a, stream, Ping(77, "z"), now=1.0)

    assert speech(a) == [CloseStream(1), StreamRejected(1, address("b"), "wrong-node", "z")]
