"""A state of any size gives its receiver the Lamport clocks, and an excess is reported."""

import pytest

from serfevents import PayloadRejected, Recovered, UserEventReceived
from serfevents.user_events import FULL, NEW, EventBuffer
from serfevents.wire.messages import PushPull
from serfevents.wire.states import decode_state as decode
from serfevents.wire.states import encode_shortened, encode_state
from tests.serfevents.vocabulary import (
    drain,
    event,
    hears,
    machine,
    merges,
    only,
    state,
)

CLOCKS = {"ltime": 700, "event_ltime": 800, "query_ltime": 900}


def clocks(made):
    return [int(made.statistics()[f"{kind}_time"]) for kind in ("member", "event", "query")]


def pods(count, size=40):
    return tuple(str(number).zfill(size) for number in range(count))


@pytest.mark.slow
def test_a_state_of_nearly_20_mib_is_merged():
    a = machine(knows="bc")
    left = (*pods(20_000, 500), "c")

    merges(a, PushPull(status_ltimes=dict.fromkeys(left, 1), left=left, **CLOCKS))

    assert only(drain(a), PayloadRejected) == []
    assert [each.name for each in a.alive_members] == ["a", "b"]


@pytest.mark.parametrize(
    ("setting", "content"),
    [
        ("state_size_max", {"left": pods(30)}),
        ("members_max", {"left": pods(1025)}),
        ("members_max", {"status_ltimes": dict.fromkeys(pods(1025), 1)}),
        ("event_buffer_size_max", {"events": (event("x", 799, bytes(1000)),)}),
    ],
)
def test_a_state_beyond_a_limit_is_reported_and_its_clocks_are_merged(setting, content):
    a = machine(**{setting: 1024})

    merges(a, PushPull(**content, **CLOCKS))

    (rejected,) = drain(a)
    assert rejected.reason == "too-large"
    assert setting in rejected.detail
    assert clocks(a) == [700, 800, 900]


def test_a_rejected_state_is_no_contact_with_another_cluster():
    a = machine(knows="b", members_max=4)
    listed = dict.fromkeys("ab", 0)
    merges(a, PushPull(status_ltimes=listed))
    a.join_begun(5.0, ignore_old=True)
    merges(a, PushPull(status_ltimes=dict.fromkeys("abcde", 0), event_ltime=9), join=True)

    merges(a, PushPull(status_ltimes=listed, event_ltime=9, events=(event("missed", 3),)))

    assert [each.name for each in only(drain(a), UserEventReceived)] == ["missed"]


def test_a_bad_name_does_not_cost_the_clocks_or_the_events():
    a = machine()

    merges(a, PushPull(status_ltimes={"": 1}, events=(event("x", 799),), **CLOCKS))

    rejected, received = drain(a)
    assert (rejected.reason, received.name) == ("bad-name", "x")
    assert clocks(a) == [700, 800, 900]


def test_an_own_state_beyond_the_limit_is_shortened_and_reported():
    a = machine(knows="bcd", options={"recovered": Recovered((), 699, 799, 899)})
    a.member_left("c", 0.0)
    a.member_failed("d", 0.0)
    hears(a, event("x", 799))
    drain(a)
    whole = a.state()
    assert a.state(size_max=len(whole)) == whole
    assert drain(a) == []

    shorter = a.state(size_max=len(whole) - 1)
    assert a.state(size_max=len(shorter)) == shorter
    shortest = a.state(size_max=len(shorter) - 1)

    limits = {"size_max": 1000, "members_max": 9, "events_size_max": 1000}
    listed = dict.fromkeys("abd", 0)
    events = state(a).events
    assert decode(shorter, **limits) == PushPull(status_ltimes=listed, events=events, **CLOCKS)
    assert decode(shortest, **limits) == PushPull(status_ltimes={"a": 0}, **CLOCKS)
    assert [(it.reason, it.detail.partition("omits ")[2]) for it in drain(a)[1:]] == [
        ("own-state-too-large", "the members that have left"),
        ("own-state-too-large", "the events and the other members"),
    ]


def test_a_shortened_state_says_that_its_sender_has_left():
    whole = PushPull(status_ltimes={"a": 1, "b": 2, "c": 3}, left=("a", "b"))

    data, _ = encode_shortened(whole, "a", 0)

    assert data == encode_state(PushPull(status_ltimes={"a": 1}, left=("a",)))


def test_the_limit_of_an_own_state_is_checked():
    with pytest.raises(TypeError, match="size_max"):
        machine().state(size_max="1")


@pytest.mark.parametrize(("changes", "mib"), [({}, 3.44), ({"state_size_max": 6 << 20}, 3)])
def test_events_take_at_most_half_of_what_a_peer_accepts(changes, mib):
    a = machine(user_event_size_limit=9216, **changes)

    hears(a, *(event("x", ltime, bytes(9000)) for ltime in range(1, 400)))

    assert len(a.state()) == pytest.approx(mib * 2**20, rel=0.01)


def test_a_full_buffer_is_not_sorted_for_each_event_that_it_rejects(monkeypatch):
    buffer = EventBuffer(512, 65 * 10)
    for ltime in range(5, 15):
        buffer.add(event("x", ltime), 15)
    assert buffer.add(event("y", 5), 15) is FULL

    with monkeypatch.context() as patch:
        patch.setattr("serfevents.user_events.sorted", None, raising=False)
        assert buffer.add(event("z", 5), 15) is FULL

    assert buffer.add(event("y", 6), 15) is NEW
    assert buffer.add(event("", 6), 15) is FULL
    buffer.check_invariants()
