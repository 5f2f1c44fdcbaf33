"""Misuse of the API works or raises: closed objects, foreign handles, None and booleans."""

import copy
import warnings

import attrs
import pytest

from kvstore import (
    UNRESTRICTED,
    AclMode,
    Configure,
    DecodeError,
    Delete,
    Denied,
    Get,
    ImportRefused,
    Level,
    Milliseconds,
    Noop,
    Policy,
    Put,
    Rebase,
    Rule,
    SessionClose,
    SessionOpen,
    SetPolicy,
    SetToken,
    SnapshotReader,
    SnapshotWriter,
    Store,
    Tick,
    Token,
    Txn,
    Watches,
    WatchSpec,
    encode_command,
    read_command,
    seconds,
)
from kvstore.acl.rules import ANONYMOUS
from kvstore.dialects.consul import Consul
from kvstore.dialects.consul.messages import KVOp
from kvstore.dialects.etcd.messages import TxnResponse
from kvstore.dialects.zookeeper.values import Code, ErrorResult
from kvstore.results import TxnOk
from kvstore.testing import (
    Acquire,
    Dequeue,
    Enqueue,
    Locks,
    Model,
    Operation,
    Queues,
    Read,
    Registers,
    Release,
    Write,
    check,
)

UNIX_TIME = 1_800_000_000_000


def write(store, since=None):
    return b"".join(SnapshotWriter(store.view(), since=since))


def read(data, make=Store.importer):
    reader = SnapshotReader(make)
    reader.feed(data)
    return reader.finish()


def store_with(*keys):
    store = Store()
    for key in keys:
        store.apply(Put(key, b"1"))
    return store


# --- closed and spent objects


def test_a_closed_view_cannot_be_written_again():
    store = Store()
    store.apply(SessionOpen(id="early"))
    view = store.view()
    b"".join(SnapshotWriter(view))
    store.apply(SessionClose("early"))
    for use in (SnapshotWriter, type(view).__enter__, lambda view: list(view.small_batches())):
        with pytest.raises(ValueError, match="view is closed"):
            use(view)


def test_a_writer_fails_if_its_view_is_closed_midway():
    view = store_with("a").view()
    first, second = SnapshotWriter(view), SnapshotWriter(view)
    batches = view.batches()
    next(batches)
    b"".join(first)
    for rest in (second, batches):
        with pytest.raises(ValueError, match="view is closed"):
            list(rest)


def test_a_writer_that_was_closed_early_does_not_look_complete():
    with SnapshotWriter(store_with("a").view()) as writer:
        pass
    with pytest.raises(ValueError, match="closed before the whole snapshot was written"):
        b"".join(writer)


def test_a_reader_returns_its_store_once():
    reader = SnapshotReader(Store.importer)
    reader.feed(write(store_with("a")))
    store = reader.finish()
    with pytest.raises(ValueError, match="already returned"):
        reader.finish()
    store.check_invariants()


@pytest.mark.parametrize("incremental", [False, True])
def test_a_finished_importer_cannot_change_its_store(incremental):
    source = store_with("a")
    since, make = (0, Store().continuation) if incremental else (None, Store.importer)
    with source.view() as view:
        importer = make(view.header, since)
        for section, rows in view.batches(since):
            importer.add(section, rows)
    store = importer.finish()
    for use in (importer.finish, lambda: importer.add("changes", [])):
        with pytest.raises(ImportRefused, match="already finished"):
            use()
    assert store.digest() == source.digest()


# --- incremental snapshots


def test_an_increment_of_another_history_is_rejected_and_changes_nothing():
    follower, source = store_with("a", "rolled-back"), store_with("a", "b", "c")
    before = write(follower)
    with pytest.raises(DecodeError, match="different history"):
        read(write(source, since=2), follower.continuation)
    assert write(follower) == before


def test_increments_are_verified_while_the_source_keeps_changing():
    source = store_with("a", "b")
    follower = read(write(source))
    for number in range(3):
        source.apply(
            Txn(then=(Put(f"k{number}", ttl=Milliseconds(5)), Put("a", b"%d" % number))), now=number
        )
        source.apply(SessionOpen(bindings=("node:a",), meta=(("a", "b"),)))
        source.apply(SetPolicy(Policy(f"p{number}", rules=(Rule("key", "a", Level.READ),))))
        view, expected = source.view(), write(source)
        source.apply(Delete("a"))
        data = b"".join(SnapshotWriter(view, since=follower.applied_index))
        assert read(data, follower.continuation) is follower
        assert write(follower) == expected
    assert source.digest() == read(write(source)).digest()


