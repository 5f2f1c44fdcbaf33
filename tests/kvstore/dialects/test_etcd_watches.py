"""The watch responses of the etcd dialect."""

from __future__ import annotations

from weakref import ref

import attrs
import pytest

import kvstore as kv
from kvstore.acl.rules import ANONYMOUS
from kvstore.commands import Compact, Put, Txn
from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import (
    DeleteRangeRequest,
    FilterType,
    KeyValue,
    PutRequest,
    TxnRequest,
    WatchCreateRequest,
    WatchEvent,
    WatchResponse,
)
from kvstore.dialects.etcd.watches import BATCH_REVISIONS, NO_WATCH, PENDING_MAX, WatchStream
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store


def polled(stream: WatchStream) -> list[WatchResponse]:
    """Return all pending watch responses."""
    responses = []
    while (response := stream.poll()) is not None:
        responses.append(response)
    return responses


def put_event(key: bytes, revision: int) -> WatchEvent:
    return WatchEvent("PUT", KeyValue(key, revision, revision, 1))


def test_a_watch_omits_the_keys_that_a_range_may_not_read():
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"\0", b"\0"))
    rules = kv.parse_rules('key "public" { policy = "read" }')
    etcd.store.apply(kv.SetToken(kv.Token("root", management=True)))
    etcd.store.apply(kv.SetToken(kv.Token(ANONYMOUS, rules=rules)))
    etcd.store.apply(kv.Configure(attrs.evolve(etcd.store.config, acl=kv.AclMode.DENY)))
    for key in "secret", "public":
        etcd.store.apply(Put(key), actor="root")

    assert [event.kv.key for each in polled(stream) for event in each.events] == [b"public"]


def test_a_watch_reports_new_changes() -> None:
    etcd = Etcd()
    etcd.put(PutRequest(b"a"))
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", b"\0"))

    etcd.put(PutRequest(b"b"))

    assert polled(stream) == [
        WatchResponse(2, watch, created=True),
        WatchResponse(3, watch, events=(put_event(b"b", 3),)),
    ]


def test_a_watch_may_begin_in_the_past() -> None:
    etcd = Etcd()
    etcd.put(PutRequest(b"a"))
    etcd.delete_range(DeleteRangeRequest(b"a"))
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", start_revision=2, prev_kv=True))

    events = polled(stream)[-1].events

    assert events == (
        put_event(b"a", 2),
        WatchEvent("DELETE", KeyValue(b"a", mod_revision=3), KeyValue(b"a", 2, 2, 1)),
    )


def test_a_history_without_changes_produces_no_response() -> None:
    etcd = Etcd()
    etcd.put(PutRequest(b"b"))
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", start_revision=1))

    assert polled(stream) == [WatchResponse(2, watch, created=True)]
    etcd.put(PutRequest(b"a"))
    assert [response.events for response in polled(stream)] == [(put_event(b"a", 3),)]


def test_a_watch_may_begin_in_the_future() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", b"\0", start_revision=3))

    etcd.put(PutRequest(b"a"))
    early = polled(stream)
    etcd.put(PutRequest(b"b"))

    assert early == [WatchResponse(1, watch, created=True)]
    assert polled(stream) == [WatchResponse(3, watch, events=(put_event(b"b", 3),))]


@pytest.mark.parametrize(("kind", "types"), [("NOPUT", ["DELETE"]), ("NODELETE", ["PUT"])])
def test_a_watch_omits_filtered_events(kind: FilterType, types: list[str]) -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", b"b", filters=(kind,)))

    etcd.put(PutRequest(b"b"))
    assert polled(stream) == [WatchResponse(1, 0, created=True)]
    etcd.put(PutRequest(b"a"))
    etcd.delete_range(DeleteRangeRequest(b"a"))

    assert [event.type for event in polled(stream)[-1].events] == types


def test_the_changes_of_one_revision_are_reported_together() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", b"\0"))
    etcd.txn(TxnRequest(success=(PutRequest(b"b"), PutRequest(b"a"))))

    assert polled(stream)[-1].events == (put_event(b"b", 2), put_event(b"a", 2))


