"""Intents that arrive early, late or by push/pull, and pruning of members that left."""

from typing import Any

import pytest

from serfevents import Change, MembersChanged, QueueFull
from serfevents.outputs import Broadcast
from serfevents.wire.messages import PushPull
from tests.serfevents.vocabulary import (
    ALIVE,
    FAILED,
    LEAVING,
    LEFT,
    VERSIONS,
    Told,
    address,
    changed,
    drain,
    hears,
    join,
    joins,
    leave,
    machine,
    member,
    merges,
    meta,
    only,
    state,
    status,
    wait,
)

# --- intents ---------------------------------------------------------------------------------


def test_a_leave_intent_makes_a_member_leave_and_is_passed_on() -> None:
    a = machine(knows="b")

    hears(a, leave("b", 14))

    assert drain(a) == [Told(leave("b", 14))]
    assert status(a, "b") is LEAVING
    assert a.statistics()["member_time"] == "15"


def test_a_join_intent_calls_a_leave_off() -> None:
    a = machine(knows="b")

    hears(a, leave("b", 5), join("b", 6))

    assert status(a, "b") is ALIVE
    assert state(a).status_ltimes["b"] == 6


def test_an_intent_that_is_not_newer_is_nothing() -> None:
    a = machine(knows="b")
    hears(a, join("b", 12))
    drain(a)

    hears(a, join("b", 12), join("b", 10), leave("b", 11))

    assert drain(a) == []
    assert status(a, "b") is ALIVE
    assert a.stats.duplicates == 3


@pytest.mark.parametrize("first", [join, leave])
@pytest.mark.parametrize("known", ["first", "between", "last"])
def test_a_join_counts_more_than_a_leave_of_one_time(first: Any, known: str) -> None:
    """Serf's members ignore a leave of the time of their join: nobody would refute it."""
    second = leave if first is join else join
    a = machine("a", knows="b" if known == "first" else "")

    hears(a, first("b", 7))
    if known == "between":
        joins(a, "b")
    hears(a, second("b", 7), first("b", 7))
    if known == "last":
        joins(a, "b")
    merges(a, PushPull(status_ltimes={"b": 7}))

    assert status(a, "b") is ALIVE
    a.member_failed("b", 1.0)
    assert status(a, "b") is FAILED


def test_a_missed_join_intent_arrives_with_the_next_exchange() -> None:
    a, b = machine("a", knows="bc"), machine("b", knows="ac")
    hears(a, join("c", 7), leave("c", 7))
    hears(b, leave("c", 7))

    b.merge(a.state(), 1.0, join=False)

    assert status(b, "c") is ALIVE


def test_a_leave_known_only_by_its_lamport_time_counts() -> None:
    """Serf's states give the time of a leave without saying that it was one."""
    a = machine("a", knows="b")
    merges(a, PushPull(status_ltimes={"b": 7}))

    hears(a, leave("b", 7))

    assert status(a, "b") is LEAVING


def test_a_newer_intent_replaces_an_older_pending_one() -> None:
    a = machine(knows="b")
    hears(a, join("b", 4))

    hears(a, leave("b", 5))

    keys = [out.key for out in iter(a.poll, None) if isinstance(out, Broadcast)]
    assert keys == ["intent:b", "intent:b"]


def test_a_leave_intent_marks_a_failed_member_as_left() -> None:
    a = machine(knows="b")
    a.member_failed("b", 1.0)
    drain(a)

    hears(a, leave("b", 5), now=2.0)

    assert drain(a) == [changed(Change.LEAVE, member("b", LEFT)), Told(leave("b", 5))]


def test_a_leave_intent_about_ourselves_is_refuted() -> None:
    a = machine(knows="b")

    hears(a, leave("a", 9))

    assert drain(a) == [Told(join("a", 10))]
    assert status(a, "a") is ALIVE
    assert a.stats.refutations == 1


def test_a_refutation_is_not_undone_by_its_echo() -> None:
    a = machine(knows="b")
    hears(a, leave("a", 9))
    drain(a)

    hears(a, leave("a", 9), join("a", 10))

    assert drain(a) == []


def test_a_join_intent_from_before_a_restart_is_adopted() -> None:
    a = machine(knows="b")

    hears(a, join("a", 9))

    assert drain(a) == [Told(join("a", 9))]
    assert state(a).status_ltimes["a"] == 9


@pytest.mark.parametrize("name", ["", "x" * 513])
def test_an_intent_about_an_impossible_name_is_rejected(name: str) -> None:
    a = machine()

    hears(a, join(name, 1), leave(name, 1))

    assert {out.reason for out in drain(a)} == {"bad-name"}


def test_an_intent_from_a_far_time_is_rejected() -> None:
    a = machine(ltime_jump_max=10)

    hears(a, join("b", 100), leave("b", 100))

    assert [out.reason for out in drain(a)] == ["ltime-too-far"] * 2


# --- early intents ---------------------------------------------------------------------------


