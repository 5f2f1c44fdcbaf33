"""`Replica`, called as `raft.statemachine` calls it."""

from datetime import timedelta
from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

import kvstore as kv
import kvstore.replica
from kvstore.testing.strategies import World, logs
from tests.kvstore.replicas import Driven


def old_data(**config):
    store = kv.Store(kv.Config(**config))
    store.apply(kv.Put("old", b"1", ttl=kv.seconds(5)), index=2**40, now=1_700_000_000_000)
    return b"".join(kv.SnapshotWriter(store.view()))


def test_every_log_begins_at_level_4():
    assert kv.Replica().feature_level == kv.Replica(feature_level=5).feature_level == 4


def test_the_feature_level_belongs_to_the_cluster():
    replica = Driven()
    assert replica.write(kv.Configure(kv.Config(feature_level=5))).code == "unsupported"
    replica.write(kv.Configure(kv.Config(value_size_max=9)))
    assert replica.store.config == kv.Config(value_size_max=9, feature_level=4)
    replica.restore(old_data())
    replica.write(kv.Increment("n"))
    assert replica.read(kv.Get("n")).entry.value == b"1"


def test_a_submitter_cannot_move_the_clock():
    replica = Driven()
    replica.write(kv.SessionOpen("alice", ttl=kv.seconds(60)), 1.0)
    for command in (kv.Tick(), kv.Rebase()):
        assert "keeps time" in str(replica.write(kv.encode_command(command, now=10**9), 2.0))
    replica.write(kv.encode_command(kv.Put("a", b""), now=10**9), 3.0)
    assert (replica.store.clock, replica.next_deadline()) == (3_000, 61.0)


@pytest.mark.parametrize("start", [0.0, 0.001, 0.0004, 0.0007, 86_400_000.123])
def test_a_key_expires_at_its_deadline_and_not_before(start):
    replica = Driven()
    replica.write(kv.Put("a", b"", ttl=kv.seconds(1)), start)
    assert start + 1 <= replica.next_deadline() < start + 1.001
    replica.expire(2, start + 0.9999)
    assert replica.store.get("a")
    replica.reach_deadline()
    assert replica.store.get("a") is replica.next_deadline() is None


@pytest.mark.parametrize("ttl", [1.5, timedelta(seconds=1)])
def test_a_ttl_of_another_type_names_the_unit(ttl):
    with pytest.raises(TypeError, match=r"kvstore\.seconds"):
        kv.encode_command(kv.Put("a", b"", ttl=ttl))


def test_tokens_are_checked_and_expire_in_an_idle_cluster():
    first = Driven()
    rules = kv.parse_rules('key "a" { policy = "read" }')
    first.write(kv.SetToken(kv.Token("dropped", expires=1_000)))
    first.write(kv.SetToken(kv.Token("reader", rules=rules, expires=2_000)))
    first.write(kv.DropToken("dropped"))
    first.write(kv.Configure(kv.Config(acl=kv.AclMode.DENY)))
    for replica in (first, Driven().install(first)):
        assert replica.write(kv.Put("a", b""), actor="reader").code == "denied"
        assert replica.read(kv.Get("a")).code == "denied"
        assert replica.read(kv.Get("a"), "reader").entry is None
        assert replica.next_deadline() == 2.0
        replica.reach_deadline()
        assert replica.read(kv.Get("a"), "reader").code == "denied"
        assert replica.next_deadline() is Driven().install(replica).next_deadline() is None


def test_misuse_changes_nothing():
    replica = Driven()
    replica.write(kv.Put("a", b"1"))
    before = replica.snapshot()
    assert replica.read(kv.Put("a", b"2")).code == "malformed"
    assert replica.read(kv.Txn(then=(kv.Delete("a"),))).code
    assert kv.decode_result(replica.query(b"get a")).code == "unsupported"
    with pytest.raises(TypeError, match="encode_command"):
        replica.query(kv.Get("a"))
    with pytest.raises(kv.DecodeError):
        replica.restore(old_data()[:-1])
    for each in (replica, Driven().install(replica)):
        with pytest.raises(TypeError, match="only through the log"):
            each.store.apply(kv.Put("a", b"3"))
    assert replica.snapshot() == before


@pytest.mark.parametrize("size", [185, 300])
def test_a_result_over_the_limit_is_replaced(monkeypatch, size):
    monkeypatch.setattr(kvstore.replica, "MESSAGE_SIZE_MAX", 200)
    replica = Driven()
    replica.write(kv.Put("a", bytes(size), flags=2**60))
    assert replica.read(kv.Get("a")) == replica.write(kv.Get("a")) == kv.AnswerTooLarge(200)


def test_imported_data_keeps_its_revisions_and_remaining_ttls():
    first = Driven()
    first.restore(old_data())
    assert first.next_deadline() == 5.0
    assert first.write(kv.Put("a", b""), 2.0).entry.mod_revision > 2**40
    second, third = Driven(), Driven()
    second.restore(first.snapshot(), now=0.0)
    third.restore(first.snapshot())
    third.write(kv.Noop())
    assert second.next_deadline() == third.next_deadline() == 3.0


