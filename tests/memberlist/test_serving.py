"""Inbound streams: rejections, partial input, and the layers around a message."""

from typing import Any

import pytest

from memberlist import (
    CloseStream,
    JoinFinished,
    Keyring,
    MemberJoined,
    MessageReceived,
    SeedOutcome,
    SendStream,
    StreamRejected,
    UserStateReceived,
)
from memberlist.wire.messages import Ack, ErrorReply, Ping, UserMessage
from memberlist.wire.streams import seal_stream
from tests.memberlist.stream_vocabulary import (
    KEY,
    OTHER_KEY,
    Said,
    accepts,
    push_pull,
    speech,
    stream_bytes,
    tells,
)
from tests.memberlist.vocabulary import (
    address,
    drain,
    joining,
    machine,
    node,
    of,
    timeline,
)


def nonces(size: int) -> bytes:
    return bytes(size)


def sealed(message: Any, *, reply: bool = True, **changes: Any) -> bytes:
    """Return all the bytes of one direction under other layers than none."""
    layers: dict[str, Any] = {
        "label": b"",
        "keyring": None,
        "verify_outgoing": True,
        "encryption_version": 1,
        "compression": False,
        "entropy": nonces,
        "reply": reply,
    }
    return seal_stream(stream_bytes(message), **(layers | changes))


# --- what serving refuses --------------------------------------------------------------------


def refusal(data: bytes, **changes: Any) -> list[Any]:
    """Return what a member makes of these bytes on an accepted stream."""
    a = machine("a", fresh=True, **changes)
    accepts(a, now=1.0)
    a.stream_received(1, data, 1.0)
    a.check_invariants()
    return speech(a)


@pytest.mark.parametrize(
    ("data", "changes", "reason", "detail"),
    [
        (bytes([7]), {}, "unknown-type", "message type 7 is not valid on a stream"),
        (b"\x06\x01", {}, "malformed", None),
        (
            stream_bytes(push_pull(node("b"), state=b"123456789")),
            {"user_state_size_max": 8},
            "too-large",
            "the user state has 9 bytes; the limit is 8",
        ),
        (
            stream_bytes(push_pull(node("b"), node("c"), node("d"))),
            {"push_pull_nodes_max": 2},
            "too-large",
            "the push/pull message declares 3 members; the limit is 2",
        ),
        (
            stream_bytes(UserMessage(b"123456789")),
            {"user_message_size_max": 8},
            "too-large",
            "a user message has 9 bytes; the limit is 8",
        ),
        (
            sealed(push_pull(node("b")), label=b"dc1", reply=False),
            {},
            "label",
            "the stream's label does not match this member's label",
        ),
        (
            stream_bytes(push_pull(node("b"))),
            {"label": b"dc1"},
            "label",
            "the stream has no label, but this member requires one",
        ),
        (
            sealed(push_pull(node("b")), keyring=Keyring([KEY])),
            {},
            "encrypted",
            "the stream is encrypted, but this member has no encryption key",
        ),
    ],
)
def test_an_invalid_request_gets_an_error_response_with_the_reason(
    data: bytes, changes: dict[str, Any], reason: str, detail: str | None
) -> None:
    words, closing, event = refusal(data, **changes)

    assert closing == CloseStream(1)
    assert (event.reason, event.stream, event.source) == (reason, 1, address("b"))
    assert words == Said(1, ErrorReply(event.detail))
    if detail is not None:
        assert event.detail == f"{reason}: {detail}"


def test_limits_are_checked_before_the_body_comes() -> None:
    a = machine("a", user_message_size_max=8)
    accepts(a, now=1.0)
    data = stream_bytes(UserMessage(b"123456789"))

    a.stream_received(1, data[:-9], 1.0)

    assert of(StreamRejected, drain(a)) == [
        StreamRejected(
            1, address("b"), "too-large", "too-large: a user message has 9 bytes; the limit is 8"
        )
    ]


@pytest.mark.parametrize("message", [Ack(1), ErrorReply("what?")])
def test_a_message_that_only_answers_is_refused_as_a_question(message: Any) -> None:
    assert refusal(stream_bytes(message)) == [
        CloseStream(1),
        StreamRejected(1, address("b"), "unexpected-message", type(message).__name__),
    ]


def test_a_served_stream_that_ends_early_is_dropped() -> None:
    a = machine("a")
    accepts(a, now=1.0)
    a.stream_received(1, stream_bytes(push_pull(node("b")))[:5], 1.0)

    a.stream_closed(1, 1.1)

    assert speech(a) == [CloseStream(1), StreamRejected(1, address("b"), "closed", "")]
    assert a.dump()["streams_open"] == 0