def test_an_increment_is_rejected_if_its_store_was_written_meanwhile():
    follower = store_with("a")
    reader = SnapshotReader(follower.continuation)
    reader.feed(write(store_with("a", "b"), since=1))
    follower.apply(Noop())
    with pytest.raises(DecodeError, match="while the import was in progress"):
        reader.finish()


# --- actors


@pytest.fixture
def guarded():
    store = store_with("db/password", "\0catalog/node")
    store.apply(Configure(attrs.evolve(store.config, acl=AclMode.DENY)))
    return store


def seen_by(store, key, **actor):
    hub = Watches(store)
    result = hub.poll(hub.wait(Get(key), 0, 0.0, **actor)).result
    batch = hub.poll(hub.watch(WatchSpec(key=key, from_revision=1, **actor), 0.0))
    return not isinstance(result, Denied), batch is not None and bool(batch.events)


def test_none_is_the_anonymous_actor_for_watches_as_for_queries(guarded):
    query, _, actor = read_command(encode_command(Get("db/password")))
    assert isinstance(guarded.query(query, actor=actor), Denied)
    assert seen_by(guarded, "db/password", actor=actor) == (False, False)
    assert seen_by(guarded, "db/password", actor=UNRESTRICTED) == (True, True)
    assert seen_by(guarded, "db/password", actor=str(UNRESTRICTED)) == (False, False)
    assert "actor=UNRESTRICTED" in repr(WatchSpec(key="a", actor=UNRESTRICTED))
    assert "actor=OMITTED" in repr(WatchSpec(key="a"))


def test_key_rules_do_not_open_hidden_keys_to_an_anonymous_watch():
    store = store_with("a", "\0catalog/node")
    store.apply(SetToken(Token(ANONYMOUS, rules=(Rule("key", "", Level.READ, prefix=True),))))
    store.apply(Configure(attrs.evolve(store.config, acl=AclMode.DENY)))
    assert seen_by(store, "a", actor=None) == (True, True)
    assert seen_by(store, "\0catalog/node", actor=None) == (False, False)


def test_access_control_needs_an_actor(guarded):
    hub = Watches(guarded)
    with pytest.raises(TypeError, match="needs `actor`"):
        hub.watch(WatchSpec(prefix=""), 0.0)
    with pytest.raises(TypeError, match="needs `actor`"):
        hub.wait(Get("db/password"), 0, 0.0)
    assert len(hub) == 0


def test_without_access_control_an_omitted_actor_reads_every_key():
    assert seen_by(store_with("\0catalog/node"), "\0catalog/node") == (True, True)


@pytest.mark.parametrize("replace", [None, Watches.reset, Watches.advance])
def test_enabling_access_control_ends_the_watches_without_an_actor_at_once(replace):
    store = store_with("db/password")
    hub = Watches(store)
    hub.cancel(hub.watch(WatchSpec(prefix=""), 0.0))
    watch = hub.watch(WatchSpec(prefix=""), 0.0)
    wait = hub.wait(Get("db/password"), store.applied_index, 0.0)
    other = hub.watch(WatchSpec(prefix="", actor=UNRESTRICTED), 0.0)
    if replace:
        store = store_with("db/password")
    store.apply(Configure(attrs.evolve(store.config, acl=AclMode.DENY)))
    if replace:
        replace(hub, store)
    assert {watch, wait} <= set(hub.ready())
    batch, result = hub.poll(watch), hub.poll(wait).result
    assert (batch.kind, batch.final, batch.events) == ("closed", True, ())
    assert isinstance(result, Denied)
    assert "needs `actor`" in batch.reason == result.reason
    assert len(hub) == 1
    assert getattr(hub.poll(other), "kind", None) != "closed"


# --- truth values


