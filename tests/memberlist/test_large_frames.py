"""Reliable messages and state exchanges whose size is close to a stream limit."""

import random
from typing import Any
from unittest.mock import Mock

import pytest

from memberlist import (
    Keyring,
    Memberlist,
    MessageDelivered,
    MessageFailed,
    MessageReceived,
    SendStream,
    UserStateReceived,
)
from memberlist.wire import codec, lzw
from memberlist.wire.codec import encode_compressed
from memberlist.wire.streams import encode_user_message
from tests.memberlist.stream_vocabulary import KEY, Wire, accepts
from tests.memberlist.vocabulary import drain, machine, of

LIMIT = 4096


def noise(size: int) -> bytes:
    return random.Random(1).randbytes(size)


def expanding(size: int) -> bytes:
    """Return data that LZW enlarges, although it does not look random."""
    return bytes(byte & 63 for byte in noise(size))


def member(name: str, *, encrypted: bool, state: bytes = b"", **changes: Any) -> Memberlist:
    options = {
        "keyring": Keyring([KEY] if encrypted else []),
        "entropy": random.Random(name).randbytes,
        "user_state": lambda _: state,
    }
    config: dict[str, Any] = {"frame_size_max": LIMIT, "compression": True} | changes
    return machine(name, knows={"a", "b"} - {name}, fresh=True, options=options, **config)


def send(a: Memberlist, b: Memberlist, payload: bytes) -> tuple[bytes, bool, Any]:
    """Return the frame, whether the payload arrived, and the outcome that the sender reports.

    The receiver's error response is dropped, as happens when a TCP connection is reset.
    """
    number = a.message("b", payload, 1.0, reliable=True)
    a.stream_opened(number, 1.0)
    (frame,) = of(SendStream, drain(a))
    b.stream_received(accepts(b, "a", now=1.0), frame.data, 1.0)
    a.stream_closed(number, 1.0)
    arrived = [each.payload for each in of(MessageReceived, drain(b))] == [payload]
    return frame.data, arrived, drain(a)[-1]


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_message_that_compression_expands_beyond_the_limit_arrives(encrypted: bool) -> None:
    a, b = (member(name, encrypted=encrypted) for name in "ab")

    assert send(a, b, expanding(4000))[1:] == (True, MessageDelivered(2, "b"))


@pytest.mark.parametrize("encrypted", [False, True])
def test_user_state_that_compression_expands_beyond_the_limit_arrives(encrypted: bool) -> None:
    state = noise(3600)
    wire = Wire(*(member(name, encrypted=encrypted, state=state) for name in "ab"))

    wire.call("a", "join", [wire["b"].node.address])

    for name in "ab":
        assert [each.state for each in of(UserStateReceived, wire.events[name])] == [state]


@pytest.mark.parametrize("reliable", [False, True])
@pytest.mark.parametrize(
    ("payload", "passes"), [(noise(1000), 0), (expanding(1000), 1)], ids=["random", "other"]
)
def test_only_a_payload_that_looks_random_skips_lzw(
    payload: bytes, passes: int, reliable: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = (member(name, encrypted=False) for name in "ab")
    monkeypatch.setattr(codec, "compress", compress := Mock(wraps=lzw.compress))

    if reliable:
        assert send(a, b, payload)[1]
    else:
        a.message("b", payload, 1.0)
        assert len(drain(a)) == 1

    assert compress.call_count == passes


@pytest.mark.parametrize(
    "payload",
    [
        b"".join(noise(4096)[at : at + 256].ljust(2048, b"\0") for at in range(0, 4096, 256)),
        bytes(range(256)) * 100,
        noise(10_000).hex().encode(),
    ],
    ids=["padded records", "every byte equally often", "hexadecimal"],
)
def test_a_payload_that_is_only_partly_random_is_compressed(payload: bytes) -> None:
    a, b = (member(name, encrypted=False, frame_size_max=1 << 20) for name in "ab")

    frame, arrived, _ = send(a, b, payload)

    assert arrived
    assert len(frame) < 0.7 * len(payload)


def test_a_frame_is_compressed_up_to_exactly_the_limit() -> None:
    payload = expanding(2000)
    plain = encode_user_message(payload)
    compressed = encode_compressed(plain)
    size = len(compressed) - 1  # The limit excludes the type byte.

    for limit, expected in ((size, compressed), (size - 1, plain)):
        a, b = (member(name, encrypted=False, frame_size_max=limit) for name in "ab")
        assert send(a, b, payload)[:2] == (expected, True)


@pytest.mark.parametrize("encrypted", [False, True])
def test_a_message_beyond_the_decompression_limit_is_sent_uncompressed(encrypted: bool) -> None:
    a, b = (member(name, encrypted=encrypted, stream_decompressed_max=1024) for name in "ab")

    assert send(a, b, bytes(2000))[1:] == (True, MessageDelivered(2, "b"))


@pytest.mark.parametrize("compression", [False, True])
@pytest.mark.parametrize("protocol_version", [1, 2])
def test_the_outcome_matches_the_delivery_around_the_limit(
    compression: bool, protocol_version: int
) -> None:
    config: dict[str, Any] = {"compression": compression, "protocol_version": protocol_version}
    arrivals = set()
    for size in range(LIMIT - 64, LIMIT - 40):
        a, b = (member(name, encrypted=True, **config) for name in "ab")

        _, arrived, outcome = send(a, b, noise(size))

        failed = MessageFailed(2, "b", "too-large")
        assert outcome == (MessageDelivered(2, "b") if arrived else failed)
        arrivals.add(arrived)
    assert arrivals == {False, True}


def test_an_oversized_frame_still_reaches_a_receiver_with_a_higher_limit() -> None:
    a, b = member("a", encrypted=True), member("b", encrypted=True, frame_size_max=2 * LIMIT)

    assert send(a, b, noise(LIMIT))[1]
