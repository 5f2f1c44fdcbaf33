"""The wire format, and streams that violate it."""

import asyncio
from random import Random
from zlib import crc32

import pytest

from shoal.drivers.call_transport.framing import Part, SendQueue, encode_body
from shoal.drivers.tcp_transport.frames import (
    BODY,
    DATA_MAX,
    PING,
    PONG,
    REFUSAL,
    FrameReader,
    Greeting,
    frame,
    read_greeting,
)
from tests.support.call_transports import noise
from tests.support.raft_drivers import virtual
from tests.support.tcp_transports import (
    PLAINTEXT,
    connect,
    deliver,
    impostor,
    keyed,
    running,
    until,
    warnings,
)

pytestmark = pytest.mark.slow
FROM_A = b"shoal-raft\x01\x00\x04\x01a\x01b"
FROM_B = b"shoal-raft\x01\x00\x03\x01b\x00"


@virtual
async def test_the_bytes_are_those_of_the_reference(cluster):
    async with running("b") as b:
        with_later_fields = b"shoal-raft\x01\x00\x06\x01a\x01b??"
        raw = await connect(with_later_fields + b"\x00\x00\x00\x02hi\x01\x00\x00\x00")
        await asyncio.sleep(0.5)
        assert (raw.data, b.received) == (FROM_B + b"\x02\x00\x00\x00", [b"hi"])
    async with impostor(FROM_B) as connections, running("a") as a:
        a.send("b", b"first")
        await asyncio.sleep(0.5)
        a.send("b", b"hi")
        await asyncio.sleep(0.7)
        record = b"\x00\x00\x00\x00\x05first"
        first = b"\x00\x00\x00\x10\xc1\x01" + crc32(record).to_bytes(4) + record
        assert connections[0].data == FROM_A + first + b"\x00\x00\x00\x02hi\x01\x00\x00\x00"


@pytest.mark.parametrize(
    ("data", "cause", "response"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "it is not a TcpTransport: it sent b'GET / HTTP", FROM_B),
        (b"q\n", "it is not a TcpTransport: it sent b'q\\n'", FROM_B),
        (b"shoal-raft\x02\x00\x00", "it uses another protocol version: 2, not 1", FROM_B),
        (b"shoal-raft\x01\x03\xf4", "its greeting is too long: 1025 bytes", FROM_B),
        (b"shoal-raft\x01\x00\x02\x01a", "its greeting is malformed", FROM_B),
        (FROM_A + b"\x00\x20\x00\x01", "a frame is too long: 2097153 bytes", None),
        (FROM_A + frame(9), "it sent an unexpected frame: kind 9", None),
        (FROM_A + frame(BODY, b"\xc1\x01"), "a body was rejected: its header is truncated", None),
    ],
    ids=range(8),
)
@virtual
async def test_a_foreign_stream_is_closed_with_one_warning(cluster, caplog, data, cause, response):
    async with running("b"):
        for _ in range(3):
            raw = await connect(data)
            assert await until(lambda: raw.is_closed) < 0.1  # noqa: B023

    (warning,) = warnings(caplog, "b")
    assert "127.0.0.1:" in warning
    assert cause in warning
    assert raw.data == (response or FROM_B + frame(REFUSAL, cause.encode()))


@virtual
async def test_an_http_request_to_a_tls_port_learns_nothing(cluster, caplog):
    async with running("b", **keyed()):
        raw = await connect(b"GET / HTTP/1.1\r\n\r\n")
        await until(lambda: raw.is_closed, 1)

    assert raw.data == b"\x15\x03\x03\x00\x02\x02\x0a"
    assert "it is not a TcpTransport with TLS: it sent b'GET /" in warnings(caplog, "b")[0]


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (b"shoal-raft\x02\x00\x00", "it uses another protocol version: 2, not 1"),
        (FROM_B + frame(PONG), "it sent an unexpected frame: kind 2"),
        (FROM_B + frame(BODY), "it sent an unexpected frame: kind 0"),
        (FROM_B + frame(REFUSAL, b"\n" * 9999), "it closed the connection: " + repr("\n" * 200)),
    ],
    ids=range(4),
)
@virtual
async def test_a_foreign_response_is_closed_with_a_warning(cluster, caplog, response, cause):
    async with impostor(response) as connections, running("a") as a:
        a.send("b", b"x")
        await until(lambda: connections and connections[0].is_closed, 1)

    assert warnings(caplog, "a") == [f"cannot send to 'b' at 127.0.0.1:7002: {cause}"]


