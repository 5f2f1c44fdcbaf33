"""The work that small commands do, counted as calls of Python functions."""

from functools import partial
from random import Random

import pytest

import kvstore as kv
from kvstore import (
    Count,
    Delete,
    Keys,
    Put,
    Range,
    SessionOpen,
    SessionRenew,
    Store,
    Txn,
    replica_access,
    seconds,
)
from kvstore.durations import Milliseconds
from tests.kvstore.replicas import at_level
from tests.support.profiling import calls_of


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


@pytest.mark.parametrize("read", [kv.Get("absent"), Range("empty/"), Count("user:")])
def test_a_read_does_not_search_the_changes_of_hidden_keys_again(read):
    def cost(changes):
        store = Store(kv.Config(feature_level=5))
        store.apply(Put("visible"))
        for number in range(changes):
            assert store.apply(Put("\0hidden/a", b"%d" % number)).changed
        first = store.query(read)
        assert store.apply(Delete("\0hidden/a")).changed
        calls = calls_of(lambda: store.query(read))
        assert store.query(read).index == first.index <= 1
        return len(calls)

    assert cost(200) == cost(2)


@pytest.mark.parametrize("pause", [2, 5])
def test_the_index_of_a_read_does_not_depend_on_earlier_reads(pause):
    random, store, commands = Random(pause), Store(kv.Config(feature_level=5)), []

    for number in range(1, 61):
        key = random.choice(["a", "\0h/a", "\0h/b", "\0h/c", "\1"])
        compact = kv.Compact(max(0, store.revision - random.randrange(3)))
        commands.append(random.choice([Put(key, b"%d" % number)] * 3 + [Delete(key), compact]))
        store.apply(commands[-1])
        if number % pause == 0:
            unread = Store(store.config)
            for command in commands:
                unread.apply(command)
            assert store.query(Range("z")).index == unread.query(Range("z")).index


def with_token():
    rules = kv.parse_rules('key_prefix "a/" { policy = "write" }')
    replica = at_level(5, kv.SetToken(kv.Token("team", kv.hash_secret("secret"), rules=rules)))
    return replica, replica.store.acl.credential("secret")


@pytest.mark.parametrize(
    ("command", "checks"),
    [
        (kv.Get("a/1"), 1),
        (Put("a/1"), 1),
        (kv.Increment("a/1"), 1),
        (Txn(then=(kv.Get("a/1"), kv.Get("a/2"))), 2),
    ],
)
def test_a_command_verifies_its_credential_once_and_checks_each_key_once(command, checks):
    replica, credential = with_token()
    runs = (
        [replica.write] if type(command) in {Put, kv.Increment} else [replica.write, replica.read]
    )

    for run in runs:
        calls = calls_of(partial(run, command, actor=credential))

        assert (calls.count("proves"), calls.count("allows_key")) == (1, checks)
        assert "secret_digest" not in calls


def test_identifying_a_client_hashes_its_secret_once_and_needs_no_rules():
    replica, _ = with_token()

    calls = calls_of(lambda: replica_access.identify(replica, "secret"))

    assert (calls.count("secret_digest"), calls.count("proves")) == (1, 1)
    assert not {"authorizer", "check_text"} & set(calls)
