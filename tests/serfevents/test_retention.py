"""A member drops what it no longer needs."""

import weakref

import pytest

from serfevents import QueryReceived, Recovered, Remember
from serfevents.records import Alive, NotAlive
from serfevents.wire.messages import FLAG_NO_BROADCAST, PushPull
from tests.serfevents.vocabulary import (
    address,
    drain,
    hears,
    joins,
    leave,
    machine,
    merges,
    only,
    query,
    wait,
)


def test_a_superseded_record_is_freed():
    a = machine(tags={"load": "superseded"})
    record = weakref.ref(a.own)

    for load in range(256):
        a.set_tags({"load": str(load)}, 1.0)

    assert record() is None


@pytest.mark.parametrize(
    ("peers", "join", "now", "dropped"),
    [
        ("b", False, 1.0, "c"),
        ("z", True, 1.0, "bc"),
        ("z", False, 1.0, ""),
        ("z", False, 60.0, "bc"),
        ("", True, 600.0, ""),
    ],
)
def test_a_snapshot_drops_absent_members_once_its_owner_has_rejoined(peers, join, now, dropped):
    recovered = Recovered(tuple(Alive(name, address(name)) for name in "abc"))
    a = machine(knows=peers, snapshot=True, options={"recovered": recovered})
    a.join_begun(now, ignore_old=True)

    for _ in range(2):
        merges(a, PushPull(), now=now, join=join)

    assert drain(a) == [Remember(NotAlive(name)) for name in dropped]


def test_the_alive_members_keep_the_order_of_the_member_list():
    a = machine(knows="bcde")

    def names():
        return "".join(each.name for each in a.alive_members)

    assert names() == "abcde"
    a.member_failed("b", 0.0)
    a.member_left("c", 0.0)
    hears(a, leave("d", 5))
    joins(a, "f")
    assert names() == "aef"
    a.force_leave("c", 0.0, prune=True)
    joins(a, "b")
    assert names() == "abef"


def test_a_direct_query_is_stored_until_its_timeout_and_for_at_least_a_minute():
    a = machine(recent_payloads_max=0)
    slow = query("slow", id=1, flags=FLAG_NO_BROADCAST, timeout=300.0)
    fast = query("fast", id=2, flags=FLAG_NO_BROADCAST)

    def accepted(now):
        wait(a, now)
        hears(a, slow, fast, now=now)
        return [each.name for each in only(drain(a), QueryReceived)]

    assert accepted(0.0) == ["slow", "fast"]
    assert accepted(59.0) == []
    assert accepted(90.0) == ["fast"]
    assert accepted(330.0) == ["slow", "fast"]