@virtual
async def test_empty_probes_are_not_logged(cluster, caplog):
    async with running("b", **keyed()):
        (await connect()).stream.close()
        (await connect()).stream.abort()
        idle = await connect()

        assert 5 <= await until(lambda: idle.is_closed) < 6.1
        assert not caplog.messages


@virtual
async def test_unfinished_handshakes_are_limited_in_number_and_time(cluster, caplog):
    async with running("a") as a, running("b") as b:
        await deliver(a, b)
        strangers = [await connect() for _ in range(300)]
        slow = [await connect(b"shoal-raft\x01\x03\x00") for _ in range(10)]
        await asyncio.sleep(0.1)
        assert [it.is_closed for it in strangers + slow] == [True] * 182 + [False] * 128
        assert await deliver(a, b, b"meanwhile") < 0.2
        assert await deliver(b, b, b"a new connection") < 0.2
        for _ in range(6):
            slow[0].stream.write(b"x")
            await asyncio.sleep(1)

        assert all(it.is_closed for it in strangers + slow)
        assert [each.rpartition(": ")[2] for each in warnings(caplog, "b")] == [
            "more than 128 handshakes are incomplete",
            "the handshake took more than 5 election timeouts",
        ]


@virtual
async def test_greeted_connections_are_limited_for_each_name(cluster):
    async with running("b"):
        known = [await connect(name="a") for _ in range(5)]
        unknown = [await connect(name=f"x{number}") for number in range(20)]
        await asyncio.sleep(0.1)

        assert [it.is_closed for it in known] == [True] * 3 + [False] * 2
        assert [it.is_closed for it in unknown] == [True] * 4 + [False] * 16


@virtual
async def test_incomplete_messages_use_limited_memory_and_expire(cluster):
    async with running("b") as b:
        raw, reassembler = await connect(name="a"), b._listener.reassembler
        for number in range(70):
            first, _ = Part(b"%9d" % number * 200_000, False).split(2048)
            raw.stream.write(frame(BODY, encode_body([first])))
            await asyncio.sleep(0.05)
        assert 60 << 20 < reassembler.size <= 64 << 20
        await asyncio.sleep(22)

        assert reassembler.size == 0


@virtual
async def test_a_peer_that_does_not_read_its_pongs_is_closed(cluster, caplog):
    async with running("b"):
        raw = await connect(name="a")
        raw.stream.pause_reading()
        raw.stream.write(frame(PING) * 200_000)
        await until(lambda: caplog.messages, 1)
        raw.stream.abort()

    assert warnings(caplog, "b")[0].endswith("it does not read the responses to its pings")


@virtual
async def test_a_peer_that_answers_pings_without_reading_is_closed(cluster, caplog):
    async with impostor(FROM_B) as connections, running("a") as a:
        a.send("b", b"x")
        await asyncio.sleep(0.1)
        connections[0].stream.pause_reading()
        for _ in range(200):
            a.send("b", bytes(1 << 20))
            connections[0].stream.write(frame(PONG))
            await asyncio.sleep(0.001)
            if caplog.messages:
                break

        assert warnings(caplog, "a")[0].endswith("it sent an unexpected frame: kind 2")


def pieces(rng, data):
    cuts = sorted(rng.sample(range(len(data) + 1), min(rng.randrange(6), len(data))))
    return [data[start:end] for start, end in zip([0, *cuts], [*cuts, None], strict=True)]


