import tracemalloc
from contextlib import suppress
from random import Random
from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.codec import encode
from raft.messages import Propose
from shoal.drivers.call_transport.framing import MalformedBody, Reassembler, SendQueue, encode_body
from tests.support.call_transports import noise

SIZES = st.lists(st.integers(0, 1100) | st.integers(0, 20_000), max_size=8)
LIMITS = st.integers(1024, 9000)


def drain(queue, limit):
    bodies = []
    while queue:
        bodies.append(encode_body(queue.take(limit)))
    return bodies


def pack(messages, limit=1024):
    queue = SendQueue(1 << 30)
    for message in messages:
        queue.add(message)
    return drain(queue, limit)


def unpack(bodies, receiver=None, now=0):
    receiver = receiver or Reassembler(1 << 30)
    return [message for body in bodies for message in receiver.receive(body, now)]


def seal(records):
    return b"\xc1\x01" + crc32(records).to_bytes(4) + records


def test_the_format_is_stable():
    assert pack([b"ab", b""]) == [seal(b"\0\0\0\0\2ab\0\0\0\0\0")]
    bodies = pack([bytes(range(250)) * 5])
    assert [(len(body), crc32(body)) for body in bodies] == [(819, 2628066430), (789, 3832722611)]


@given(SIZES, st.integers())
def test_messages_keep_their_order_across_retries_and_changing_limits(sizes, seed):
    rng = Random(seed)
    messages = [rng.randbytes(size) for size in sizes]
    queue = SendQueue(1 << 30)
    for message in messages:
        queue.add(message)
    bodies = []
    while queue:
        parts = queue.take(limit := rng.randint(1024, 5000))
        assert len(encode_body(parts)) <= limit
        if rng.random() < 0.3:
            queue.put_back(parts)
        else:
            bodies.append(encode_body(parts))
    assert unpack(bodies) == messages


@given(SIZES, LIMITS, LIMITS, st.integers())
def test_faults_never_cause_a_wrong_message(sizes, limit, other_limit, seed):
    rng = Random(seed)
    first, second = ([rng.randbytes(size) for size in sizes] for _ in range(2))
    # The second sender, or a restarted one, has messages of the same sizes, and loses bodies.
    bodies = pack(first, limit) + [it for it in pack(second, other_limit) if rng.random() < 0.8]
    for body in rng.choices(bodies, k=len(bodies)):
        at = rng.randrange(1, len(body))
        bodies += body, body[:at], body[:at] + bytes([body[at] ^ 1]) + body[at + 1 :]
    rng.shuffle(bodies)
    receiver = Reassembler(1 << 30)
    received = set()
    for body in bodies:
        with suppress(MalformedBody):
            received.update(receiver.receive(body, 0))
    assert set(first) <= received <= {*first, *second}


def test_a_retransmission_with_other_edges_fills_the_gaps():
    first, second = (edge + noise(20_000) + edge for edge in (b"1", b"2"))
    assert unpack(pack([first])[::2] + pack([second])[1::2]) == [second]


@given(st.lists(st.integers(1024, 5000), min_size=2, max_size=6), st.integers())
def test_messages_with_equal_blocks_all_arrive_in_any_order(limits, seed):
    messages = [b"%d" % sender + noise(10_000) for sender in range(len(limits))]
    bodies = [
        body for each in zip(messages, limits, strict=True) for body in pack(each[:1], each[1])
    ]
    Random(seed).shuffle(bodies)
    receiver = Reassembler(1 << 30)
    assert set(unpack(bodies, receiver)) == set(messages)
    receiver.expire(1)
    assert receiver.size == 0


def test_fragments_with_many_edges_take_bounded_memory_and_yield_bounded_bytes():
    copies = [pack([number.to_bytes(2) + noise(10_000)]) for number in range(200)]
    firsts = [bodies[0] for bodies in copies]
    receiver = Reassembler(50_000)
    unpack(firsts[:20], receiver)
    assert receiver.size > 20 * 256
    assert sum(map(len, unpack(copies[0] + firsts[::-1], receiver))) <= 10_002 + 50_000
    assert receiver.size <= 50_000


def test_urgent_messages_overtake_the_others_without_starving_them():
    queue = SendQueue(1 << 30)
    queue.add(noise(5000))
    for _ in range(1000):
        queue.add(b"heartbeat", is_urgent=True)
    assert 0 < unpack(drain(queue, 4096)).index(noise(5000)) < 1000


def test_a_full_queue_accepts_only_urgent_messages():
    queue = SendQueue(10_000)
    for _ in range(3):
        for _ in range(100):
            queue.add(noise(6000))
        queue.add(b"heartbeat", is_urgent=True)
        assert unpack(drain(queue, 1024)) == [b"heartbeat", noise(6000), noise(6000)]


def test_incomplete_messages_take_bounded_memory():
    bodies = [pack([noise(size)])[0] for size in range(1100, 1600)]
    receiver = Reassembler(50_000)
    tracemalloc.start()
    unpack(bodies, receiver)
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert used < 100_000
    assert unpack(pack([noise(30_000)]), receiver) == [noise(30_000)]


def test_only_messages_without_recent_fragments_expire():
    old, recent = pack([noise(3000)]), pack([noise(4000)])
    receiver = Reassembler(1 << 30)
    unpack([recent[0], old[0]], receiver, now=1)
    unpack([recent[1]], receiver, now=3)
    receiver.expire(2)
    assert unpack(old[1:] + recent[2:], receiver) == [noise(4000)]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"\xc1", "header is truncated"),
        (b"\xc1\x02\0\0\0\0", "version is 2"),
        (seal(b"") + b"x", "checksum"),
        (seal(b"\0\0"), "record is truncated"),
        (seal(b"\0\xff\xff\xff\xff"), "record is truncated"),
        (seal(b"\2\0\0\2\0" + bytes(512)), "kind 2"),
        (seal(b"\1\0\0\0\1x"), "kind 1 and 1 bytes"),
        (seal(b"\1\0\0\2\0" + bytes(512)), "digest"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_body_is_explained(body, reason):
    with pytest.raises(MalformedBody, match=reason):
        unpack([body])


def test_a_body_with_too_many_records_is_refused_before_its_first_message():
    with pytest.raises(MalformedBody, match="more than 10000 records"):
        next(Reassembler(1 << 30).receive(seal(bytes(1_000_000)), 0))


def test_a_sender_stays_within_the_limit_of_records():
    assert [len(unpack([body])) for body in pack([b"x"] * 10_001, 1 << 20)] == [10_000, 1]


def test_the_edges_hold_the_request_id_after_server_ids_of_50_bytes():
    first, second = (
        encode(Propose("a" * 50, "b" * 50, 2**60, 2**60 + n, (noise(20_000),))) for n in range(2)
    )
    assert unpack(pack([first])[::2] + pack([second])[1::2]) == [second]
