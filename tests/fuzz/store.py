"""Fuzz targets for the data that the store reads from clients, peers, its log and snapshots."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cache
from random import Random
from typing import Any

from hypothesis import HealthCheck, Phase, given, seed, settings

from kvstore import Put, SessionOpen, Store, seconds
from kvstore.acl.language import parse_rules
from kvstore.codec.codec import decode_result, encode_command, encode_result, read_command
from kvstore.errors import DecodeError, RulesError
from kvstore.snapshots.frames import FOOTER, FrameWriter
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.testing import strategies
from raft import Config, Configuration, Persist
from raft.sessions import Command, Register, encode_request
from raft.statemachine.replicated.state import CannotApply, request_entry
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.framing import FrameParser, WireError
from shoal.runtime.node.wire.messages import (
    Hello,
    RequestKind,
    decode_hello,
    decode_reply,
    decode_request,
    encode_hello,
    encode_reply,
)
from shoal.runtime.node.wire.messages import encode_request as encode_ask
from shoal.runtime.node.wire.responses import Done, Refused, Retry
from tests.fuzz.campaign import Feed, Target
from tests.support.log_entries import upkeep_entry


@cache
def commands() -> Sequence[bytes]:
    """Return commands of every kind."""
    found: dict[bytes, None] = {}

    @seed(1)
    @settings(
        max_examples=400,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(strategies.commands())
    def gather(command: Any) -> None:
        found[encode_command(command, now=1000, actor="a")] = None

    gather()
    return tuple(found)


def store() -> Feed:
    """Return a feed function that decodes a command, applies it and encodes the result."""
    kept = Store()
    for number in range(20):
        kept.apply(Put(f"key/{number}", b"value"))
    index = 100

    def feed(data: bytes) -> str:
        nonlocal index
        index += 1
        command, now, actor = read_command(data)
        encode_result(kept.query(command, actor=actor))
        result = kept.apply(command, index=index, now=now, actor=actor).result
        encode_result(result)
        try:
            decode_result(data)
        except DecodeError as error:
            return f"{type(result).__name__} {str(error)[:40]}"
        return type(result).__name__

    return feed


def resealed(data: bytes) -> bytes:
    """Return `data` as a snapshot with correct checksums, regardless of its frames' contents."""
    writer = FrameWriter()
    pieces, at = [writer.begin()], 8
    while at < len(data) and data[at] != FOOTER:
        end = at + 6 + int.from_bytes(data[at + 2 : at + 6], "big")
        pieces.append(writer.frame(data[at], data[at + 6 : end]))
        at = end + 4
    return b"".join([*pieces, writer.end(data[at + 38 : -4])])


def snapshots() -> Feed:
    """Return a feed function that restores a snapshot, with and without repaired checksums."""

    def feed(data: bytes) -> str:
        told = []
        for content in (data, resealed(data)):
            reader = SnapshotReader(Store.importer)
            try:
                reader.feed(content)
                reader.finish()
                told.append("whole")
            except DecodeError as error:
                told.append(str(error)[:60])
        return " ".join(told)

    return feed


@cache
def stored() -> Sequence[bytes]:
    """Return snapshots of small stores with varied contents."""
    found = []
    for part in range(8):
        kept = Store()
        kept.apply(SessionOpen(ttl=seconds(10)), now=0)
        for data in commands()[part::8]:
            command, now, actor = read_command(data)
            kept.apply(command, now=now, actor=actor)
        found.append(b"".join(SnapshotWriter(kept.view())))
    return found


def replica() -> Feed:
    """Return a feed function that passes each input to a replica as a log entry and a read."""
    one = Replica()
    one.apply(1, request_entry(encode_request(Register()), 0))
    index = 1

    def feed(data: bytes) -> str:
        nonlocal index
        index += 2
        command = encode_request(Command(1, index, index, data))
        try:
            first = one.apply(index, data)
        except CannotApply as error:  # an entry of a later release; a client's bytes never are
            first = error
        answers = (
            first,
            one.apply(index + 1, request_entry(command, index)),
            one.query(data),
        )
        return f"{one.digest and ''}{' '.join(type(each).__name__ for each in answers)}"

    return feed


def entries() -> Sequence[bytes]:
    """Return sample log entries from clients and leaders."""
    upkeep = upkeep_entry(Put("a", b"b"), 5)
    requests = [encode_request(Command(1, 1, 1, each)) for each in commands()]
    return [upkeep, *commands(), *(request_entry(each, 1000) for each in requests)]


def composite() -> Feed:
    """Return a feed function that sends client requests and reads to a `ReplicatedStore`."""
    machine = ReplicatedStore("n1", Config(), rng=Random(1), now=0.0)
    machine.bootstrap(Configuration(voters=("n1",)), 0.0)
    now = 0.0

    def settle() -> str:
        told = []
        while (output := machine.poll()) is not None:
            if isinstance(output, Persist):
                machine.persisted(output.seq, now)
            told.append(type(getattr(output, "answer", output)).__name__)
        return " ".join(told)

    while machine.raft.leader is None:
        now = machine.next_timeout() or now
        machine.handle_timeout(now)
        settle()

    def feed(data: bytes) -> str:
        nonlocal now
        now += 0.01
        machine.execute(data, now)
        machine.query(data, now)
        machine.handle_timeout(now)
        return settle()

    return feed


def asked() -> Sequence[bytes]:
    """Return sample client requests."""
    return [encode_request(Register()), *entries()[1:]]


WIRE_SAMPLES = (
    encode_hello(Hello("client", "c1"))[4:],
    encode_ask(RequestKind.WRITE, 7, b"data")[4:],
    encode_reply(7, Done(b"result"))[4:],
    encode_reply(8, Retry("this server does not lead", "n2"))[4:],
    encode_reply(9, Refused("no")),
)


def connection() -> Feed:
    """Return a feed function that decodes frames, handshakes, requests and replies."""
    readers: tuple[Callable[[bytes], object], ...] = (
        decode_hello,
        decode_request,
        decode_reply,
        lambda data: list(FrameParser().feed(data)),
    )

    def feed(data: bytes) -> str:
        told = []
        for read in readers:
            try:
                told.append(type(read(data)).__name__)
            except WireError as error:
                told.append(str(error)[:40])
        return " ".join(told)

    return feed


RULES_SAMPLES = (
    b'key_prefix "web/" { policy = "read" }\nsession "" { policy = "write" }',
    b'{"key_prefix": {"web/": {"policy": "read"}}, "operator": "write"}',
    b'# comment\nkey "a\\u00e4" { policy = "list" } /* more */ acl = "deny"',
)


def rules() -> Feed:
    """Return a feed function that parses ACL rules."""

    def feed(data: bytes) -> str:
        try:
            return str(len(parse_rules(data.decode("utf-8", "surrogateescape"))))
        except RulesError as error:
            return str(error)[:60]

    return feed


TARGETS = {
    "kvstore": Target("commands and results of the store", commands, store),
    "kvstore-snapshots": Target("snapshots of the store", stored, snapshots),
    "kvstore-rules": Target("access rules", lambda: RULES_SAMPLES, rules),
    "replica": Target("entries of the replicated store's log", entries, replica),
    "node": Target("requests to a whole server of the store", asked, composite),
    "node-wire": Target("connections to such a server", lambda: WIRE_SAMPLES, connection),
}
