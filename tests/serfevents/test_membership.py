"""Member statuses, derived from memberlist's events and from intents."""

import random
from typing import Any

import pytest

from serfevents import Change, Config, MembersChanged, PayloadRejected, Reconnect
from serfevents.wire.messages import JoinIntent
from tests.serfevents.vocabulary import (
    ALIVE,
    FAILED,
    LEAVING,
    LEFT,
    OLD_VERSIONS,
    VERSIONS,
    Told,
    address,
    changed,
    drain,
    event,
    hears,
    joins,
    leave,
    machine,
    member,
    meta,
    only,
    status,
    wait,
)

# --- memberlist's word -----------------------------------------------------------------------


def test_a_member_begins_with_itself() -> None:
    a = machine("a", tags={"role": "web"}, fresh=True)

    assert drain(a) == [changed(Change.JOIN, member("a", role="web"))]
    assert a.own == a.member("a") == member("a", role="web")


def test_a_member_that_joins_is_reported_with_its_tags() -> None:
    a = machine()

    joins(a, "b", role="db")

    assert drain(a) == [changed(Change.JOIN, member("b", role="db"))]
    assert [each.name for each in a.members] == ["a", "b"]
    assert a.stats.member_join == 2


def test_a_member_of_old_describes_its_role_only() -> None:
    a = machine()

    a.member_joined("b", address("b"), b"web", OLD_VERSIONS, 0.0)

    assert drain(a) == [changed(Change.JOIN, member("b", versions=OLD_VERSIONS, role="web"))]


def test_repeated_memberlist_events_are_reported_once() -> None:
    a = machine(knows="b")

    joins(a, "b")
    a.member_updated("b", address("b"), meta(), VERSIONS, 0.0)

    assert drain(a) == []


def test_a_change_of_tags_or_address_is_an_update() -> None:
    a = machine(knows="b")

    a.member_updated("b", address("b"), meta(role="db"), VERSIONS, 0.0)
    a.member_updated("b", address("y"), meta(role="db"), VERSIONS, 0.0)

    assert drain(a) == [
        changed(Change.UPDATE, member("b", role="db")),
        changed(Change.UPDATE, member("b", at=address("y"), role="db")),
    ]
    assert a.stats.member_update == 2


@pytest.mark.parametrize("method", ["member_failed", "member_left"])
def test_an_invalid_member_name_does_not_advance_the_clock(method: str) -> None:
    a = machine(knows="b")
    before = a.dump()

    with pytest.raises(TypeError, match="name"):
        getattr(a, method)(b"b", 5.0)

    assert a.dump() == before


@pytest.mark.parametrize("method", ["member_failed", "member_left"])
def test_a_stopped_member_ignores_an_invalid_member_name(method: str) -> None:
    a = machine(knows="b")
    a.shutdown(1.0)
    drain(a)

    getattr(a, method)(b"b", 5.0)

    assert drain(a) == []


def test_a_dead_member_has_failed_and_may_be_back() -> None:
    a = machine(knows="b")

    a.member_failed("b", 1.0)
    a.member_failed("b", 1.0)
    joins(a, "b", now=2.0)

    assert drain(a) == [
        changed(Change.FAILED, member("b", FAILED)),
        changed(Change.JOIN, member("b")),
    ]
    assert a.stats.member_failed == 1


@pytest.mark.parametrize(("back_after", "flaps"), [(59.0, 1), (60.0, 0)])
def test_a_member_that_is_back_soon_flaps(back_after: float, flaps: int) -> None:
    a = machine(knows="b", now=0.0)
    a.member_failed("b", 1.0)

    joins(a, "b", now=1.0 + back_after)

    assert a.stats.member_flap == flaps


def test_a_member_that_memberlist_saw_leave_has_left_though_its_intent_was_lost() -> None:
    a = machine(knows="b")

    a.member_left("b", 1.0)
    a.member_left("b", 1.0)

    assert drain(a) == [changed(Change.LEAVE, member("b", LEFT))]


def test_a_failed_member_that_left_after_all_has_left() -> None:
    a = machine(knows="b")
    a.member_failed("b", 1.0)
    drain(a)

    a.member_left("b", 2.0)

    assert drain(a) == [changed(Change.LEAVE, member("b", LEFT))]
    assert a.statistics()["left"] == "1"


def test_a_dead_member_with_a_leave_intent_has_left() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5))
    drain(a)

    a.member_failed("b", 1.0)

    assert drain(a) == [changed(Change.LEAVE, member("b", LEFT))]