def test_a_served_stream_has_the_stream_timeout_and_not_a_moment_more() -> None:
    a = machine("a", stream_timeout=3.0)
    accepts(a, now=1.0)
    a.stream_received(1, b"\x06", 3.9)

    assert timeline(a, 3.99) == []
    assert timeline(a, 4.0) == [
        (4.0, CloseStream(1)),
        (4.0, StreamRejected(1, address("b"), "timeout", "")),
    ]


def test_streams_above_the_limit_are_closed_immediately_and_counted() -> None:
    a = machine("a", streams_max=2)

    assert [accepts(a, name, now=1.0) for name in "bcd"] == [1, 3, 5]
    assert speech(a) == [
        Said(5, ErrorReply("too many streams at once, try again")),
        CloseStream(5),
        StreamRejected(5, address("d"), "too-many-streams", ""),
    ]

    a.stream_closed(1, 1.1)
    drain(a)

    assert accepts(a, "e", now=1.2) == 7
    assert drain(a) == []
    assert a.stats.streams_accepted == 4
    assert a.stats.rejected == {"too-many-streams": 1, "closed": 1}
    a.check_invariants()


def test_a_stream_that_is_silent_for_a_second_is_evicted() -> None:
    a = machine("a", streams_max=2)
    assert [accepts(a, name, now=1.0) for name in "bc"] == [1, 3]
    a.stream_received(1, b"\x06", 1.5)  # the beginning of a message

    assert accepts(a, "d", now=2.0) == 5
    assert drain(a) == [
        CloseStream(3),
        StreamRejected(3, address("c"), "too-many-streams", ""),
    ]
    accepts(a, "e", now=2.4)
    assert [output.stream for output in of(CloseStream, drain(a))] == [7]  # nobody was silent
    a.check_invariants()


# --- bytes in pieces, ids out of place -------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    "layers",
    [
        {},
        {"compression": True},
        {"keyring": Keyring([KEY])},
        {"keyring": Keyring([KEY]), "encryption_version": 0, "compression": True},
        {"label": b"dc1"},
        {"label": b"dc1", "keyring": Keyring([KEY]), "compression": True},
    ],
)
def test_a_stream_may_be_cut_anywhere(layers: dict[str, Any]) -> None:
    data = sealed(push_pull(node("b"), node("c"), state=b"state"), reply=False, **layers)
    options = {"keyring": layers.get("keyring"), "entropy": nonces}

    for cut in range(len(data) + 1):
        a = machine("a", fresh=True, label=layers.get("label", b""), options=options)
        accepts(a, now=1.0)
        a.stream_received(1, data[:cut], 1.0)
        a.stream_received(1, b"", 1.0)
        a.stream_received(1, data[cut:], 1.1)
        outputs = drain(a)

        assert of((MemberJoined, UserStateReceived), outputs) == [
            MemberJoined(node("b")),
            MemberJoined(node("c")),
            UserStateReceived(address("b"), b"state", join=False),
        ]


def test_a_stream_may_come_byte_by_byte() -> None:
    a = machine("a")
    accepts(a, now=1.0)

    for byte in stream_bytes(push_pull(node("b"), node("c"))):
        a.stream_received(1, bytes([byte]), 1.0)

    assert of(MemberJoined, drain(a)) == [MemberJoined(node("b")), MemberJoined(node("c"))]


def test_reports_about_streams_that_are_unknown_or_done_are_ignored() -> None:
    a, (stream,) = joining("b")

    a.stream_opened(99, 0.1)
    a.stream_received(98, b"what", 0.1)
    a.stream_closed(97, 0.1)
    a.stream_closed(stream, 0.1)
    drain(a)
    a.stream_opened(stream, 0.2)
    a.stream_received(stream, b"what", 0.2)
    a.stream_closed(stream, 0.2)
    a.stream_closed(stream, 0.2)

    assert drain(a) == []


def test_a_stream_opens_once_and_an_accepted_one_never() -> None:
    a, (stream,) = joining("b")
    accepts(a, now=0.1)
    a.stream_opened(stream, 0.1)
    drain(a)

    a.stream_opened(stream, 0.2)
    a.stream_opened(1, 0.2)

    assert drain(a) == []


def test_an_answer_before_the_report_of_opening_counts() -> None:
    a, (stream,) = joining("b")

    tells(a, stream, push_pull(node("b"), node("a")), now=0.1)

    assert of(JoinFinished, drain(a)) == [
        JoinFinished(1, 1, (SeedOutcome(address("b"), joined=True),))
    ]