def test_an_intent_about_an_unknown_member_is_kept_until_it_joins() -> None:
    a = machine()

    hears(a, leave("b", 5))
    hears(a, leave("b", 5), leave("b", 4), join("b", 4))
    joins(a, "b")

    assert drain(a) == [Told(leave("b", 5)), changed(Change.JOIN, member("b", LEAVING))]
    assert state(a).status_ltimes["b"] == 5


def test_the_newest_intent_about_an_unknown_member_counts() -> None:
    a = machine()

    hears(a, leave("b", 5), join("b", 6))
    joins(a, "b")

    assert status(a, "b") is ALIVE
    assert state(a).status_ltimes["b"] == 6


def test_intents_about_unknown_members_are_forgotten_after_a_while() -> None:
    a = machine(recent_intent_timeout=20.0)
    hears(a, leave("b", 5), now=1.0)

    wait(a, 40.0)
    joins(a, "b", now=40.0)

    assert status(a, "b") is ALIVE


def test_a_repeated_intent_in_a_state_is_kept_longer() -> None:
    a = machine(recent_intent_timeout=20.0)
    told = PushPull(ltime=6, status_ltimes={"b": 5}, left=("b",))
    merges(a, told, now=1.0)
    wait(a, 20.0)

    merges(a, told, now=20.0)
    wait(a, 40.0)
    joins(a, "b", now=40.0)

    assert status(a, "b") is LEAVING


def test_an_intent_about_an_unknown_member_that_a_state_has_told_is_not_passed_on() -> None:
    a = machine()
    merges(a, PushPull(ltime=7, status_ltimes={"b": 5}, left=("b",)))

    hears(a, leave("b", 6))

    assert not only(drain(a), Broadcast)


def test_only_so_many_intents_about_unknown_members_are_kept() -> None:
    a = machine(recent_intents_max=2)

    hears(a, leave("b", 5), leave("c", 5), leave("b", 6), leave("d", 5))
    for name in "bcd":
        joins(a, name)

    assert [status(a, name) for name in "bcd"] == [LEAVING, ALIVE, LEAVING]


# --- our own intents -------------------------------------------------------------------------


def test_a_successful_join_is_announced() -> None:
    a = machine()
    a.join_begun(0.0, ignore_old=False)

    a.join_ended(0, 0.0)
    nobody = drain(a)
    a.join_ended(2, 0.0)

    assert nobody == []
    assert drain(a) == [Told(join("a", 1))]


def test_a_failed_member_is_forced_to_leave() -> None:
    a = machine(knows="b")
    a.member_failed("b", 1.0)
    drain(a)

    a.force_leave("b", 2.0)

    assert drain(a) == [changed(Change.LEAVE, member("b", LEFT)), Told(leave("b", 1))]


def test_a_live_member_that_is_forced_to_leave_is_only_marked_as_leaving() -> None:
    a = machine(knows="b")

    a.force_leave("b", 2.0)

    assert drain(a) == [Told(leave("b", 1))]
    assert status(a, "b") is LEAVING


def test_an_unknown_member_may_be_forced_to_leave_too() -> None:
    a = machine()

    a.force_leave("z", 0.0)

    assert drain(a) == [Told(leave("z", 1))]


def test_force_leave_is_refused_while_too_many_intents_wait() -> None:
    a = machine(knows="bc", queue_depth_max=1)
    a.force_leave("b", 0.0)

    with pytest.raises(QueueFull, match="intents"):
        a.force_leave("c", 0.0)


# --- pruning ---------------------------------------------------------------------------------


@pytest.mark.parametrize("gone", ["member_failed", "member_left"])
def test_a_departed_member_is_pruned_immediately(gone: str) -> None:
    a = machine(knows="b")
    getattr(a, gone)("b", 1.0)
    drain(a)

    a.force_leave("b", 2.0, prune=True)

    outputs = only(drain(a), MembersChanged)
    assert outputs[-1] == changed(Change.REAP, member("b", LEFT))
    assert a.member("b") is None


def test_a_live_member_is_pruned_after_the_leave_has_propagated() -> None:
    a = machine(knows="b", broadcast_timeout=5.0, leave_propagate_delay=1.0)
    hears(a, leave("b", 5, prune=True), now=1.0)
    drain(a)

    assert only(wait(a, 6.9), MembersChanged) == []
    assert wait(a, 7.0) == [changed(Change.REAP, member("b", LEAVING))]
    assert a.member("b") is None


def test_a_member_that_is_leaving_can_be_pruned_again() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5), leave("b", 6, prune=True), leave("b", 7, prune=True), now=0.0)

    wait(a, 10.0)

    assert a.member("b") is None
    assert a.stats.member_reap == 1


def test_a_member_that_refutes_is_not_pruned() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5, prune=True), join("b", 6), now=0.0)

    wait(a, 10.0)

    assert status(a, "b") is ALIVE


def test_a_member_that_is_back_is_not_pruned() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5, prune=True), now=0.0)
    a.member_left("b", 1.0)
    joins(a, "b", now=2.0)

    wait(a, 10.0)

    assert status(a, "b") is ALIVE


