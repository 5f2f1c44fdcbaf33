"""The etcd dialect on a store that several servers share, and its size limits."""

from __future__ import annotations

import pytest

from kvstore.commands import Compact, Noop, Put
from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import (
    Code,
    Compare,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchEvent,
    WatchResponse,
)
from kvstore.dialects.etcd.requests import MESSAGE_SIZE_MAX, REQUEST_SIZE_MAX
from kvstore.store import Store
from tests.kvstore.driving import restored
from tests.support.kvstore.etcd_dialect import kv, refusal

# --- several servers of one store


def test_a_stale_comparison_fails_on_every_server() -> None:
    first = Etcd()
    seen = first.put(PutRequest(b"k", b"1")).revision
    for value in (b"2", b"3"):
        first.put(PutRequest(b"k", value))
    first.compact(first.revision)
    stale = TxnRequest((Compare(b"k", "MOD", "EQUAL", seen),), (PutRequest(b"k", b"stale"),))

    for etcd in (first, Etcd(first.store), Etcd(restored(first.store))):
        assert etcd.revision == first.revision
        assert etcd.compacted_revision == first.revision
        assert not etcd.txn(stale).succeeded


def test_a_fresh_comparison_holds_on_every_server() -> None:
    first = Etcd()
    first.lease_grant(60, 1)
    seen = first.put(PutRequest(b"k", b"1")).revision
    first.compact(first.revision)
    fresh = TxnRequest((Compare(b"k", "MOD", "EQUAL", seen),), (PutRequest(b"k", b"2"),))

    copy = Etcd(restored(first.store))

    assert copy.txn(fresh).succeeded
    assert first.txn(fresh).succeeded
    stream = copy.watch()
    stream.create(WatchCreateRequest(b"k", start_revision=seen + 1))
    stream.poll()
    assert stream.poll() == WatchResponse(3, 0, events=(WatchEvent("PUT", kv(copy, b"k")),))


def test_a_store_that_was_made_otherwise_counts_from_the_first_write_on() -> None:
    store = Store()
    for value in (b"1", b"2"):
        store.apply(Put("a", value))
        store.apply(Noop())
    etcd = Etcd(store)
    assert etcd.revision == 4

    written = [etcd.put(PutRequest(b"a")).revision for _ in range(2)]

    assert written == [6, 7]
    assert etcd.range(RangeRequest(b"a", revision=5)).kvs[0].value == b"2"


def test_a_read_only_transaction_does_not_reconfigure_the_store() -> None:
    store = Store()
    store.apply(Put("a", b"1"))
    before = store.applied_index, store.config

    response = Etcd(store).txn(TxnRequest(success=(RangeRequest(b"a"),)))

    assert (response.succeeded, response.revision) == (True, 1)
    assert (store.applied_index, store.config) == before


def test_another_servers_compaction_is_noticed() -> None:
    one = Etcd()
    for _ in range(4):
        one.put(PutRequest(b"a"))
    other = Etcd(one.store)
    other.compact(4)

    assert one.compacted_revision == 4
    assert refusal(one, RangeRequest(b"a", revision=3))[0] is Code.OUT_OF_RANGE
    assert (
        refusal(one, TxnRequest(success=(RangeRequest(b"a", revision=3),)))[0] is Code.OUT_OF_RANGE
    )


def test_compacting_at_the_first_revision_forgets_nothing() -> None:
    etcd = Etcd()
    etcd.put(PutRequest(b"a"))

    assert etcd.compact(1).revision == 2
    assert etcd.compacted_revision == 0
    assert etcd.range(RangeRequest(b"a", revision=1)).count == 0


def test_the_current_revision_can_be_read_after_any_compaction() -> None:
    etcd = Etcd()
    etcd.put(PutRequest(b"a"))
    etcd.store.apply(Compact(2))

    assert etcd.range(RangeRequest(b"a", revision=2)).count == 1


# --- limits


def test_transactions_nest_128_deep() -> None:
    request: RequestOp = PutRequest(b"a")
    for _ in range(128):
        request = TxnRequest(success=(request,))
    assert isinstance(request, TxnRequest)

    assert Etcd().txn(request).revision == 2
    assert refusal(Etcd(), TxnRequest(success=(request,)))[1].endswith(
        "too many operations in txn request"
    )


@pytest.mark.slow
def test_a_key_is_as_long_as_a_request() -> None:
    etcd = Etcd()
    for key in (b"k" * 1_572_800, bytes(1_572_800), b"\xff" * 1_572_800):
        etcd.put(PutRequest(key))
        assert etcd.range(RangeRequest(key)).kvs[0].key == key


@pytest.mark.parametrize(
    "request_", [PutRequest(b"a", bytes(MESSAGE_SIZE_MAX)), RangeRequest(bytes(MESSAGE_SIZE_MAX))]
)
def test_an_oversized_message_is_rejected_with_grpcs_error_text(request_: RequestOp) -> None:
    code, message = refusal(Etcd(), request_)

    assert code is Code.RESOURCE_EXHAUSTED
    assert message.startswith("grpc: received message larger than max (20971")


@pytest.mark.slow
def test_the_log_entry_size_limit_does_not_apply_to_reads() -> None:
    key = bytes(REQUEST_SIZE_MAX)
    assert Etcd().range(RangeRequest(key)).count == 0
    assert Etcd().txn(TxnRequest(success=(RangeRequest(key),))).succeeded
