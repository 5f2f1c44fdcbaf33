"""Ordinary uses of the store that must not mislead."""

import kvstore as kv
from tests.kvstore.driving import made


def test_a_saved_store_and_its_watches_follow_a_restore():
    leader, follower = kv.Replica(), kv.Replica()
    saved = follower.store
    follower.watches.watch(kv.WatchSpec(key="a", actor=None), 0)
    for index in 1, 3:
        leader.apply(index, kv.encode_command(kv.Put("a", b"%d" % index)), 0)
        follower.restore(leader.snapshot())
        assert saved.get("a").value == b"%d" % index
        for replica in leader, follower:
            replica.apply(index + 1, kv.encode_command(kv.Put("a", b"next")), 0)

    values = [event.entry.value for batch in follower.watches.drain(0) for event in batch.events]
    assert values == [b"1", b"next", b"3", b"next"]
    assert saved is follower.store
    assert saved.digest() == leader.store.digest()


def test_a_renewal_is_false_if_every_session_is_missing():
    store = made(kv.SessionOpen(id="open"))
    renewals = [("ended",), ("ended", "open"), ("open",), ()]

    results = [store.apply(kv.SessionRenew(ids)).result for ids in renewals]

    assert list(map(bool, results)) == [False, True, True, True]


def test_a_lagging_store_does_not_move_the_resume_point_back():
    watches = kv.Watches(made(kv.Put("a")))
    spec = kv.WatchSpec(key="a", from_revision=9, may_lag=True, progress_interval=1, actor=None)
    watch = watches.watch(spec, 0)

    assert [(batch.kind, batch.revision) for batch in watches.drain(2)] == [("progress", 8)]
    assert watches.progress(watch) == 8


def test_a_command_of_a_higher_level_is_refused_with_the_remedy():
    assert "Store(Config(feature_level=5))" in str(kv.Store().apply(kv.Increment("n")).result)
    assert kv.Store(kv.Config(feature_level=4)).apply(kv.Increment("n")).result


def test_the_refusal_of_a_truncated_command_says_that_it_may_be_malformed():
    data = kv.encode_command(kv.Put("key", b"value"))[:-2]
    assert "it is malformed, or" in str(kv.decode_result(kv.Replica().apply(1, data, 0.0)))