def test_each_revision_has_a_response_of_its_own() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    one, other = (stream.create(WatchCreateRequest(key, b"\0")) for key in (b"a", b"b"))
    stream.poll()
    stream.poll()
    for key in (b"a", b"b", b"c"):
        etcd.put(PutRequest(key))

    assert polled(stream) == [
        WatchResponse(2, one, events=(put_event(b"a", 2),)),
        WatchResponse(3, one, events=(put_event(b"b", 3),)),
        WatchResponse(3, other, events=(put_event(b"b", 3),)),
        WatchResponse(4, one, events=(put_event(b"c", 4),)),
        WatchResponse(4, other, events=(put_event(b"c", 4),)),
    ]


@pytest.mark.slow
def test_a_long_past_is_reported_in_pieces_of_whole_revisions() -> None:
    etcd = Etcd()
    pair = TxnRequest(success=(PutRequest(b"a"), PutRequest(b"b")))
    for _ in range(BATCH_REVISIONS + 1):
        etcd.txn(pair)
        etcd.put(PutRequest(b"not watched"))
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", b"c", start_revision=2))
    etcd.put(PutRequest(b"a"))

    _, first, second, third = polled(stream)

    assert (len(first.events), len(second.events)) == (2 * BATCH_REVISIONS, 2)
    assert (first.revision, third.revision) == (etcd.revision, etcd.revision)
    assert {response.watch_id for response in (first, second, third)} == {watch}


def test_unfetched_events_survive_a_compaction() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", prev_kv=True))
    etcd.put(PutRequest(b"a", b"1"))
    etcd.put(PutRequest(b"a", b"2"))

    etcd.compact(3)

    first = KeyValue(b"a", 2, 2, 1, b"1")
    assert polled(stream)[1:] == [
        WatchResponse(2, watch, events=(WatchEvent("PUT", first),)),
        WatchResponse(3, watch, events=(WatchEvent("PUT", KeyValue(b"a", 2, 3, 2, b"2"), first),)),
    ]


def test_a_compaction_by_others_ends_a_watch_that_was_not_polled_or_noted() -> None:
    etcd = Etcd()
    slow, noted = etcd.watch(), Etcd(etcd.store).watch()
    for stream in (slow, noted):
        stream.create(WatchCreateRequest(b"a"))
    etcd.put(PutRequest(b"a"))
    etcd.put(PutRequest(b"b"))
    noted.note_changes()

    etcd.store.apply(Compact(3))

    assert polled(noted)[1:] == [WatchResponse(2, 0, events=(put_event(b"a", 2),))]
    assert polled(slow)[1:] == [WatchResponse(0, 0, canceled=True, compact_revision=4)]
    # Where it says a watch may begin, one does.
    slow.create(WatchCreateRequest(b"a", start_revision=4))
    etcd.put(PutRequest(b"a"))
    assert [response.revision for response in polled(slow)] == [3, 4]


def test_unfetched_events_are_delivered_before_a_watch_ends() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a"))
    etcd.put(PutRequest(b"a"))

    stream.cancel(watch)

    assert polled(stream)[1:] == [
        WatchResponse(2, watch, events=(put_event(b"a", 2),)),
        WatchResponse(2, watch, canceled=True),
    ]


def test_an_idle_watch_reports_progress_if_requested() -> None:
    etcd = Etcd(progress_interval=5_000)
    etcd.tick(0)
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", progress_notify=True))
    stream.create(WatchCreateRequest(b"b"))
    polled(stream)

    etcd.put(PutRequest(b"c"), now=4_999)
    assert polled(stream) == []
    etcd.tick(5_000)
    assert polled(stream) == [WatchResponse(2, watch)]
    # What it was told since then takes the place of one.
    etcd.put(PutRequest(b"a"), now=6_000)
    assert [response.events for response in polled(stream)] == [(put_event(b"a", 3),)]
    etcd.tick(10_000)
    assert polled(stream) == []
    etcd.tick(15_000)
    assert polled(stream) == [WatchResponse(3, watch)]


@pytest.mark.parametrize(
    ("compact", "start", "ended"),
    [(0, -1, None), (0, -2, -1), (3, -1, 3), (3, -7, 3), (3, 2, 3), (3, 0, None)],
)
def test_a_watch_may_begin_too_early(compact: int, start: int, ended: int | None) -> None:
    etcd = Etcd()
    for _ in range(3):
        etcd.put(PutRequest(b"a"))
    if compact:
        etcd.compact(compact)
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", start_revision=start))

    lost = [] if ended is None else [WatchResponse(0, watch, canceled=True, compact_revision=ended)]
    assert polled(stream)[1:] == lost