def test_a_snapshot_is_a_stores_snapshot():
    replica, reader = Driven(), kv.SnapshotReader(kv.Store.importer, verify=True)
    replica.write(kv.Put("a", b"1"))
    reader.feed(replica.snapshot())
    assert reader.finish().digest().to_bytes(8) == replica.state_digest()


@pytest.mark.parametrize("config", [{}, {"feature_level": 2, "counted_from": 1}])
def test_a_cluster_from_a_backup_repeats_no_revision(config):
    old = Driven()
    old.restore(old_data(**config))
    old.write(kv.Noop())
    new = Driven().install(old)
    lost = [old.write(kv.Put("w/a", b"%d" % each)).entry.mod_revision for each in range(3)]
    new.index += 2**32
    assert new.write(kv.Put("w/b", b"")).entry.mod_revision > lost[-1]
    new.watch(from_revision=lost[-1] + 1)
    assert [batch.kind for batch in new.watches.drain(0.0)] == ["lost"]
    Driven().install(new).store.check_invariants()


@pytest.mark.slow
@given(logs(access=True) | logs(World(feature_level=5), access=True), st.sampled_from([4, 5]))
def test_a_replica_that_restores_at_every_entry_agrees_also_on_damaged_commands(log, level):
    steady, restarted, rng = Driven(), Driven(), Random(len(log))
    steady.restore(old_data())
    steady.raise_feature_level(level)
    restarted.install(steady)
    now = 0.0
    for command, _, actor in log:
        data = bytearray(kv.encode_command(command, actor=actor))
        if rng.random() < 0.3:
            data[rng.randrange(len(data))] = rng.randrange(256)
        now, gap = now + rng.random(), rng.randrange(3)
        restarted.restore(restarted.snapshot(), now)
        seen = []
        for replica in (steady, restarted):
            replica.index += gap
            if (due := replica.next_deadline()) is not None and due <= now:
                replica.index += 1
                replica.expire(replica.index, now)
            results = replica.query(bytes(data)), replica.write(bytes(data), now)
            seen.append((due, results, replica.state_digest()))
        assert seen[0] == seen[1]


# --- watches


@pytest.mark.parametrize("pending_max", [1, 100])
def test_a_watch_continues_across_a_snapshot(pending_max):
    leader, follower = Driven(), Driven()
    follower.watch(pending_max=pending_max)
    keys = [f"w/{number}" for number in range(7)]
    for key in keys[:3]:
        follower.write(kv.Put(key, b""))
    for key in keys[:6]:
        leader.write(kv.Put(key, b""))
    follower.install(leader).install(leader).write(kv.Put(keys[6], b""))
    assert follower.keys_seen() == keys
    assert not list(follower.install(follower).watches.drain(0.0))
    follower.write(kv.Put("w/last", b""))
    assert follower.keys_seen() == ["w/last"]


def test_a_watch_is_lost_only_if_the_snapshot_lacks_its_changes():
    leader, follower = Driven(), Driven()
    behind, ahead = follower.watch(), follower.watch(from_revision=3, may_lag=True)
    for number in range(3):
        leader.write(kv.Put(f"w/{number}", b""))
    leader.write(kv.Compact(2))
    follower.install(leader).install(leader)
    batches = [(each.watch, each.kind, len(each.events)) for each in follower.watches.drain(0.0)]
    assert batches == [(behind, "lost", 0), (ahead, "events", 1)]
    assert [each.kind for each in follower.install(Driven()).watches.drain(0.0)] == ["lost"]


def test_a_snapshot_wakes_only_the_blocking_queries_whose_keys_changed():
    leader, follower = Driven(), Driven()
    leader.write(kv.Noop())
    leader.write(kv.Put("a", b"1"))
    for key in "ab":
        follower.watches.wait(kv.Get(key), 1, 0.0, timeout=5.0)
    (done,) = follower.install(leader).watches.drain(1.0)
    assert (done.result.entry.value, done.reset) == (b"1", False)
    assert [done.timed_out for done in follower.watches.drain(5.0)] == [True]


def test_a_watch_can_be_cancelled_while_draining():
    replica = Driven()
    first, second = replica.watch(), replica.watch()
    replica.write(kv.Put("w/a", b""))
    batches = replica.watches.drain(0.0)
    assert next(batches).watch == first
    replica.watches.cancel(second)
    assert not list(batches)


@pytest.mark.parametrize(("ahead", "kind"), [(1, "events"), (2, "lost")])
def test_a_watch_that_resumes_beyond_a_backup_is_lost_at_the_first_write(ahead, kind):
    old = Driven()
    revision = old.write(kv.Put("w/a", b"")).entry.mod_revision
    new = Driven().install(old)
    new.watch(from_revision=revision + ahead, may_lag=True)
    new.index += 2**32
    new.write(kv.Put("w/b", b""))
    assert [batch.kind for batch in new.watches.drain(0.0)] == [kind]


@pytest.mark.parametrize("command", [kv.Put("a", b"1"), kv.Txn(then=(kv.Put("a", b"1"),))])
def test_a_write_that_is_passed_to_query_is_told_to_use_submit(command):
    replica = Driven()

    assert "`query` only reads: pass it to `submit`" in str(replica.read(command))
    assert replica.store.get("a") is None
