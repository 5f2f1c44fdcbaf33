"""The work that small commands do, counted as calls of Python functions."""

import sys

import pytest

from kvstore import Count, Delete, Keys, Put, Range, SessionOpen, SessionRenew, Store, Txn, seconds
from kvstore.durations import Milliseconds


def calls_of(function):
    names = []
    previous = sys.getprofile()
    sys.setprofile(lambda frame, event, _: event == "call" and names.append(frame.f_code.co_name))
    try:
        function()
    finally:
        sys.setprofile(previous)
    return names


@pytest.fixture
def store():
    store = Store()
    for key in ("a/1", "a/1\1", "a/2"):
        store.apply(Put(key, b"old"))
    return store


def test_a_range_of_one_key_does_not_search_the_ordered_keys(store):
    command = Range(start="a/1", end="a/1\1")

    assert store.query(command).keys == ("a/1",)
    assert not {"irange", "bisect_left"} & set(calls_of(lambda: store.query(command)))


def test_a_transaction_without_sessions_or_quotas_checks_no_limits(store):
    calls = calls_of(lambda: store.apply(Txn(then=(Put("a/1", b"new", force=True),))))

    assert store.get("a/1").value == b"new"
    assert not {"over_limit", "follow", "_shape_fault"} & set(calls)


def test_count_does_not_compute_an_index(store):
    assert store.count("a/") == 3
    assert "index_below" not in calls_of(lambda: store.count("a/"))


def filled(count, **options):
    store = Store()
    for number in range(count):
        store.apply(Put(f"a/{number:05}", b"old", **options), now=0)
    return store


@pytest.mark.parametrize(
    "read",
    [
        lambda at: Range("a/", limit=10, after="a/00100", revision=at),
        lambda at: Range("a/", limit=10, descending=True, revision=at),
        lambda at: Range("a/", max_bytes=100, revision=at),
        lambda at: Keys("a/", limit=10, revision=at),
        lambda at: Count("a/", revision=at),
        lambda at: Txn(then=(Range("a/", limit=10, revision=at),)),
    ],
)
def test_the_cost_of_a_page_at_a_revision_does_not_grow_with_the_range(read):
    def cost(count):
        store = filled(count)
        store.apply(Put("a/new"))
        store.apply(Delete("a/00105"))
        assert store.query(read(count))
        return len(calls_of(lambda: store.query(read(count))))

    assert cost(2400) < 1.2 * cost(600)


def test_a_digest_hashes_only_the_ttls_and_sessions_that_changed():
    def hashes(count):
        store = filled(count, ttl=Milliseconds(60_000))
        for _ in range(count):
            session = store.apply(SessionOpen(ttl=seconds(60))).result.session.id
        store.digest()
        store.apply(Put("a/00001", b"new", ttl=seconds(60)), now=1)
        store.apply(SessionRenew((session,)))
        return calls_of(store.digest).count("_plain")  # once for each row

    assert 0 < hashes(200) == hashes(20)