def test_memberlist_events_about_the_local_or_unknown_members_are_ignored() -> None:
    a = machine()

    a.member_failed("a", 1.0)
    a.member_left("a", 1.0)
    a.member_failed("z", 1.0)
    a.member_left("z", 1.0)

    assert drain(a) == []
    assert status(a, "a") is ALIVE


def test_a_returning_member_is_alive_regardless_of_its_intents() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5))
    a.member_left("b", 1.0)
    drain(a)

    joins(a, "b", at=address("y"), now=2.0)

    assert drain(a) == [changed(Change.JOIN, member("b", at=address("y")))]


# --- reaped and reconnected ------------------------------------------------------------------


def test_the_failed_and_the_left_are_forgotten_in_time() -> None:
    a = machine(knows="bcd", reap_interval=1.0, reconnect_timeout=10.0, tombstone_timeout=5.0)
    a.member_failed("b", 0.5)
    a.member_left("c", 0.5)

    outputs = [(out.change, out.members[0].name) for out in only(wait(a, 9.0), MembersChanged)]
    assert outputs == [
        (Change.FAILED, "b"),
        (Change.LEAVE, "c"),
        (Change.REAP, "c"),
    ]
    assert only(wait(a, 11.0), MembersChanged) == [changed(Change.REAP, member("b", FAILED))]
    assert [each.name for each in a.members] == ["a", "d"]


def test_the_local_member_is_not_reaped_after_it_leaves() -> None:
    a = machine(reap_interval=0.1, tombstone_timeout=0.0, leave_propagate_delay=1.0)
    a.leave(0.0)
    a.membership_left(0.0)

    wait(a, 0.9)

    assert status(a, "a") is LEFT


def test_the_time_may_be_overridden_for_each_member() -> None:
    def forget_after(each: object, timeout: float) -> float:
        assert timeout in (100.0, 200.0)
        return 2.0 if getattr(each, "name", "") == "b" else timeout

    a = machine(
        knows="bc",
        reap_interval=1.0,
        reconnect_timeout=100.0,
        tombstone_timeout=200.0,
        options={"forget_after": forget_after},
    )
    a.member_failed("b", 0.0)
    a.member_left("c", 0.0)
    drain(a)

    assert only(wait(a, 5.0), MembersChanged) == [changed(Change.REAP, member("b", FAILED))]


def test_failed_members_are_tried_now_and_then_and_more_often_the_more_they_are() -> None:
    def tries(failed: int, alive: int) -> int:
        names = [f"n{number}" for number in range(failed + alive)]
        a = machine(knows=names, reconnect_interval=1.0, reap_interval=1000.0)
        for name in names[:failed]:
            a.member_failed(name, 0.0)
        return len(only(wait(a, 400.0), Reconnect))

    # With probability failed / alive, ourselves counted.
    assert tries(0, 3) == 0
    assert 140 < tries(1, 1) < 260
    assert 60 < tries(1, 3) < 140
    assert tries(4, 1) == 400


def test_a_reconnect_has_the_name_and_address_of_the_member() -> None:
    a = machine(knows="b", reconnect_interval=1.0)
    a.member_failed("b", 0.0)
    drain(a)

    assert wait(a, 2.0) == [Reconnect("b", address("b"))] * 2


def test_no_reconnect_is_tried_where_it_is_turned_off_or_while_leaving() -> None:
    off = machine(knows="bc", reconnect_interval=0.0)
    leaving = machine(knows="bc", reconnect_interval=1.0, broadcast_timeout=100.0)
    for each in (off, leaving):
        each.member_failed("b", 0.0)
    leaving.leave(0.0)

    assert only(wait(off, 90.0) + wait(leaving, 90.0), Reconnect) == []


def test_a_full_table_forgets_departed_members_first() -> None:
    a = machine(knows="bc", members_max=3)
    a.member_failed("b", 0.0)
    drain(a)

    joins(a, "d")
    joins(a, "e")

    assert drain(a) == [
        changed(Change.REAP, member("b", FAILED)),
        changed(Change.JOIN, member("d")),
        PayloadRejected(address("e"), "table-full", "e"),
    ]


# --- gathered --------------------------------------------------------------------------------


GATHERING: dict[str, Any] = {"coalesce_period": 3.0, "quiescent_period": 1.0}


