"""A state exchange carries the events' ages, by which a member skips those from before its time."""

from math import nan

import msgpack
import pytest

from serfevents import Broadcast, PayloadRejected, Recovered, UserEventReceived
from serfevents.records import Alive
from serfevents.wire.messages import PushPull, UserEvent
from tests.serfevents.vocabulary import (
    address,
    drain,
    event,
    hears,
    joins,
    machine,
    merges,
    only,
    state,
)


def exchange(made, members, fired, now, *, join=False):
    """Merge the state of a peer that lists `members`; `fired` has the times by Lamport time."""
    if join:
        made.join_begun(now, ignore_old=True)
    for name in members:
        joins(made, name, now)
    events = tuple(
        UserEvent(ltime, "x", b"", age=None if at is None else round((now - at) * 1000))
        for ltime, at in fired.items()
    )
    clock = max(fired, default=0) + 1
    told = PushPull(status_ltimes=dict.fromkeys(members, 0), event_ltime=clock, events=events)
    merges(made, told, now=now, join=join)
    if join:
        made.join_ended(1, now)


def received(made):
    return [each.ltime for each in only(drain(made), UserEventReceived)]


def ages(made):
    return [each.age for each in state(made).events]


def test_an_age_counts_from_firing_or_first_receipt_and_each_relay_adds_to_it():
    a, b = machine(), machine("b", now=-500.0)
    a.fire("x", b"", 1.0)
    hears(a, event("x", 2), now=3.0)
    exchange(a, "ab", {1: None, 2: None, 3: None}, 4.0)
    hears(a, event("x", 2), event("x", 3), now=5.0)

    b.merge(a.state(at=10.0), -400.0, join=False)
    b.handle_timeout(-380.0)

    assert ages(a) == [4000, 2000, None]
    assert ages(b) == [29000, 27000, None]


def test_the_time_of_a_state_is_checked_and_never_goes_back():
    a = machine()
    a.fire("own", b"", 1.0)
    a.handle_timeout(3.0)

    assert ages(a) == [2000]
    assert a.state(at=0.0) == a.state()
    with pytest.raises(ValueError, match="nan"):
        a.state(at=nan)


@pytest.mark.parametrize(
    ("age", "expected"), [(-1, None), ("1", None), (nan, None), ([1], None), (2**64 - 1, 2**53)]
)
def test_any_age_from_a_peer_can_be_passed_on(age, expected):
    a = machine()
    slot = {"LTime": 1, "Events": [{"Age": age, "Name": "x"}]}

    a.merge(b"\x02" + msgpack.packb({"Events": [slot]}), 1.0, join=False)

    assert ages(a) == [expected]


@pytest.mark.parametrize("members", ["b", "bc", "abc"])
def test_the_start_decides_in_every_exchange(members):
    a = machine(now=100.1)

    exchange(a, members, {3: 100.099, 4: 100.1}, 110.3)
    exchange(a, "abcdefg", {1: 50.0, 2: 105.0}, 900.0)
    hears(a, event("x", 3))

    assert received(a) == [4, 2]


def test_a_late_join_decides_although_its_seed_is_new_too():
    a = machine()
    exchange(a, "b", {}, 100.0, join=True)

    exchange(a, "abcd", {1: 99.0, 2: 101.0}, 130.0)

    assert received(a) == [2]


def test_a_retried_join_counts_from_its_first_attempt():
    a = machine()
    a.join_begun(10.0, ignore_old=True)
    a.join_ended(0, 11.0)

    exchange(a, "bc", {1: 9.0, 2: 15.0}, 20.0, join=True)

    assert received(a) == [2]


def test_a_join_skips_the_events_of_another_cluster_but_none_of_its_own():
    a = machine(knows="bc")

    exchange(a, "xy", {7: 50.0}, 100.0, join=True)
    exchange(a, "bc", {1: 50.0}, 101.0, join=True)

    assert received(a) == [1]


def test_a_replay_delivers_the_skipped_events_once():
    a = machine(now=100.0)
    exchange(a, "bc", {2: 2.0}, 100.0)
    a.join_begun(101.0, ignore_old=False)

    for _ in range(2):
        exchange(a, "abc", {1: 1.0, 2: 2.0}, 101.0)

    assert received(a) == [1, 2]


def test_a_restart_from_a_snapshot_delivers_events_from_before_the_start():
    a = machine(now=100.0, options={"recovered": Recovered((Alive("b", address("b")),), 3, 1)})

    exchange(a, "z", {}, 100.0, join=True)
    exchange(a, "bc", {1: 1.0, 2: 2.0}, 100.0, join=True)

    assert received(a) == [2]


def test_an_event_of_unknown_age_is_delivered_once_it_proves_recent():
    a = machine(now=100.0)
    exchange(a, "abc", {1: None, 2: None}, 110.0)

    for _ in range(2):
        exchange(a, "abc", {1: 90.0, 2: 105.0}, 120.0)

    assert received(a) == [2]


def test_an_event_waits_one_minute_for_a_first_peer():
    a = machine()
    a.fire("old", b"", 0.0)
    a.fire("old", b"", 5.0)
    a.fire("new", b"", 10.0)
    first, second, _ = (each.number for each in only(iter(a.poll, None), Broadcast))

    a.handle_timeout(61.0)
    assert a.obsolete_broadcasts == (first,)
    joins(a, "b", 66.0)
    joins(a, "c", 600.0)
    assert a.obsolete_broadcasts == (first, second)


@pytest.mark.parametrize(
    ("members", "fired", "is_lost"),
    [
        ("xy", {513: None}, True),
        ("xy", {512: None}, False),
        ("abxy", {513: 1.0}, True),
        ("abxy", {512: 1.0, 513: 3.0}, False),
    ],
)
def test_the_sender_learns_once_that_its_event_was_too_old(members, fired, is_lost):
    a = machine()
    exchange(a, "b", {}, 0.0, join=True)
    a.fire("hello", b"", 2.0)

    for _ in range(2):
        exchange(a, members, fired, 4.0)

    reports = [(it.reason, "'hello'" in it.detail) for it in only(drain(a), PayloadRejected)]
    assert reports == [("own-event-too-old", True)] * is_lost


@pytest.mark.parametrize(("retry", "expected"), [(True, [2]), (False, [])])
def test_a_retry_counts_from_the_first_attempt_although_that_found_a_peer(retry, expected):
    a = machine()
    exchange(a, "b", {}, 5.0, join=True)

    a.join_begun(30.0, ignore_old=True, retry=retry)
    exchange(a, "yz", {1: 2.0, 2: 10.0}, 30.0)

    assert received(a) == expected
