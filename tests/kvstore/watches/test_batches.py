"""How events are divided into batches, and how compaction affects them."""

from __future__ import annotations

import pytest

from kvstore.commands import (
    Compact,
    Delete,
    Noop,
    Put,
    Txn,
)
from kvstore.errors import UnknownWatch
from kvstore.watches.cursor import SCAN
from kvstore.watches.values import WatchBatch
from tests.kvstore.watches.rig import Rig

# --- batches


def test_a_revision_is_never_torn_by_a_limit() -> None:
    rig = Rig()
    watch = rig.watch(prefix="")
    rig.do(Put("x"), Txn((), (Put("a"), Put("b"), Put("c"))), Put("y"))

    batches = [rig.batch(watch, 3) for _ in range(3)]

    assert [[event.key for event in batch.events] for batch in batches] == [
        ["x"],
        ["a", "b", "c"],
        ["y"],
    ]
    assert [(batch.revision, batch.more, batch.fragment) for batch in batches] == [
        (1, True, False),
        (2, True, False),
        (3, False, False),
    ]


def test_an_oversized_revision_is_delivered_in_marked_fragments() -> None:
    rig = Rig()
    watch = rig.watch(prefix="")
    rig.do(Put("x"), Txn((), tuple(Put(f"k{number}") for number in range(5))), Put("y"))

    batches = [rig.batch(watch, 2) for _ in range(4)]

    assert [len(batch.events) for batch in batches] == [1, 2, 2, 2]
    assert [batch.fragment for batch in batches] == [False, True, True, False]
    assert [batch.revision for batch in batches] == [1, 1, 1, 3]


@pytest.mark.parametrize("from_revision", [None, 1])
def test_a_revision_above_the_buffer_limit_is_also_fragmented(from_revision: int | None) -> None:
    rig = Rig(operations_max=1000)
    watch = rig.watch(prefix="", pending_max=2, from_revision=from_revision)
    rig.do(Txn((), tuple(Put(f"k{number}") for number in range(5))), Put("y"))

    batches = [rig.batch(watch) for _ in range(3)]

    assert [len(batch.events) for batch in batches] == [2, 2, 2]
    assert [batch.fragment for batch in batches] == [True, True, False]
    assert [batch.revision for batch in batches] == [0, 0, 2]


def test_events_beyond_the_buffer_limit_are_read_from_the_history() -> None:
    rig = Rig()
    watch = rig.watch(prefix="", pending_max=3)

    rig.do(*(Put(f"{number}") for number in range(1000)))

    assert len(rig.hub._all[watch].pending) == 3
    assert [revision for _, _, revision in rig.told(watch)] == list(range(1, 1001))
    rig.do(Put("more"))
    assert rig.told(watch) == [("put", "more", 1001)]


def test_a_slow_watch_blocks_no_other_and_is_lost_after_compaction() -> None:
    rig = Rig(history_changes=100)
    slow, quick = rig.watch(prefix="", pending_max=10), rig.watch(prefix="")

    told = []
    for number in range(3000):
        rig.do(Put("a", b"%d" % number))
        if number % 50 == 0:
            told += rig.told(quick)
    told += rig.told(quick)

    assert [revision for _, _, revision in told] == list(range(1, 3001))
    first = rig.batch(slow)
    assert [event.revision for event in first.events] == list(range(1, 11))
    assert rig.batch(slow) == WatchBatch(slow, "lost", rig.store.floor, final=True)
    with pytest.raises(UnknownWatch):
        rig.hub.poll(slow)


def test_a_lost_watch_has_reached_no_more_than_it_reported() -> None:
    rig = Rig(history_changes=10)
    slow, reset = rig.watch(prefix="", pending_max=5), rig.watch(prefix="")

    rig.do(*(Put("a", b"%d" % number) for number in range(3000)))
    told = rig.batch(slow).events
    rig.hub.reset(rig.store)

    assert [event.revision for event in told] == [1, 2, 3, 4, 5]
    assert rig.hub.progress(slow) <= 5
    assert rig.hub.progress(reset) == 0
    assert rig.batch(slow).kind == rig.batch(reset).kind == "lost"


