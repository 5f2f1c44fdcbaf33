"""No log entry can crash a replicated store, and only a later release's entry can halt it."""

from __future__ import annotations

import tracemalloc
from contextlib import suppress

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvstore import Check, Create, Get, Keys, Put, Range, SessionOpen, Txn, TxnFailed
from kvstore.codec.codec import decode_result, encode_command
from raft.sessions import Command, Register, encode_request
from raft.statemachine.replicated.control import (
    ACTIVATE,
    CONTROL,
    control_entry,
    is_from_later_release,
)
from raft.statemachine.replicated.state import CannotApply, request_entry
from shoal.runtime.node.state.replica import ANSWER_BYTES_MAX, Replica
from shoal.runtime.node.wire.messages import encode_reply
from shoal.runtime.node.wire.responses import Done, Oversized, Refused
from tests.support.log_entries import (
    ENTRIES,
    NESTED,
    SESSION,
    SHARED,
    Disk,
    command,
    upkeep_entry,
)


@pytest.mark.slow
@given(st.lists(ENTRIES, min_size=1, max_size=8))
def test_any_entry_is_applied_identically_by_all_replicas(entries: list[bytes]) -> None:
    replicas = [Replica(), Replica()]
    for replica in replicas:
        replica.apply(SESSION, request_entry(encode_request(Register()), 0))
    for index, entry in enumerate(entries, SESSION + 1):
        if entry[:1] > CONTROL or (entry[:1] == CONTROL and is_from_later_release(entry)):
            with suppress(CannotApply):
                Replica().apply(index, entry)
            continue
        answers = [replica.apply(index, entry) for replica in replicas]
        assert answers[0] == answers[1]
        if answers[0] is not None:
            encode_reply(1, answers[0])
        SHARED.propose(entry)
        assert not SHARED.machine.refusal

    assert replicas[0].snapshot() == replicas[1].snapshot()
    replicas[0].store.check_invariants()
    copy = Replica()
    copy.restore(replicas[0].snapshot())
    assert copy.digest == replicas[0].digest


def test_a_store_with_such_an_entry_in_its_log_starts_again() -> None:
    disk = Disk()
    disk.machine.execute(encode_request(Register()), 0.0)
    disk.pump()
    request = disk.machine.execute(command(b"\x91" * 1010 + b"\xc0"), 0.0)
    disk.pump()
    disk.propose(request_entry(command(encode_command(Put("a", b"1")), 2), 2**64 - 1))
    digest = disk.machine.replica.digest

    for now in (1.0, 2.0):
        disk.start(now)
        disk.pump()
        disk.machine.campaign(now)
        disk.pump()

    answer = disk.answers[request]
    assert isinstance(answer, Done)
    assert (
        str(decode_result(answer.result)) == "bytes is not supported: this release cannot read it"
    )
    assert disk.machine.replica.store.get("a") is not None
    assert disk.machine.replica.store.clock < 2**62
    assert digest


@pytest.mark.parametrize(
    "data",
    [b"", b"\xc1", b"\x90", b"\x91", b"\x91\x03", b"\x91\xff", b"\x92\x01\x07", NESTED],
    ids=lambda data: data[:4].hex(),
)
def test_a_malformed_control_entry_is_rejected_without_halting(data: bytes) -> None:
    assert Replica().apply(1, CONTROL + data) == Refused("not an entry of this version")


@pytest.mark.parametrize(
    "data", [b"\x04", b"\x715", control_entry(99), control_entry(ACTIVATE, "store", 99)]
)
def test_a_client_cannot_halt_a_store_with_the_entry_of_a_later_release(data: bytes) -> None:
    disk = Disk()
    request = disk.machine.execute(data, 0.0)
    disk.pump()
    assert isinstance(disk.answers[request], Refused)
    assert not disk.machine.refusal

    disk.propose(data)
    assert disk.machine.refusal