def valid_stream(rng):
    """Return the bytes of a connection from "a", and its messages."""
    messages = [
        b"m" + rng.randbytes(rng.choice([0, 9, 700, 5000])) for _ in range(rng.randrange(5))
    ]
    stream, queue = FROM_A, SendQueue(1 << 20)
    for message in messages:
        if rng.random() < 0.5:
            stream += frame(BODY, message)
        else:
            queue.add(message)
        while queue:
            stream += frame(BODY, encode_body(queue.take(2048))) + frame(PING) * rng.randrange(2)
    return stream, messages


def damage(rng, stream):
    at = rng.randrange(min(len(stream), rng.choice([30, 100, 1 << 20])))
    junk = rng.randbytes(rng.choice([1, 1, 4, 2000]))
    body = b"\xc1" + encode_body([Part(junk, False)])[1:]
    return rng.choice(
        [
            junk,
            b"\x16\x03\x01" + junk,
            stream[:at] + junk + stream[at:],
            stream[:at] + junk + stream[at + len(junk) :],
            stream[:at] + stream[at + 1 :],
            stream + frame(rng.randrange(5), rng.choice([junk, body[:-1], body])),
        ]
    )


def test_frames_survive_any_segmentation(seed):
    rng = Random(seed)
    for _ in range(200):
        frames = [(rng.randrange(4), noise(rng.choice([0, 1, 5, 300]))) for _ in range(5)]
        reader, stream = FrameReader(), b"".join(frame(*each) for each in frames)
        assert [each for piece in pieces(rng, stream) for each in reader.read(piece)] == frames
    greeting = Greeting("é" * 127, "b" * 255)
    data = greeting.encode()
    assert not any(read_greeting(data[:end]) for end in range(len(data)))
    assert read_greeting(data + b"rest") == (greeting, b"rest")
    assert FrameReader().read(frame(BODY, bytes(DATA_MAX))) == [(BODY, bytes(DATA_MAX))]


async def write_in_pieces(rng, raw, data):
    for piece in pieces(rng, data):
        if not raw.stream.is_closing():
            raw.stream.write(piece)
        await asyncio.sleep(0.01)


@pytest.mark.parametrize("security", [PLAINTEXT, keyed()], ids=["plaintext", "tls"])
@virtual
async def test_random_and_truncated_streams_never_raise(cluster, caplog, seed, security):
    rng, errors = Random(seed), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    async with running("a", **security) as a, running("b", **security) as b:
        for _ in range(150):
            (stream, messages), raw = valid_stream(rng), await connect()
            is_damaged, end = rng.random() < 0.6, rng.choice([None, rng.randrange(len(stream))])
            await write_in_pieces(rng, raw, (damage(rng, stream) if is_damaged else stream)[:end])
            rng.choice([raw.stream.close, raw.stream.abort])()
            await asyncio.sleep(0.01)
            if security is not PLAINTEXT:
                assert not b.received
            elif not is_damaged:
                assert b.received == (messages if end is None else messages[: len(b.received)])
            b.received.clear()
        assert not b._listener._group_of
        await deliver(a, b)

    assert not errors
    assert len(caplog.messages) < 30
    assert not any(each.exc_info for each in caplog.records)


@pytest.mark.parametrize("security", [PLAINTEXT, keyed()], ids=["plaintext", "tls"])
@virtual
async def test_random_and_truncated_responses_never_raise(cluster, caplog, seed, security):
    rng, errors = Random(seed), []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
    async with running("a", **security) as a:
        async with impostor(b"") as connections:
            for _ in range(100):
                a.send("b", noise(rng.choice([1, 20_000])))
                await until(lambda: connections, 1)
                raw, stream = connections.pop(), FROM_B + frame(PONG) * rng.randrange(4)
                await write_in_pieces(rng, raw, damage(rng, stream)[: rng.choice([None, 12, 18])])
                raw.stream.abort()
                await asyncio.sleep(0.01)
        async with running("b", **security) as b:
            await deliver(a, b)

    assert not errors
    assert not any(each.exc_info for each in caplog.records)
