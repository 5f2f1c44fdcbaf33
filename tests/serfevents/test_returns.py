"""A member that re-enters `alive_members` is reported, so a program that rereads it is right."""

from serfevents import Change, MembersChanged, Status
from tests.serfevents.vocabulary import (
    changed,
    drain,
    hears,
    join,
    joins,
    leave,
    machine,
    member,
    only,
    wait,
)


def test_a_refuted_leave_is_an_update():
    a = machine(knows="b")
    hears(a, leave("b", 1))
    assert only(drain(a), MembersChanged) == []

    hears(a, join("b", 2), join("b", 3))

    assert only(drain(a), MembersChanged) == [changed(Change.UPDATE, member("b"))]


def test_a_member_that_joins_as_leaving_is_reported_again_when_it_stays():
    a = machine()
    hears(a, leave("b", 1))
    joins(a, "b")

    hears(a, join("b", 2))

    assert only(drain(a), MembersChanged) == [
        changed(Change.JOIN, member("b", Status.LEAVING)),
        changed(Change.UPDATE, member("b")),
    ]


def test_coalescing_reports_a_return_after_a_window_in_which_the_member_was_leaving():
    a = machine(knows="bc", coalesce_period=3.0, quiescent_period=1.0)
    wait(a, 5.0)
    joins(a, "d", now=5.0)
    hears(a, leave("b", 1), leave("d", 1), now=5.0)
    assert only(wait(a, 10.0), MembersChanged) == [
        changed(Change.JOIN, member("d", Status.LEAVING))
    ]

    a.member_left("b", 10.0)
    joins(a, "b", now=10.0)

    assert only(wait(a, 15.0), MembersChanged) == [changed(Change.UPDATE, member("b"))]
