"""Blocking queries: what wakes them, and what they return."""

from __future__ import annotations

from typing import Any

import pytest

from kvstore.commands import (
    Count,
    Delete,
    Get,
    Keys,
    Noop,
    Put,
    Range,
)
from kvstore.results import CountOk, GetOk, KeysOk, RangeOk
from kvstore.store import Store
from kvstore.watches.values import WaitDone, WatchSpec
from kvstore.watches.watches import Watches
from tests.kvstore.watches.rig import Rig


@pytest.mark.parametrize(
    ("query", "kind"),
    [
        (Get("a/b"), GetOk),
        (Range("a/"), RangeOk),
        (Range("a"), RangeOk),
        (Range(start="a/a", end="a/c"), RangeOk),
        (Range(start="a"), RangeOk),
        (Count("a/b"), CountOk),
        (Keys("a/"), KeysOk),
    ],
)
def test_a_query_waits_for_a_change_and_returns_the_result_of_a_read(
    query: Any, kind: type
) -> None:
    rig = Rig()
    rig.do(Put("a/b"), Put("z"))
    wait = rig.hub.wait(query, 2, 0.0)
    assert rig.hub.poll(wait) is None

    rig.do(Put("Z"), Put("z/x") if getattr(query, "start", None) != "a" else Noop())
    assert rig.hub.ready() == ()
    rig.do(Delete("a/b"))

    assert rig.hub.ready() == (wait,)
    done = rig.hub.poll(wait)
    assert isinstance(done, WaitDone)
    assert isinstance(done.result, kind)
    assert (done.timed_out, done.reset) == (False, False)
    assert len(rig.hub) == 0


@pytest.mark.parametrize(
    "query", [Get("a/b"), Range("a/"), Range("a/b"), Range(start="a/b", end="a/c"), Count("")]
)
def test_a_query_with_an_outdated_index_does_not_wait(query: Any) -> None:
    rig = Rig()
    rig.do(Put("x"), Put("a/b"))

    assert rig.hub.ready() == ()
    wait = rig.hub.wait(query, 1, 0.0, timeout=10.0)

    assert rig.hub.ready() == (wait,)
    assert rig.hub.next_timeout() is None


def test_a_change_to_an_adjacent_key_wakes_no_query() -> None:
    rig = Rig()
    rig.do(Put("a/b"), Put("a/c"))

    wait = rig.hub.wait(Range("a/b"), 1, 0.0)

    rig.do(Put("a/c", b"1"), Put("a/a"))
    assert rig.hub.poll(wait) is None


def test_a_timeout_returns_the_current_result() -> None:
    rig = Rig()
    rig.do(Put("a"))
    wait = rig.hub.wait(Get("a"), 1, 5.0, timeout=10.0)

    rig.hub.handle_timeout(14.9)
    assert rig.hub.poll(wait) is None
    assert rig.hub.next_timeout() == 15.0
    rig.hub.handle_timeout(15.0)

    done = rig.hub.poll(wait)
    assert isinstance(done, WaitDone)
    assert isinstance(done.result, GetOk)
    assert (done.timed_out, done.result.index) == (True, 1)
    assert rig.hub.next_timeout() is None


@pytest.mark.parametrize("is_dispatched", [False, True])
def test_a_change_before_the_deadline_is_not_a_timeout(is_dispatched: bool) -> None:
    rig = Rig()
    wait = rig.hub.wait(Get("a"), 0, 0.0, timeout=10.0)
    rig.do(Put("a"))
    if is_dispatched:
        rig.hub.ready()

    rig.hub.handle_timeout(10.0)

    done = rig.hub.poll(wait)
    assert isinstance(done, WaitDone)
    assert not done.timed_out


def test_timers_of_cancelled_waits_do_not_fire() -> None:
    rig = Rig()
    first = rig.hub.wait(Get("a"), 0, 0.0, timeout=1.0)
    second = rig.hub.wait(Get("a"), 0, 0.0, timeout=2.0)
    third = rig.hub.wait(Get("a"), 0, 0.0, timeout=3.0)
    rig.hub.cancel(second)

    rig.hub.handle_timeout(5.0)

    assert rig.hub.ready() == (first, third)
    assert rig.hub.next_timeout() is None


def test_older_times_count_as_the_newest_seen() -> None:
    rig = Rig()
    rig.hub.handle_timeout(100.0)
    rig.hub.wait(Get("a"), 0, 5.0, timeout=1.0)

    assert rig.hub.next_timeout() == 101.0


def test_an_interval_below_the_clocks_precision_is_one_round() -> None:
    hub = Watches(Store())
    hub.watch(WatchSpec(key="a", progress_interval=1e-300), 10.0)

    hub.handle_timeout(20.0)

    timeout = hub.next_timeout()
    assert timeout is not None
    assert timeout > 20.0