def test_a_malformed_request_is_rejected_with_a_fixed_message() -> None:
    replica = Replica()

    answers = {
        replica.apply(index, request_entry(data, 0))
        for index, data in enumerate([b"", b"\xc1", NESTED, msgpack.packb([1, 7]), b"\xa9no"], 1)
    }

    assert answers == {Refused("not a request of this version")}


# --- answers much larger than what asks for them


def filled() -> Replica:
    """Return a store of 8 MB in 16 keys."""
    replica = Replica()
    for number in range(16):
        replica.apply(number + 1, upkeep_entry(Put(f"k{number:02}", bytes(500_000)), 5))
    replica.apply(20, request_entry(encode_request(Register()), 0))
    return replica


MANY = [
    Txn(then=(Range(prefix=""),) * 128),
    Txn(then=(Get("k00"),) * 128),
    Txn(then=(Check("k00"),) * 128),
    Txn(then=(Txn(then=(Range(prefix=""),) * 60),) * 2),
    Txn(then=(Put("new", b""), *(Range(prefix=""),) * 100, *(Keys(),) * 20)),
]


@pytest.mark.parametrize("many", MANY, ids=lambda txn: type(txn.then[0]).__name__)
def test_a_response_is_not_built_beyond_the_size_limit(many: Txn) -> None:
    replica = filled()
    request = request_entry(encode_request(Command(20, 1, 1, encode_command(many))), 5)
    tracemalloc.start()

    answers = [replica.query(encode_command(many)), replica.apply(21, request)]

    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert answers[1] == Oversized()
    assert answers[0] == Oversized() or isinstance(many.then[0], Put)
    assert peak < 2 * ANSWER_BYTES_MAX


@pytest.mark.slow
def test_a_large_store_is_not_listed_again_and_again() -> None:
    replica = Replica()
    for number in range(80_000):
        replica.store.apply(Put(f"{number:05}"))
    lists = (Range(prefix=""), *(Keys(separator=""), Range(prefix="", sort="mod")) * 60)
    tracemalloc.start()

    answers = [replica.query(encode_command(Txn(then=lists)))]
    answers.append(replica.query(encode_command(Txn(then=lists[1:]))))

    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert answers == [Oversized()] * 2
    assert peak < 16 * ANSWER_BYTES_MAX


def test_a_failed_transaction_is_reported_even_if_its_error_is_large() -> None:
    replica = filled()
    many = Txn(then=tuple(Put(f"k{number:02}", b"", cas=99) for number in range(4)))
    request = encode_request(Command(20, 1, 1, encode_command(many)))

    answer = replica.apply(21, request_entry(request, 5))

    assert isinstance(answer, Done)
    result = decode_result(answer.result)
    assert isinstance(result, TxnFailed)
    assert [error.code for error in result.errors] == ["cas_mismatch"] * 2


def test_a_failing_read_in_a_transaction_rolls_back_its_write() -> None:
    replica = filled()
    reads = (Range(prefix=""), Range(prefix=""), Range("", revision=999))
    for index, (bad, code) in enumerate(
        [(reads, "future"), ((reads[0], Keys(limit=-1)), "malformed")]
    ):
        request = Command(20, 1 + index, 1, encode_command(Txn(then=(Put("new", b""), *bad))))
        answer = replica.apply(21 + index, request_entry(encode_request(request), 5))

        assert isinstance(answer, Done)
        result = decode_result(answer.result)
        assert isinstance(result, TxnFailed)
        assert [error.code for error in result.errors] == [code]
    assert replica.store.get("new") is None


def test_session_and_key_listings_respect_the_response_limit() -> None:
    replica = filled()
    replica.apply(21, upkeep_entry(SessionOpen(id="s"), 5))
    replica.apply(22, upkeep_entry(Create("k" * 1000, b""), 5))

    assert isinstance(replica.query(encode_command(Keys())), Done)
    assert isinstance(replica.query(encode_command(Range("", keys_only=True))), Done)