def test_no_key_is_the_first_one() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    one, every = (
        stream.create(WatchCreateRequest(b"")),
        stream.create(WatchCreateRequest(b"", b"\0")),
    )

    etcd.put(PutRequest(b"\0"))
    etcd.put(PutRequest(b"a"))

    assert [response.watch_id for response in polled(stream)[2:]] == [one, every, every]


def test_a_watch_that_filters_puts_and_deletions_gets_no_events() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", filters=("NOPUT", "NODELETE")))

    etcd.put(PutRequest(b"a"))
    etcd.delete_range(DeleteRangeRequest(b"a"))

    assert len(polled(stream)) == 1


@pytest.mark.slow
def test_a_large_transaction_is_reported_as_one_response() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", b"\0"))
    puts = tuple(Put(f"a{number:05}") for number in range(PENDING_MAX + 5))
    etcd.store.apply(Txn(then=puts))

    _, response = polled(stream)

    assert len(response.events) == len(puts)


def test_an_unreferenced_stream_is_garbage_collected() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a"))
    remembered = ref(stream)

    del stream

    assert remembered() is None


def test_a_watch_whose_past_is_compacted_ends() -> None:
    etcd = Etcd()
    for _ in range(3):
        etcd.put(PutRequest(b"a"))
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", start_revision=2))
    etcd.compact(4)

    assert polled(stream) == [
        WatchResponse(4, watch, created=True),
        WatchResponse(0, watch, canceled=True, compact_revision=4),
    ]
    etcd.put(PutRequest(b"a"))
    assert polled(stream) == []


def test_a_deletion_at_the_compacted_revision_is_reported() -> None:
    """etcd issue 18089: version 3.4 loses it."""
    etcd = Etcd()
    etcd.put(PutRequest(b"a"))
    etcd.delete_range(DeleteRangeRequest(b"a"))
    etcd.compact(3)
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", start_revision=3, prev_kv=True))

    (event,) = polled(stream)[-1].events

    assert event == WatchEvent("DELETE", KeyValue(b"a", mod_revision=3))


def test_a_cancelled_watch_gets_only_a_confirmation() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a"))
    stream.cancel(watch)
    stream.cancel(watch)
    etcd.put(PutRequest(b"a"))

    assert polled(stream)[1:] == [WatchResponse(1, watch, canceled=True)]


@pytest.mark.parametrize(
    ("request_", "reason"),
    [
        (WatchCreateRequest(b"b", b"a"), "mvcc: watcher range is empty"),
        (
            WatchCreateRequest(b"a", watch_id=7),
            "mvcc: duplicate watch ID provided on the WatchStream",
        ),
    ],
)
def test_a_watch_may_be_refused(request_: WatchCreateRequest, reason: str) -> None:
    stream = Etcd().watch()
    stream.create(WatchCreateRequest(b"a", watch_id=7))
    stream.poll()

    assert stream.create(request_) == NO_WATCH
    assert stream.poll() == WatchResponse(
        1, NO_WATCH, created=True, canceled=True, cancel_reason=reason
    )


def test_watches_are_numbered_from_0_where_a_number_is_free() -> None:
    stream = Etcd().watch()

    assert stream.create(WatchCreateRequest(b"a")) == 0
    assert stream.create(WatchCreateRequest(b"a", watch_id=1)) == 1
    assert stream.create(WatchCreateRequest(b"a")) == 2
    stream.cancel(0)
    stream.cancel(2)
    assert stream.create(WatchCreateRequest(b"a")) == 3


def test_progress_follows_all_earlier_events() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a"))
    stream.poll()
    etcd.put(PutRequest(b"a"))
    stream.progress()

    assert polled(stream) == [
        WatchResponse(2, watch, events=(put_event(b"a", 2),)),
        WatchResponse(2, NO_WATCH),
    ]


