"""A large deletion runs in slices, with the same results and state as in one step."""

from random import Random

import pytest

from kvstore import Config, SnapshotWriter, Store, Watches, WatchSpec
from kvstore.commands import (
    Check,
    Count,
    Create,
    Delete,
    DeleteRange,
    Get,
    Keys,
    Lock,
    Put,
    Range,
    SessionClose,
    SessionOpen,
    SetQuota,
    Tick,
    Touch,
    Txn,
)
from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import DeleteRangeRequest, PutRequest, WatchCreateRequest
from kvstore.snapshots.export import BATCH
from kvstore.state import history

KEYS = [f"{directory}/{n}" for directory in ("a", "a/b", "c") for n in range(4)]
PREFIXES = ["", "a/", "a/b/", "c/"]


def operation(rng):
    key, prefix, session = rng.choice(KEYS), rng.choice(PREFIXES), rng.choice("st")
    return rng.choice(
        [
            DeleteRange(prefix),
            DeleteRange(prefix, limit=3, want_previous=True),
            Put(key, rng.choice([b"", b"long value" * 3])),
            Put(key, b"", owner=session),
            Put(key, b"", ttl=900),
            Create(key),
            Create(prefix, sequence="counter"),
            Delete(key),
            Lock(key, session),
            Touch((key,)),
            Get(key),
            Check(prefix=prefix, target="version", operator="<", operand=99),
            Range(prefix),
            Range(),
            Count(prefix),
            Keys(prefix),
        ]
    )


def commands(rng):
    for _ in range(12):
        for session in "st":
            on_end, delay = rng.choice(["release", "delete"]), rng.choice([0, 500])
            yield SessionOpen(session, 1000, on_end, lock_delay=delay)
        yield SetQuota("", max_bytes=rng.choice([70, 1000]))
        for key in KEYS:
            choices = [Put(key, b""), Put(key, b"", owner="s"), Lock(key, "s"), Lock(key, "t")]
            yield rng.choice([*choices, Put(key, b"", ttl=900)])
        txn = Txn(then=tuple(operation(rng) for _ in range(rng.randint(0, 3))))
        deleting = Txn(then=(operation(rng), DeleteRange(rng.choice(PREFIXES)), txn))
        yield rng.choice([deleting] * 3 + [operation(rng), SessionClose("s"), Tick(1), Tick()])


def saved(store):
    return b"".join(SnapshotWriter(store.view()))


@pytest.mark.parametrize("case", range(40))
def test_slices_change_no_result_and_no_state(case):
    rng = Random(case)
    config = Config(feature_level=3, history_bytes=200, soft_quotas=True, counted_from=case % 2)
    whole, cut = Store(config), Store(config)
    cut.state.slice_size, cut.sliced = 2, case % 4 < 3
    for step, command in enumerate(commands(rng)):
        now = step * 70
        assert cut.apply(command, now=now).result == whole.apply(command, now=now).result
        assert cut.revision == whole.revision
        if type(command) not in (Put, Lock, SessionOpen):
            while cut.busy and rng.random() < 0.8:
                cut.resume()
                key = rng.choice(KEYS)
                assert cut.get(key) == whole.get(key)
            assert saved(cut) == saved(whole)
            cut.check_invariants()


def filled(size, **options):
    store = Store(Config(feature_level=3, history_bytes=size * 8, session_keys_max=size))
    store.state.slice_size, store.sliced = 10, True
    store.apply(SessionOpen("s", 1000, lock_delay=0), now=0)
    store.apply(Put("other", b"1"))
    for n in Random(1).sample(range(size), size):
        store.apply(Put(f"old/{n:05}", b"", **options))
    return store


@pytest.mark.parametrize(
    "command",
    [
        DeleteRange("old/"),
        Txn(then=(Check("other"), DeleteRange("old/"), Put("old/00007"), Get("other"))),
        SessionClose("s"),
        Tick(),
    ],
)
def test_a_step_changes_one_slice_and_other_keys_stay_readable(command):
    store = filled(200, owner="s")
    records = store.state.tree.records

    assert store.apply(command, now=5000).changed
    assert store.delays(Get("old/00100"))
    assert store.delays(Range("other"))
    while store.busy:
        before = len(records)
        assert store.read(Get("other")).entry == store.get("other")
        store.resume()
        assert before - len(records) <= 11
    store.resume()

    assert len(records) <= 2
    assert not store.delays(Range(""))