def test_a_pruned_member_that_is_alive_after_all_comes_back_with_its_next_change() -> None:
    a = machine(knows="b")
    hears(a, leave("b", 5, prune=True), now=0.0)
    wait(a, 10.0)

    a.member_updated("b", address("b"), meta(role="x"), VERSIONS, 11.0)

    assert drain(a) == [changed(Change.JOIN, member("b", role="x"))]


def test_a_late_older_leave_does_not_replace_a_prune() -> None:
    """It would be rebroadcast under the member's key, and the prune would never be sent."""
    a = machine(knows="b")
    hears(a, leave("b", 5), now=0.0)
    a.member_left("b", 1.0)
    a.force_leave("b", 2.0, prune=True)
    drain(a)

    hears(a, leave("b", 4), leave("b", 5), now=3.0)

    assert drain(a) == []


# --- push/pull -------------------------------------------------------------------------------


def test_a_state_moves_all_clocks_and_leaves_intents() -> None:
    """Source: serf/delegate_test.go, TestDelegate_MergeRemoteState."""
    a = machine()

    merges(
        a,
        PushPull(
            ltime=42,
            status_ltimes={"test": 20, "foo": 15},
            left=("foo",),
            event_ltime=50,
            query_ltime=100,
        ),
    )

    statistics = a.statistics()
    clocks = [statistics[key] for key in ("member_time", "event_time", "query_time")]
    assert clocks == ["42", "50", "100"]
    joins(a, "test")
    joins(a, "foo")
    assert state(a).status_ltimes == {"a": 0, "test": 20, "foo": 16}
    assert (status(a, "test"), status(a, "foo")) == (ALIVE, LEAVING)


def test_nothing_of_a_state_is_passed_on() -> None:
    a = machine(knows="bc")

    merges(a, PushPull(ltime=9, status_ltimes={"b": 5, "c": 6}, left=("c",)))

    assert drain(a) == []
    assert (status(a, "b"), status(a, "c")) == (ALIVE, LEAVING)


def test_the_local_state_lists_left_and_leaving_members() -> None:
    a = machine(knows="bcd")
    a.member_left("b", 0.0)
    hears(a, leave("c", 5))

    told = state(a)

    assert (told.ltime, told.left, told.leaving) == (6, ("b",), ("c",))
    assert told.status_ltimes == {"a": 0, "b": 0, "c": 5, "d": 0}


def test_exchanging_a_left_member_does_not_inflate_its_lamport_time() -> None:
    a, b = machine("a", knows="c"), machine("b", knows="c")
    for each in (a, b):
        hears(each, leave("c", 5))
        each.member_left("c", 0.0)

    for _ in range(5):
        merges(a, state(b))
        merges(b, state(a))

    assert state(a).status_ltimes["c"] == state(b).status_ltimes["c"] == 5
    merges(a, PushPull(status_ltimes={"c": 9}, left=("c",)))
    assert state(a).status_ltimes["c"] == 9


def test_a_member_that_failed_here_and_left_there_has_left() -> None:
    a = machine(knows="b")
    a.member_failed("b", 0.0)

    merges(a, PushPull(status_ltimes={"b": 0}, left=("b",)))

    assert status(a, "b") is LEFT


def test_a_member_leaving_in_a_merged_state_is_leaving_locally() -> None:
    a = machine(knows="b")
    hears(a, join("b", 5))

    merges(a, PushPull(status_ltimes={"b": 6}, leaving=("b",)))

    assert status(a, "b") is LEAVING


def test_a_claim_that_the_local_member_left_is_refuted() -> None:
    a = machine(knows="b")

    merges(a, PushPull(ltime=3, status_ltimes={"a": 7}, left=("a",)))

    assert drain(a) == [Told(join("a", 9))]


def test_a_foreign_intent_about_the_local_member_is_refuted() -> None:
    a = machine(knows="b")

    merges(a, PushPull(status_ltimes={"a": 7}))
    merges(a, PushPull(status_ltimes={"a": 8}))

    assert drain(a) == [Told(join("a", 8))]
    assert a.stats.refutations == 1


def test_a_state_with_a_time_far_ahead_is_rejected() -> None:
    a = machine(knows="b", ltime_jump_max=10)

    merges(a, PushPull(ltime=100, status_ltimes={"b": 1}))
    merges(a, PushPull(status_ltimes={"b": 100, "c": 200}, left=("b",), leaving=("c",)))

    assert {out.reason for out in drain(a)} == {"ltime-too-far"}
    assert state(a).status_ltimes["b"] == 0


def test_a_left_member_with_a_time_far_ahead_is_rejected() -> None:
    a = machine(knows="b", ltime_jump_max=10)
    a.member_left("b", 0.0)
    drain(a)

    merges(a, PushPull(status_ltimes={"b": 100}, left=("b",)))

    assert [out.reason for out in drain(a)] == ["ltime-too-far"]