def test_only_the_streams_that_watch_a_changed_key_have_something_to_report() -> None:
    etcd = Etcd()
    first, second = etcd.watch(), etcd.watch()
    for stream, key in ((first, b"a"), (second, b"b")):
        stream.create(WatchCreateRequest(key))
    etcd.watched()

    etcd.put(PutRequest(b"b"))

    assert etcd.watched() == (second,)
    assert etcd.watched() == ()


def test_polling_one_stream_does_not_hide_the_pending_events_of_another_stream() -> None:
    etcd = Etcd()
    first, second = etcd.watch(), etcd.watch()
    for stream in (first, second):
        stream.create(WatchCreateRequest(b"a"))
    etcd.watched()
    etcd.put(PutRequest(b"a"))

    polled(first)

    assert etcd.watched() == (second,)
    assert etcd.watched() == ()


def test_watches_continue_with_another_copy_of_the_store_and_miss_nothing() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a"))
    etcd.put(PutRequest(b"a"))
    assert polled(stream)[1:] == [WatchResponse(2, 0, events=(put_event(b"a", 2),))]
    copy = Etcd(restored(etcd.store))
    copy.delete_range(DeleteRangeRequest(b"a"))

    etcd.replace_store(copy.store)

    deletion = WatchEvent("DELETE", KeyValue(b"a", mod_revision=3))
    assert polled(stream) == [WatchResponse(3, 0, events=(deletion,))]


def restored(store: Store) -> Store:
    reader = SnapshotReader(Store.importer)
    for piece in SnapshotWriter(store.view()):
        reader.feed(piece)
    return reader.finish()


def test_a_quiet_watch_reports_progress_by_the_servers_own_clock() -> None:
    etcd = Etcd(progress_interval=1000)
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a", progress_notify=True))
    polled(stream)

    etcd.pass_time(5.0)

    assert polled(stream) == [WatchResponse(1, 0)]
    etcd.pass_time(5.5)
    assert polled(stream) == []


def test_a_watch_that_lost_read_permission_drops_its_pending_events() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a"))
    assert len(polled(stream)) == 1
    etcd.put(PutRequest(b"a"))

    stream.cancel(watch, is_denied=True)

    assert polled(stream) == [WatchResponse(2, watch, canceled=True)]


def test_a_stream_that_was_closed_or_dropped_leaves_no_watch_behind() -> None:
    etcd = Etcd()
    closed, dropped = etcd.watch(), etcd.watch()
    for stream in (closed, dropped):
        stream.create(WatchCreateRequest(b"a"))
        assert len(stream.numbers) == 1
    closed.close()
    assert closed.numbers == ()
    del stream, dropped

    etcd.put(PutRequest(b"a"))

    assert etcd.watched() == ()
    assert polled(closed) == [WatchResponse(1, 0, created=True)]


def test_a_closed_stream_starts_nothing() -> None:
    etcd = Etcd()
    stream = etcd.watch()
    stream.create(WatchCreateRequest(b"a"))
    polled(stream)
    etcd.put(PutRequest(b"a"))
    etcd.watched()

    stream.close()

    for use in (lambda: stream.create(WatchCreateRequest(b"a")), stream.progress):
        with pytest.raises(ValueError, match="closed"):
            use()
    with pytest.raises(ValueError, match="closed"):
        stream.refuse("a reason")
    assert (stream.poll(), etcd.watch_count) == (None, 0)


def test_only_running_watches_are_counted_and_listed() -> None:
    etcd, request = Etcd(), WatchCreateRequest(b"a")
    stream = etcd.watch()
    kept, cancelled = stream.create(request), stream.create(request)

    stream.cancel(cancelled)

    assert (kept in stream, cancelled in stream) == (True, False)
    assert (stream.requests(), etcd.watch_count) == ({kept: request}, 1)


def test_progress_is_not_reported_below_the_start_revision() -> None:
    etcd = Etcd(progress_interval=1000)
    stream = etcd.watch()
    watch = stream.create(WatchCreateRequest(b"a", start_revision=3, progress_notify=True))
    polled(stream)

    stream.progress()
    etcd.pass_time(5)
    assert polled(stream) == []

    etcd.put(PutRequest(b"b"))
    etcd.pass_time(10)
    stream.progress()
    assert polled(stream) == [WatchResponse(2, watch), WatchResponse(2, NO_WATCH)]