def test_data_after_the_message_is_ignored() -> None:
    a = machine("a")
    accepts(a, now=1.0)

    a.stream_received(1, stream_bytes(UserMessage(b"one")) + stream_bytes(UserMessage(b"two")), 1.0)

    assert speech(a) == [
        CloseStream(1),
        MessageReceived(address("b"), b"one", reliable=True),
    ]


# --- layers ----------------------------------------------------------------------------------


def test_only_the_opening_side_sends_the_label() -> None:
    a, (stream,) = joining("b", label=b"dc1")
    a.stream_opened(stream, 0.1)
    accepts(a, "c", now=0.1)
    a.stream_received(1, sealed(Ping(7, "a"), label=b"dc1", reply=False), 0.1)

    opening, answer = of(SendStream, drain(a))

    assert opening.data[:5] == b"\xf4\x03dc1"
    assert answer.data == stream_bytes(Ack(7))

    a.stream_received(stream, stream_bytes(push_pull(node("b"))), 0.2)

    assert of(JoinFinished, drain(a))[0].contacted == 1


@pytest.mark.parametrize("version", [1, 2])
def test_streams_are_encrypted_with_the_primary_key_of_the_moment(version: int) -> None:
    keyring = Keyring([KEY])
    a, (stream,) = joining(
        "b", protocol_version=version, options={"keyring": keyring, "entropy": nonces}
    )
    keyring.add(OTHER_KEY)
    keyring.use(OTHER_KEY)
    keyring.remove(KEY)

    a.stream_opened(stream, 0.1)
    (opening,) = of(SendStream, drain(a))

    expected = sealed(
        push_pull(a.node, join=True), keyring=Keyring([OTHER_KEY]), encryption_version=version - 1
    )
    assert opening.data == expected


def test_keys_may_rotate_while_a_stream_is_open() -> None:
    keyring = Keyring([KEY])
    a, (stream,) = joining("b", options={"keyring": keyring})
    answer = sealed(push_pull(node("b"), node("a")), keyring=Keyring([OTHER_KEY]))
    a.stream_received(stream, answer[:20], 0.1)

    keyring.add(OTHER_KEY)
    a.stream_received(stream, answer[20:], 0.2)

    assert of(JoinFinished, drain(a))[0].contacted == 1


def test_a_stream_with_a_removed_key_is_refused() -> None:
    keyring = Keyring([KEY])
    a, (stream,) = joining("b", options={"keyring": keyring})
    keyring.add(OTHER_KEY)
    keyring.use(OTHER_KEY)
    keyring.remove(KEY)

    a.stream_received(stream, sealed(push_pull(node("b")), keyring=Keyring([KEY])), 0.1)

    assert [event.reason for event in of(StreamRejected, drain(a))] == ["decrypt"]


def test_an_encrypted_join_to_a_seed_with_another_label_names_the_label() -> None:
    a, (stream,) = joining("b", label=b"dc1", options={"keyring": Keyring([KEY])})
    refusal = sealed(ErrorReply("label"), label=b"dc2", keyring=Keyring([KEY]))

    a.stream_received(stream, refusal, 0.1)

    assert "the same key and the same label" in of(JoinFinished, drain(a))[0].seeds[0].reason


def test_plain_streams_are_refused_only_where_encryption_is_required() -> None:
    reasons = []
    for verify_incoming in (True, False):
        a, (stream,) = joining(
            "b", verify_incoming=verify_incoming, options={"keyring": Keyring([KEY])}
        )
        tells(a, stream, push_pull(node("b"), node("a")), now=0.1)
        (finished,) = of(JoinFinished, drain(a))
        reasons.append(finished.seeds[0].reason)

    assert reasons == [
        "plaintext: the stream is not encrypted, but this member requires encryption",
        "",
    ]


def test_a_keyring_that_does_not_verify_outgoing_speaks_plainly() -> None:
    a, (stream,) = joining("b", verify_outgoing=False, options={"keyring": Keyring([KEY])})

    a.stream_opened(stream, 0.1)

    assert speech(a) == [Said(2, push_pull(a.node, join=True))]


def test_streams_are_compressed_where_the_configuration_says_so() -> None:
    a, (stream,) = joining("b", compression=True)

    a.stream_opened(stream, 0.1)
    (opening,) = of(SendStream, drain(a))

    assert opening.data == sealed(push_pull(a.node, join=True), compression=True)
