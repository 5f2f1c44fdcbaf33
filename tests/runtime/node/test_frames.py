"""Framing between nodes, however the bytes are split."""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.runtime.node.wire.framing import FRAME_BYTES_MAX, FrameParser, WireError, frame
from shoal.runtime.node.wire.messages import (
    decode_hello,
    decode_reply,
    decode_request,
    encode_reply,
)
from shoal.runtime.node.wire.responses import (
    Answer,
    Done,
    Gone,
    Opened,
    Oversized,
    Refused,
    Retry,
)


@given(st.lists(st.binary(max_size=30), max_size=6), st.integers(1, 9))
def test_frames_are_parsed_however_the_bytes_are_split(bodies: list[bytes], size: int) -> None:
    stream = b"".join(map(frame, bodies))
    parser = FrameParser()

    came = [
        body for at in range(0, len(stream), size) for body in parser.feed(stream[at : at + size])
    ]

    assert came == bodies


def test_oversized_frames_are_rejected_before_their_body_arrives() -> None:
    with pytest.raises(WireError):
        next(FrameParser().feed((FRAME_BYTES_MAX + 1).to_bytes(4, "big")))
    with pytest.raises(ValueError, match="at most"):
        frame(bytes(FRAME_BYTES_MAX + 1))


def test_a_large_request_may_arrive_together_with_the_handshake() -> None:
    parser = FrameParser(limit=5)
    came = parser.feed(frame(b"hello") + frame(b"a large request"))

    assert next(came) == b"hello"
    parser.limit = 100
    assert next(came) == b"a large request"


ANSWERS: list[Answer] = [
    Opened(7),
    Done(b"result"),
    Oversized(),
    Gone(),
    Refused("no"),
    Retry("later"),
    Retry("elsewhere", "n2"),
]


@pytest.mark.parametrize("answer", ANSWERS, ids=repr)
def test_replies_round_trip(answer: Answer) -> None:
    assert decode_reply(encode_reply(3, answer)[4:]) == (3, answer)


@given(st.binary(max_size=40))
def test_any_bytes_are_decoded_or_refused(data: bytes) -> None:
    for decode in (decode_reply, decode_hello, decode_request):
        with suppress(WireError):
            decode(data)