def test_a_watch_behind_the_floor_has_reached_what_it_reported() -> None:
    rig = Rig(history_changes=10)
    slow = rig.watch(prefix="", pending_max=5)

    rig.do(*(Put("a", b"%d" % number) for number in range(3000)))
    told = rig.batch(slow).events

    assert told[-1].revision == 5
    assert rig.hub.progress(slow) == 5
    assert rig.batch(slow).kind == "lost"


def test_a_revision_whose_rest_is_forgotten_is_not_reported_as_if_it_was_whole() -> None:
    rig = Rig()
    watch = rig.watch(prefix="", pending_max=1)
    rig.do(Txn((), (Put("a"), Put("b"))))
    rig.do(Compact(1), Noop(), Noop())

    first = rig.batch(watch)
    second = rig.batch(watch)

    assert [event.key for event in first.events] == ["a"]
    assert (first.kind, first.revision, first.fragment, first.final) == ("events", 0, True, False)
    assert (second.kind, second.revision, second.final) == ("lost", 1, True)


@pytest.mark.slow
def test_looking_for_events_takes_bounded_steps() -> None:
    rig = Rig(history_changes=None)
    rig.do(*(Put(f"other/{number}") for number in range(2 * SCAN)), Put("mine"))
    watch = rig.watch(key="mine", from_revision=1)

    first, second, third = (rig.batch(watch) for _ in range(3))

    assert (first.kind, first.revision, first.more) == ("progress", SCAN, True)
    assert (second.kind, second.revision, second.more) == ("progress", 2 * SCAN, True)
    assert [event.key for event in third.events] == ["mine"]
    assert rig.hub.ready() == ()


def test_a_step_that_ends_within_a_revision_waits_for_the_rest_of_it() -> None:
    rig = Rig(history_changes=None, operations_max=10_000)
    rig.do(*(Put(f"other/{number}") for number in range(SCAN - 2)))
    rig.do(Txn((), tuple(Put(f"mine/{number}") for number in range(5))))
    watch = rig.watch(prefix="mine/", from_revision=1)

    first, second = rig.batch(watch), rig.batch(watch)

    assert (first.kind, first.revision) == ("progress", SCAN - 2)
    assert (len(second.events), second.fragment) == (5, False)


# --- compaction


def test_a_watch_from_the_compacted_revision_reports_that_it_lost_a_delete() -> None:
    """etcd 3.4.23 sends such a watch nothing, and the delete is lost (etcd issue 18089)."""
    rig = Rig()
    rig.do(Put("a"), Delete("a"), Compact(2))

    watch = rig.watch(key="a", from_revision=2)

    assert rig.batch(watch) == WatchBatch(watch, "lost", 2, final=True)


def test_a_delete_at_the_compacted_revision_reaches_an_existing_watch() -> None:
    rig = Rig()
    watch, late = rig.watch(key="a"), rig.watch(key="a", from_revision=1)

    rig.do(Put("a"), Delete("a"), Compact(2))

    assert rig.told(watch) == rig.told(late) == [("put", "a", 1), ("delete", "a", 2)]


def test_a_watch_from_above_the_floor_loses_nothing() -> None:
    rig = Rig()
    rig.do(Put("a"), Put("a", b"1"), Delete("a"), Compact(2))

    assert rig.told(rig.watch(key="a", from_revision=3)) == [("delete", "a", 3)]


def test_a_watch_from_below_the_floor_is_lost_even_if_nothing_was_there() -> None:
    rig = Rig()
    rig.do(Noop(), Noop(), Compact(2))

    assert rig.batch(rig.watch(prefix="", from_revision=1)).kind == "lost"


@pytest.mark.slow
def test_changes_reach_watches_even_where_no_history_is_kept() -> None:
    rig = Rig(history_changes=0)
    watch = rig.watch(prefix="", pending_max=10_000)

    rig.do(*(Put("a", b"%d" % number) for number in range(5000)))

    assert [revision for _, _, revision in rig.told(watch)] == list(range(1, 5001))
