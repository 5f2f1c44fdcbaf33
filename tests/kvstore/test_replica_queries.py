"""The reads with which a server answers its idle clients."""

from math import inf

import pytest

import kvstore as kv
from kvstore import replica_queries
from kvstore.replica_queries import find_free_keys, last_change, newest_revision


def replica_with(*commands):
    """Each command's revision is its position, from 1."""
    replica = kv.Replica()
    for index, command in enumerate(commands, 1):
        own = kv.Put(command, b"%d" % index) if isinstance(command, str) else command
        assert kv.decode_result(replica.apply(index, kv.encode_command(own), 0.0))
    return replica


def last(replica, prefix, after=0, **options):
    found = last_change(replica, kv.WatchSpec(prefix=prefix, from_revision=after + 1, **options))
    assert len(replica.watches) == 0
    return found


def test_the_last_change_of_a_directory_or_of_any_other_prefix():
    replica = replica_with("a/1", "flag-a", kv.Delete("a/1"), "other", kv.Noop())

    assert [last(replica, prefix) for prefix in ("a/", "flag-", "none", "")] == [3, 2, 0, 4]
    assert (last(replica, "a/", after=4), last(replica, "flag-", after=3)) == (3, 3)
    assert newest_revision(replica) == 5


def test_a_compacted_history_proves_nothing_below_its_floor():
    replica = replica_with("flag-a", "a/1", "other", "other", kv.Compact(3))

    assert (last(replica, "flag-", after=1), last(replica, "a/", after=2)) == (3, 2)


def test_a_long_search_errs_on_the_high_side(monkeypatch):
    replica = replica_with("flag-a", "flag-a", "flag-a", "other")
    assert last(replica, "flag-", pending_max=1) == 3

    monkeypatch.setattr(replica_queries, "_STEPS", 1)

    assert last(replica, "flag-", pending_max=1) == 4


def test_a_token_must_be_known():
    replica = replica_with("a", kv.Configure(kv.Config(acl=kv.AclMode.DENY)))

    assert (last(replica, "", actor=None), last(replica, "", actor=kv.UNRESTRICTED)) == (0, 1)
    with pytest.raises(ValueError, match="the token 'x' is unknown"):
        last(replica, "", after=1, actor="x")


def test_free_keys_are_due_and_neither_claimed_nor_omitted():
    later = f"later/{500:016}/0/4"
    replica = replica_with("jobs/1", "jobs/2", "jobs/3", "claims/1", later)
    command = kv.ClaimFirst("jobs/", "claims/", "", scheduled="later/")

    assert find_free_keys(replica, command, 0, 9, {("jobs/2", 2)}) == ([("jobs/3", 3)], 500, 5)
    assert find_free_keys(replica, command, 0, 1, ()).versions == [("jobs/2", 2)]
    assert find_free_keys(replica, command, 500, 9, ())[:2] == (
        [("jobs/2", 2), ("jobs/3", 3), (later, 5)],
        inf,
    )


def test_only_the_idle_watches_that_compaction_has_passed_report_their_progress():
    replica = replica_with("flag-a")
    ids = [
        replica.watches.watch(kv.WatchSpec(start=start, from_revision=first, **timed), 0.0)
        for timed in [{"end": "g", "progress_interval": 60, "may_lag": True}]
        for start, first in (("flag-", 2), ("flag-b", 2), ("flag-", 9))
    ]
    replica.watches.wait(kv.Get("flag-a"), 1, 0.0, timeout=60)
    for index, command in enumerate([kv.Put("x", b""), kv.Put("y", b""), kv.Compact(3)], 2):
        replica.apply(index, kv.encode_command(command), 0.0)

    replica.watches._mark({("flag-", "g")})

    assert [(it.watch, it.kind, it.revision) for it in replica.watches.drain(0.0)] == [
        (ids[0], "progress", 4)
    ]


def test_an_empty_range_reveals_no_change_of_its_directory():
    spec = kv.WatchSpec(start="secret/a", end="secret/a", from_revision=9)

    assert last_change(replica_with("secret/a"), spec) == 0
