"""The work that small commands do, counted as calls of Python functions."""

import sys

import pytest

from kvstore import Put, Range, Store, Txn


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
