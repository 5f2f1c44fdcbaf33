"""Fuzz targets for the data that a Raft server reads from peers, clients and its disk."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any
from zlib import crc32

import msgpack

from raft import AddLearner, Config, Persist, RaftError, SendMessage
from raft.codec import DecodeError, decode, decode_batch, decode_entries, encode, encode_batch
from raft.sessions import Close, Command, Execute, Register, Sessions, encode_request
from raft.testing import Cluster
from raft.wal import Recovery
from raft.wal.records import RecordKind, encode_body, encode_preamble, encode_record, segment_seed
from shoal.drivers.call_transport import framing
from tests.fuzz.campaign import Feed, Target

CONFIG = Config(
    payload_size_max=4096, snapshot_size_max=1 << 16, forwarding=True, trailing_entries=4
)


@cache
def messages() -> Sequence[bytes]:
    """Return sample Raft messages from a run with a crash, a new server and a snapshot transfer."""
    sent: dict[bytes, None] = {}

    def note(_: str, output: Any) -> None:
        if isinstance(output, SendMessage):
            sent[encode(output.message)] = None

    cluster = Cluster(seed=1, config=CONFIG, on_output=note)
    cluster.start(3)
    leader = cluster.elect()
    for number in range(12):
        cluster.propose(b"command %d" % number)
    cluster.read(leader)
    cluster.run(1.0)
    cluster.compact(leader)
    cluster.add("n4")
    cluster.change(AddLearner("n4"))
    cluster.run(3.0)
    cluster.crash(leader)
    cluster.run(5.0)
    return tuple(sent)[:: max(1, len(sent) // 300)]


def server() -> Feed:
    """Return a feed function that passes any decodable message to one of three servers."""
    cluster = Cluster(seed=2, config=CONFIG, check=False)
    cluster.start(3)
    cluster.elect("n1")
    cluster.propose(b"one", b"two")
    cluster.run(1.0)
    raft = cluster.machine("n1")
    now = 2.0

    def feed(data: bytes) -> str:
        nonlocal now
        now += 0.001
        told = []
        for read in (decode, decode_batch, decode_entries):
            try:
                found: Any = read(data)
            except DecodeError as error:
                told.append(str(error)[:40])
                continue
            if read is decode:
                raft.receive(found, now)
                told.append(type(found).__name__)
        while (output := raft.poll()) is not None:
            if isinstance(output, Persist):
                raft.persisted(output.seq, now)
            told.append(type(output).__name__)
        raft.check_invariants()
        return " ".join(told)

    return feed


@cache
def bodies() -> Sequence[bytes]:
    """Return sample bodies of write-ahead log records."""
    found: dict[bytes, None] = {}

    def note(_: str, output: Any) -> None:
        if isinstance(output, Persist):
            found[persisted(output)] = None

    cluster = Cluster(seed=1, config=CONFIG, on_output=note)
    cluster.start(3)
    cluster.elect()
    cluster.propose(b"one", b"two")
    cluster.run(2.0)
    return tuple(found)[:100]


def persisted(persist: Persist) -> bytes:
    """Return a `Persist` as the body of a record."""
    from raft.wal.records import Body  # noqa: PLC0415 - the only place that needs it

    return encode_body(Body(persist.hard_state, None, persist.truncate_from, persist.entries))


LOG_ID = bytes(16)


def disk() -> Feed:
    """Return a feed function that recovers a log with an arbitrary, checksummed second record."""
    preamble, seed = encode_preamble(LOG_ID, 1), segment_seed(LOG_ID, 1)
    first = encode_record(RecordKind.SEGMENT, bodies()[0], 1, 0, seed + len(preamble))
    begun = preamble + first

    def feed(data: bytes) -> str:
        told = []
        record = encode_record(RecordKind.PERSIST, data, 2, 1, seed + len(begun))
        for content in (data, begun + data, begun + record):
            recovery = Recovery()
            try:
                recovery.begin(1)
                recovery.feed(content)
                told.append(str(recovery.finish().last_number))
            except RaftError as error:
                told.append(f"{type(error).__name__} {str(error)[:40]}")
        return " ".join(told)

    return feed


def sessions() -> Feed:
    """Return a feed function that uses its input as a session request and as an exported table."""
    table = Sessions(sessions_max=8, retained_bytes_max=10_000)
    index = 0

    def feed(data: bytes) -> str:
        nonlocal index
        index += 1
        outcome = table.apply(index, data)
        if isinstance(outcome, Execute):
            table.executed(outcome.payload[:100])
        table.export()
        try:
            Sessions.restore(data)
        except (RaftError, ValueError) as error:
            return f"{type(outcome).__name__} {str(error)[:40]}"
        return type(outcome).__name__

    return feed


@cache
def requests() -> Sequence[bytes]:
    """Return sample client requests and an exported session table."""
    table = Sessions()
    wanted: list[Register | Command | Close] = [
        Register(),
        Command(1, 1, 1, b"add 1"),
        Command(1, 2, 1, b"add 2"),
        Close(1),
    ]
    encoded = [encode_request(each) for each in wanted]
    for index, request in enumerate(encoded[:3], 1):
        if isinstance(table.apply(index, request), Execute):
            table.executed(b"done")
    return [*encoded, table.export()]


def batches() -> Sequence[bytes]:
    """Return sample messages, individually and batched in one frame."""
    alone = messages()
    joined = encode_batch([("group", decode(each)) for each in alone[:20]])
    return [*alone, joined, bytes(msgpack.packb([]))]


def call_records() -> Sequence[bytes]:
    """Return sample bodies of a `CallTransport`, without their headers."""
    queue = framing.SendQueue(1 << 20)
    for count in range(1, 60, 4):
        queue.add(b"".join(messages()[:count]))
    samples = []
    while queue:
        samples.append(framing.encode_body(queue.take(framing.SIZE_MIN))[6:])
    return samples


def reassembler() -> Feed:
    """Return a feed function that also tries each input behind a valid header."""
    receiver = framing.Reassembler(1 << 14)

    def feed(data: bytes) -> str:
        outcomes = []
        for header in b"\xc1", b"\xc1\x01" + crc32(data).to_bytes(4):
            try:
                outcomes.append(str(len(list(receiver.receive(header + data, 0)))))
            except framing.MalformedBody as error:
                outcomes.append(str(error)[:12])
        assert 0 <= receiver.size <= 1 << 14
        return " ".join(outcomes)

    return feed


TARGETS = {
    "raft": Target("messages to a server", batches, server),
    "raft-calls": Target("bodies of a `CallTransport`", call_records, reassembler),
    "raft-log": Target("the log on disk", bodies, disk),
    "raft-sessions": Target("requests and tables of sessions", requests, sessions),
}