@pytest.mark.parametrize(
    "read",
    [
        lambda store: store.count("old/"),
        lambda store: len(store.range("old/").keys),
        lambda store: len(store.keys("old/").names),
        lambda store: store.query(Count("old/")).count,
        lambda store: store.apply(Count("old/")).result.count,
        lambda store: store.get("old/00199") is not None,
        lambda store: store.usage("old/")[0],
        lambda store: store.stats.keys - 1,
    ],
)
def test_a_reader_sees_the_whole_deletion(read):
    store = filled(200)
    store.apply(DeleteRange("old/"))
    store.resume()

    assert store.sliced
    assert store.busy
    assert read(store) == 0


def test_other_internal_keys_stay_listable():
    store = filled(20)
    for number in range(30):
        store.apply(Put(f"\0old/{number}"))
    store.apply(Put("\0kept/1"))
    store.apply(DeleteRange("\0old/"))

    assert len(store.range("\0kept/").keys) == store.query(Count("\0kept/")).count == 1
    assert store.busy
    assert not store.range("\0old/").keys


def test_an_open_view_sees_none_of_a_transaction_in_slices():
    store = filled(200)
    expected, writer = saved(store), SnapshotWriter(store.view())
    store.apply(Txn(then=(DeleteRange("old/"), Put("other", b"2"))))

    assert b"".join(writer) == expected


def test_a_deletion_that_is_undone_changes_nothing():
    store = filled(11)
    before = store.revision
    failing = Txn(then=(DeleteRange("old/"), Check("absent")))

    assert not store.apply(failing)
    assert (store.revision, store.count("old/")) == (before, 11)


def test_a_deletion_makes_room_for_the_rest_of_its_transaction():
    store = filled(20)
    store.apply(SetQuota("", max_keys=21))

    assert store.apply(Txn(then=(DeleteRange("old/"), Put("new"))))
    assert store.count("") == 2


def test_watches_take_a_large_deletion_in_steps():
    store = filled(200)
    watches = Watches(store)
    number = watches.watch(WatchSpec(prefix="old/"), 0.0)
    store.apply(DeleteRange("old/"))

    assert len(list(watches.distributing())) == 19
    assert [event.key for event in watches.poll(number).events] == [
        f"old/{n:05}" for n in range(200)
    ]


def test_a_snapshot_takes_tombstones_in_batches():
    store = filled(2 * BATCH)
    store.apply(DeleteRange("old/"))
    tree, seen = store.state.tree, []
    past = tree.past
    tree.past = lambda key, revision: seen.append(key) or past(key, revision)

    with store.view() as view:
        next(view.batches())

    assert 0 < len(seen) <= BATCH


def test_discarding_a_large_revision_does_not_visit_it(monkeypatch):
    store, visited = filled(500), []
    store.apply(DeleteRange("old/"))
    assert store.history_size == 500 * 9
    size_of = history._size_of
    monkeypatch.setattr(history, "_size_of", lambda it: visited.extend(it) or size_of(it))

    store.apply(Put("new", b"1"))

    assert store.history_size == 4
    assert len(visited) < 10


def test_etcd_answers_a_large_deletion_before_its_slices():
    etcd = Etcd()
    etcd.store.state.slice_size, etcd.store.sliced = 10, True
    for number in range(50):
        etcd.put(PutRequest(b"old/%d" % number, b""))
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"old/", b"old0"))
    assert stream.poll().created

    response = etcd.delete_range(DeleteRangeRequest(b"old/", b"old0"))

    assert (response.deleted, response.revision, etcd.store.busy) == (50, 52, True)
    assert len(list(etcd.distributing())) == 4
    assert len(stream.poll().events) == 50


def test_a_transaction_that_deletes_only_its_own_writes_changes_nothing():
    store = filled(20)
    before, puts = store.revision, (Put(f"new/{number}") for number in range(11))

    applied = store.apply(Txn(then=(*puts, DeleteRange("new/"))))

    assert (applied.ok, applied.changed, store.busy) == (True, False, False)
    assert (store.revision, store.count("new/")) == (before, 0)