def test_results_are_false_if_the_command_failed(guarded):
    store = store_with("a")
    assert store.apply(Put("a", b"2", cas=1))
    failed = store.apply(Put("a", b"3", cas=1))
    assert not failed
    assert not failed.result
    assert store.query(Get("a"))
    assert not guarded.query(Get("a"))
    assert not guarded.acl.explain(None, "get", "a")
    assert store.acl.explain(None, "get", "a")
    assert Consul().txn([KVOp("set", "a")])
    assert not Consul().txn([KVOp("get", "a")])


@pytest.mark.parametrize(("value", "legal"), [(1, True), (None, False)])
def test_a_report_is_true_only_for_a_linearizable_history(value, legal):
    history = [Operation("a", Write(1), 0, 1, None), Operation("b", Read(), 2, 3, value)]
    report = check(Registers(), history)
    assert [bool(report), bool(report.verdict), bool(report.parts[0])] == [legal] * 3
    assert not check(Registers(), history, expired=lambda: True)


# --- histories that prove nothing


@pytest.mark.parametrize(
    ("model", "history"),
    [
        (Registers(), [Operation("a", Write(1), 0), Operation("b", Read(), 1)]),
        (Registers(), [Operation("a", Write(1), 0, 1, None), Operation("b", Read(), 2, 3)]),
        (Queues(), [Operation("a", Enqueue(1), 0, 1, None), Operation("b", Dequeue(), 2, 3)]),
    ],
)
def test_a_history_without_an_output_to_compare_is_rejected(model, history):
    with pytest.raises(ValueError, match="nothing was checked"):
        check(model, history)
    assert check(model, history, allow_empty=True)
    assert Model().checks_output(object())


def test_lock_requests_with_swapped_arguments_are_rejected():
    with pytest.raises(TypeError, match="takes the owner first"):
        Acquire("job", "a")
    history = [Operation(name, Acquire("job", key=name), 0, 1, True) for name in ("a", "b")]
    with pytest.raises(ValueError, match="swapped"):
        check(Locks(), history)
    right = [Operation(name, Acquire(owner=name, key="job"), 0, 1, True) for name in ("a", "b")]
    assert not check(Locks(), right)
    assert copy.deepcopy(Release(owner="a", key="job")) == Release("a", key="job")


def test_a_lock_request_needs_an_owner():
    with pytest.raises(ValueError, match="must not be None"):
        check(Locks(), [Operation(name, Acquire(None), 0, 1, True) for name in ("a", "b")])


# --- time


def test_a_ttl_set_without_a_time_warns_and_survives_the_first_unix_time():
    store = Store()
    with pytest.warns(RuntimeWarning, match="pass `now`"):
        store.apply(Put("a", ttl=seconds(3600)))
    store.apply(SessionOpen(id="s", ttl=seconds(10)))
    store.apply(Tick(), now=UNIX_TIME)
    assert store.get("a").expires == UNIX_TIME + 3_600_000
    assert store.session_deadline("s") == UNIX_TIME + 10_000
    store.check_invariants()


def test_ttls_in_virtual_time_and_in_a_log_count_from_zero():
    virtual, replica = Store(), Store()
    virtual.apply(Put("a", ttl=seconds(5)))
    virtual.apply(Tick(), now=5_000)
    with warnings.catch_warnings(action="error"):
        replica.apply(Put("a", ttl=seconds(5)), index=1)
        replica.apply(Tick(), index=2, now=UNIX_TIME)
        Store().apply(Put("a", ttl=seconds(5)), now=0)
    assert (virtual.get("a"), replica.get("a")) == (None, None)


def test_next_tick_is_on_the_clock_of_the_current_proposer():
    store = Store()
    store.apply(Noop(), now=86_400_000)
    store.apply(Rebase(), now=5_000)
    assert store.next_tick is None
    store.apply(SessionOpen(id="s", ttl=seconds(10)), now=5_000)
    assert store.next_tick == 15_000
    assert store.apply(Tick(), now=14_999).result.sessions == ()
    assert store.apply(Tick(), now=15_000).result.sessions == ("s",)


def test_a_transaction_whose_checks_failed_is_false():
    assert TxnOk(True, ())
    assert not TxnOk(False, ())


def test_a_failed_transaction_of_a_dialect_is_false():
    assert TxnResponse(1, succeeded=True)
    assert not TxnResponse(1, succeeded=False)
    assert not ErrorResult(Code.OK)  # the operation was rolled back
