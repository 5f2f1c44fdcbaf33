"""Invalid bytes from peers are rejected or harmless, and never expensive."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.codec import (
    DecodeError,
    decode,
    decode_batch,
    decode_entries,
    encode,
    encode_batch,
    encode_entries,
)
from raft.membership.configuration import Configuration
from raft.messages import (
    KINDS,
    AppendEntries,
    Heartbeat,
    InstallSnapshot,
    Message,
    Propose,
    RequestVoteResponse,
    TimeoutNow,
)
from raft.packing import pack_numbers, pack_strings
from raft.sessions import Sessions
from tests.raft.effort import calls_of, peak_of
from tests.raft.vocabulary import drain, machine, persist_all
from tests.strategies import hostile
from tests.support.raft.elements import ELEMENTS
from tests.support.raft.messages import MESSAGES
from tests.support.raft.packing import SAMPLE

ENCODED = [encode(message) for message in MESSAGES]
BATCHES = [encode_batch([("g", message), ("", MESSAGES[0])]) for message in MESSAGES]
ENTRIES = [encode_entries(SAMPLE)]


@st.composite
def crafted(draw: st.DrawFn) -> bytes:
    """Draw a message of a good version and kind with some elements replaced or added."""
    elements: list[Any] = msgpack.unpackb(draw(st.sampled_from(ENCODED)))
    for at in draw(st.lists(st.integers(0, len(elements) - 1), max_size=4)):
        elements[at] = draw(ELEMENTS)
    elements += draw(st.lists(ELEMENTS, max_size=2))
    return bytes(msgpack.packb(elements))


def decoded(function: Callable[[bytes], Any], data: bytes) -> Any:
    """Return what bytes are, or None if they are refused."""
    try:
        return function(data)
    except DecodeError:
        return None


@given(hostile(ENCODED) | crafted())
def test_any_decoded_message_round_trips(data: bytes) -> None:
    message = decoded(decode, data)

    if message is not None:
        assert decode(encode(message)) == message


@given(hostile(BATCHES))
def test_any_decoded_batch_round_trips(data: bytes) -> None:
    batch = decoded(decode_batch, data)

    if batch is not None:
        assert decode_batch(encode_batch(batch)) == batch


@given(hostile(ENTRIES))
def test_any_decoded_entries_round_trip(data: bytes) -> None:
    entries = decoded(decode_entries, data)

    if entries is not None:
        assert decode_entries(encode_entries(entries)) == entries


@given(st.lists(hostile(ENCODED) | crafted(), max_size=12), st.booleans())
def test_the_state_machine_accepts_every_decoded_message(stream: list[bytes], leads: bool) -> None:
    server = machine("n2", "n1", "n2", "n3", terms=[3, 4], term=4, commit=3)
    if leads:
        server.campaign(0.0)
        for _ in range(2):
            persist_all(server)
            server.receive(RequestVoteResponse("n2", "n1", server.term, True), 0.0)
    persist_all(server)

    for data in stream:
        message = decoded(decode, data)
        if message is not None:
            server.receive(message, 1.0)
        server.check_invariants()
        persist_all(server, 1.0)

    assert drain(server) == []


# --- what is dear to decode


def append(lengths: bytes, blob: bytes, *marks: bytes, runs: bytes = pack_numbers((1, 1))) -> bytes:
    """Return an encoded AppendEntries with arbitrary columns."""
    kind = KINDS.index(AppendEntries)
    marks = marks or (b"",) * 4
    return bytes(msgpack.packb((1, kind, "a", "b", 1, 0, 0, 1, runs, lengths, blob, *marks, 0)))


def bomb(name: str, size: int) -> bytes:
    """Return `size` of what costs most for its bytes."""
    one = Configuration(("a",)).encode()
    message: Message = Heartbeat("a", "b", 1, 1, 1, 1)
    match name:
        case "empty payloads":
            return append(bytes(4 * size), b"")
        case "payloads of one byte":
            return append(b"\1\0\0\0" * size, b"x" * size)
        case "terms":
            runs = pack_numbers([number for index in range(1, size + 1) for number in (index,) * 2])
            return append(bytes(4 * size), b"", runs=runs)
        case "empty entries":
            return append(bytes(4 * size), b"", pack_numbers(range(1, size + 1)), b"", b"", b"")
        case "configurations":
            columns = pack_strings([one] * size)
            return append(bytes(4 * size), b"", b"", pack_numbers(range(1, size + 1)), *columns)
        case "proposals":
            kind = KINDS.index(Propose)
            return bytes(msgpack.packb((1, kind, "a", "b", 1, 1, bytes(4 * size), b"")))
        case "messages":
            return encode_batch([("", message)] * size)
        case _:
            assert name == "short messages"
            return encode_batch([("g", TimeoutNow("a", "b", 1))] * size)


BOMBS = (
    "empty payloads",
    "payloads of one byte",
    "terms",
    "empty entries",
    "configurations",
    "proposals",
    "messages",
    "short messages",
)


def explode(name: str, size: int) -> Callable[[], object]:
    """Return what decodes a bomb, which is a good message."""
    data = bomb(name, size)
    function = decode_batch if name.endswith("messages") else decode
    return lambda: function(data)


#: A value that ends in a `RecursionError` when it is printed.
DEEP = b"\x91" * 1000 + b"\xc0"


@pytest.mark.slow
@pytest.mark.parametrize("encoded", ENCODED, ids=lambda encoded: f"kind {encoded[2]}")
def test_a_refusal_names_the_type_of_a_field_and_never_its_value(encoded: bytes) -> None:
    elements = msgpack.unpackb(encoded)
    for at in range(len(elements)):
        parts = [msgpack.packb(element) for element in elements]
        parts[at] = DEEP
        head = msgpack.Packer().pack_array_header(len(parts))

        with pytest.raises(DecodeError) as caught:
            decode(head + b"".join(parts))

        assert len(str(caught.value)) < 80


@pytest.mark.parametrize(
    "decoding", [decode, decode_batch, decode_entries, Configuration.decode, Sessions.restore]
)
@pytest.mark.parametrize("claim", ["9f", "dc0040", "dc0400", "dd7fffffff"])
def test_a_claimed_length_allocates_little_memory(
    decoding: Callable[[bytes], object], claim: str
) -> None:
    def work() -> None:
        with pytest.raises((DecodeError, ValueError)):
            decoding(bytes.fromhex(claim) * 1000)

    assert peak_of(work) < 700_000


@pytest.mark.slow
@pytest.mark.parametrize("name", BOMBS)
def test_no_message_takes_more_than_twenty_times_its_size(name: str) -> None:
    size = 5000

    assert peak_of(explode(name, size)) < 20 * len(bomb(name, size)) + 100_000


@pytest.mark.slow
@pytest.mark.parametrize("name", BOMBS)
def test_doubling_the_input_at_most_doubles_the_calls(name: str) -> None:
    one, two = (calls_of(explode(name, size)) for size in (1000, 2000))

    assert two < 2.1 * one


@pytest.mark.parametrize("position", range(11))
def test_a_deeply_nested_configuration_field_is_a_decode_error(position: int) -> None:
    configuration = Configuration(voters=["a"])
    fields = [msgpack.packb(value) for value in (2, ["a"], [], [], [], [], False, {}, {}, "c", [])]
    fields[position] = b"\x91" * 1000 + b"\xc0"
    elements = msgpack.unpackb(
        encode(InstallSnapshot("a", "b", 1, 1, 1, configuration, 1, 0, 0, 0, b""))
    )
    elements[elements.index(configuration.encode())] = b"\x9b" + b"".join(fields)

    with pytest.raises(DecodeError):
        decode(msgpack.packb(elements))