def test_changes_are_gathered_by_their_kind() -> None:
    a = machine(**GATHERING)
    wait(a, 5.0)

    for name in "bcd":
        joins(a, name, now=6.0)
    a.member_failed("b", 6.5)
    a.member_updated("c", address("c"), meta(x="y"), VERSIONS, 6.6)

    assert wait(a, 7.5) == []
    assert wait(a, 9.0) == [
        changed(Change.FAILED, member("b", FAILED)),
        changed(Change.JOIN, member("c", x="y"), member("d")),
    ]


def test_a_change_that_was_undone_is_not_reported() -> None:
    a = machine(**GATHERING)
    joins(a, "b")
    wait(a, 5.0)

    a.member_failed("b", 6.0)
    joins(a, "b", now=6.1)

    assert wait(a, 10.0) == []


def test_updates_are_reported_again_and_again() -> None:
    a = machine(knows="b", **GATHERING)
    wait(a, 5.0)

    told = []
    for number in (1, 2):
        a.member_updated("b", address("b"), meta(x=str(number)), VERSIONS, number * 10.0)
        told += wait(a, number * 10.0 + 5.0)

    assert [out.change for out in told] == [Change.UPDATE] * 2


def test_the_reaped_are_coalesced_and_may_join_again() -> None:
    a = machine(knows="bc", **GATHERING, reap_interval=1.0, tombstone_timeout=0.5)
    wait(a, 5.0)
    a.member_left("b", 10.0)
    a.member_left("c", 10.0)

    told = wait(a, 15.0)
    joins(a, "b", now=20.0)
    told += wait(a, 25.0)

    changes = [(out.change, [each.name for each in out.members]) for out in told]
    assert changes == [
        (Change.LEAVE, ["b", "c"]),
        (Change.REAP, ["b", "c"]),
        (Change.JOIN, ["b"]),
    ]


def test_too_many_coalesced_changes_are_reported_early() -> None:
    a = machine(**GATHERING, coalesced_max=3)

    joins(a, "b")
    joins(a, "c")

    assert drain(a) == [changed(Change.JOIN, member("a"), member("b"), member("c"))]


# --- whole clusters --------------------------------------------------------------------------


def test_a_leave_is_not_forwarded_forever() -> None:
    """Source: serf/serf_test.go, TestSerf_AvoidInfiniteLeaveRebroadcast."""
    cluster = {name: machine(name, knows=set("abcd") - {name}) for name in "abcd"}
    news = [leave("b", 5), leave("b", 9), leave("b", 7)]
    queue = [(name, message) for name in "acd" for message in news]
    random.Random(1).shuffle(queue)

    passed = 0
    while queue:
        name, message = queue.pop()
        hears(cluster[name], message)
        for out in only(drain(cluster[name]), Told):
            passed += 1
            queue += [(other, out.message) for other in "acd" if other != name]

    assert passed <= 3 * len(news)
    assert {status(cluster[name], "b") for name in "acd"} == {LEAVING}


@pytest.mark.slow
def test_the_queue_of_intents_has_the_depth_that_the_members_ask_for() -> None:
    """Source: serf/serf_test.go, TestSerf_GetQueueMax."""

    def depth(members: int, least: int) -> int:
        a = machine(knows=[f"n{i}" for i in range(members - 1)], queue_depth_min=least)
        hears(a, *(event("x", 1, b"%d" % number) for number in range(4200)))
        return int(a.statistics()["event_queue"])

    assert [depth(100, least) for least in (0, 1024, 16)] == [4096, 1024, 200]
    assert depth(101, 16) == 202


def test_the_intents_that_are_kept_can_be_seen() -> None:
    a = machine()

    hears(a, JoinIntent(3, "z"))

    assert a.dump()["early_intents"] == 1
    assert Config().recent_intents_max > 1


@pytest.mark.parametrize("repeated", [False, True])
def test_a_pending_prune_resumes_after_leave_and_rejoin(repeated: bool) -> None:
    a = machine(knows="bc", broadcast_timeout=1.0, leave_propagate_delay=0.0)
    a.leave(0.0)
    wait(a, 1.0)
    hears(a, leave("b", 5, prune=True), now=1.0)
    a.membership_left(1.0)
    assert a.is_over

    a.rejoin(5.0)
    assert status(a, "b") is LEAVING
    if repeated:
        a.force_leave("b", 5.0, prune=True)
    wait(a, 6.0)

    assert status(a, "b") is None
    assert status(a, "c") is ALIVE


def test_forget_after_must_be_a_function() -> None:
    with pytest.raises(TypeError, match=r"forget_after must be a function.*not int"):
        machine(options={"forget_after": 3600})
