"""The HTTP/2 server, tested with PyPI's `h2` client and with malformed frames."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

import h2.connection
import h2.events
import hpack
import pytest
from h2.settings import SettingCodes
from hypothesis import given
from hypothesis import strategies as st

from shoal.runtime.servers.etcd.http2.connection import Connection
from shoal.runtime.servers.etcd.http2.frames import (
    HEADERS,
    PING,
    PREFACE,
    PUSH_PROMISE,
    SETTINGS,
    WINDOW_UPDATE,
    frame,
    number_frame,
)
from shoal.runtime.servers.etcd.http2.headers import (
    Header,
    HeaderReader,
    HeadersMalformed,
    write_headers,
)
from shoal.runtime.servers.etcd.http2.sending import Stream

HEAD = write_headers([(b":status", b"200")])
TRAILER = write_headers([(b"grpc-status", b"0")])
REQUEST = [(":method", "POST"), (":scheme", "http"), (":path", "/a"), (":authority", "x")]


class Echo:
    """Responds to each request with the request's body, repeated twice."""

    def __init__(self) -> None:
        self.sent: list[bytes] = []
        self.server = Connection(self, self.sent.append, lambda: None)
        self.bodies: dict[int, bytes] = {}
        self.reset: list[int] = []
        self.paths: list[bytes | None] = []

    def began(self, stream: Stream, headers: Sequence[Header]) -> None:
        self.paths.append(dict(headers).get(b":path"))
        self.bodies[stream.id] = b""

    def received(self, stream: Stream, data: bytes) -> None:
        self.bodies[stream.id] += data
        self.server.taken(stream)
        if stream.has_ended:
            body = self.bodies[stream.id] * 2
            self.server.sender.send(stream, body, head=HEAD, trailer=TRAILER)

    def was_reset(self, stream: Stream) -> None:
        self.reset.append(stream.id)


def exchange(bodies: Sequence[bytes], window: int, rng: Random) -> dict[int, bytes]:
    """Send concurrent requests in chunks of random sizes; return the response bodies."""
    echo, client = Echo(), h2.connection.H2Connection()
    client.initiate_connection()
    client.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: window})
    waiting = {}
    for body in bodies:
        number = client.get_next_available_stream_id()
        client.send_headers(number, REQUEST)
        waiting[number] = body
    answers = dict.fromkeys(waiting, b"")
    is_first = True
    while True:
        for number, body in list(waiting.items()):
            size = min(client.local_flow_control_window(number), 16_384, len(body))
            if size or not body:
                client.send_data(number, body[:size], end_stream=size == len(body))
                waiting[number] = body[size:]
                if size == len(body):
                    del waiting[number]
        data = client.data_to_send()
        if is_first:
            data, is_first = data.removeprefix(PREFACE), False
        while data:
            cut = rng.randrange(1, len(data) + 1)
            echo.server.receive(data[:cut])
            data = data[cut:]
        echo.server.sender.flush()
        received, echo.sent[:] = b"".join(echo.sent), []
        if not received and not waiting:
            assert echo.paths == [b"/a"] * len(bodies)
            return answers
        for event in client.receive_data(received):
            if isinstance(event, h2.events.DataReceived):
                answers[event.stream_id] += event.data
                client.acknowledge_received_data(event.flow_controlled_length, event.stream_id)


@pytest.mark.slow
@given(
    sizes=st.lists(st.sampled_from([0, 1, 5, 16_384, 16_385, 70_000, 200_000]), min_size=1),
    window=st.sampled_from([1_000, 65_535, 1 << 20]),
    seed=st.integers(0, 1000),
)
def test_every_answer_arrives_whole_whatever_the_windows_are(
    sizes: list[int], window: int, seed: int
) -> None:
    bodies = [bytes([number % 256]) * size for number, size in enumerate(sizes)]

    answers = exchange(bodies, window, Random(seed))

    assert list(answers.values()) == [body * 2 for body in bodies]


@given(st.binary(max_size=300))
def test_arbitrary_client_bytes_raise_no_exception(data: bytes) -> None:
    echo = Echo()

    echo.server.receive(frame(SETTINGS, 0, 0) + data)


@given(st.integers(0, 12), st.integers(0, 255), st.integers(0, 5), st.binary(max_size=40))
def test_arbitrary_client_frames_raise_no_exception(
    kind: int, flags: int, stream: int, payload: bytes
) -> None:
    echo = Echo()
    echo.server.receive(frame(HEADERS, 4, 1, hpack.Encoder().encode(REQUEST)))

    echo.server.receive(frame(kind, flags, stream, payload))


@pytest.mark.parametrize(
    "wrong",
    [
        frame(PING, 0, 0, b"short"),
        frame(PUSH_PROMISE, 4, 1, bytes(4)),
        number_frame(WINDOW_UPDATE, 0, 0),
        frame(HEADERS, 4, 2, b"\x82"),
        frame(HEADERS, 4, 1, b"\xff\xff\xff\xff\xff"),
        b"\xff" * 9,
    ],
)
def test_a_protocol_violation_is_reported_and_the_client_disconnected(wrong: bytes) -> None:
    echo = Echo()

    echo.server.receive(wrong)

    client = h2.connection.H2Connection()
    client.initiate_connection()
    events = client.receive_data(b"".join(echo.sent))
    assert echo.server.is_over
    assert isinstance(events[-1], h2.events.ConnectionTerminated)
    assert events[-1].error_code


texts = st.binary(max_size=30)
headers = st.lists(st.tuples(texts.filter(bool), texts, st.booleans()), max_size=8)


@pytest.mark.slow
@given(st.lists(headers, max_size=8), st.booleans())
def test_headers_are_read_as_the_client_wrote_them(
    blocks: list[list[tuple[bytes, bytes, bool]]], huffman: bool
) -> None:
    encoder, reader = hpack.Encoder(), HeaderReader()

    for block in blocks:
        encoded = encoder.encode(block, huffman=huffman)

        assert reader.read(encoded) == [(name, value) for name, value, _ in block]


def test_headers_beyond_the_limit_are_refused() -> None:
    with pytest.raises(HeadersMalformed, match="headers exceed 65536 bytes"):
        HeaderReader().read(write_headers([(b"a", b"." * 70_000)]))
