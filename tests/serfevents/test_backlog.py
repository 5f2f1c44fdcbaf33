"""Flow control: accepted events and queries stay within the window that receivers remember."""

import random

import pytest

from serfevents import (
    Broadcast,
    LeaveMembership,
    NotRunning,
    QueryReceived,
    QueueFull,
    Recovered,
    Rejoin,
    SendReply,
    SerfEvents,
    UnknownQuery,
)
from serfevents.records import Alive
from serfevents.snapshots.reader import SnapshotReader
from serfevents.snapshots.snapshot import Snapshot
from serfevents.wire.messages import PushPull
from tests.serfevents.vocabulary import Told, drain, event, hears, machine, merges, only, query

SETTLED = 3.3  # Seconds: 16 gossip rounds.


def outputs_of(member, kind):
    return only(iter(member.poll, None), kind)


def finish(member, now=0.0):
    for broadcast in outputs_of(member, Broadcast):
        member.broadcast_finished(broadcast.number, now)


@pytest.mark.parametrize("method", ["fire", "query"])
def test_a_full_window_has_room_once_its_oldest_message_has_settled(method):
    a = machine("a", knows="b", event_buffer=3, query_buffer=3)
    send = getattr(a, method)
    for _ in range(3):
        send("job", b"", 0.0)

    with pytest.raises(QueueFull, match="in flight"):
        send("job", b"", 100.0)
    finish(a, 100.0)
    with pytest.raises(QueueFull, match="in flight"):
        send("job", b"", 101.0)
    send("job", b"", 100.0 + SETTLED)
    a.check_invariants()


def test_an_event_that_others_still_gossip_is_not_displaced():
    a = machine("a", knows="b", event_buffer=2)
    hears(a, event("job", 1))
    finish(a)
    a.fire("job", b"", 0.0)
    hears(a, event("job", 1, coalesce=True), now=3.0)

    with pytest.raises(QueueFull):
        a.fire("job", b"", SETTLED)


def test_an_event_from_a_state_exchange_is_forwarded_once_when_it_is_gossiped():
    a = machine("a", knows="b")
    merges(a, PushPull(event_ltime=2, events=(event("job", 1),)))
    assert not only(drain(a), Told)

    hears(a, event("job", 1), event("job", 1))

    assert drain(a) == [Told(event("job", 1))]


def test_a_broadcast_that_has_left_the_window_is_obsolete():
    a = machine("a", knows="b", event_buffer=2)
    hears(a, event("job", 1), event("job", 2), event("job", 3))
    first = outputs_of(a, Broadcast)[0].number
    a.check_invariants()

    assert a.obsolete_broadcasts == (first,)
    a.broadcast_finished(first, 0.0)
    assert a.obsolete_broadcasts == ()


def test_without_peers_finished_queries_and_older_events_are_obsolete():
    a = machine("a", event_buffer=40)
    a.query("restart", b"", 0.0, timeout=1.0)
    for _ in range(35):
        a.fire("job", b"", 0.0)
    numbers = tuple(each.number for each in outputs_of(a, Broadcast))
    assert a.obsolete_broadcasts == numbers[1:4]

    a.handle_timeout(1.0)
    assert a.obsolete_broadcasts == numbers[:4]
    a.join_begun(1.0, ignore_old=False)
    assert a.obsolete_broadcasts == numbers[:1]


# --- leaving


def leaving():
    """Return a member whose leave intent was sent, and the broadcast of its last event."""
    a = machine("a", knows="b")
    a.leave(0.0)
    a.fire("job", b"", 0.0)
    intent, job = outputs_of(a, Broadcast)
    a.broadcast_finished(intent.number, 0.0)
    assert (outputs_of(a, LeaveMembership), a.unsent) == ([], 1)
    return a, job


def test_a_leave_waits_for_accepted_events_and_accepts_no_more():
    a, job = leaving()
    with pytest.raises(NotRunning, match="leaving"):
        a.fire("late", b"", 0.0)

    a.broadcast_finished(job.number, 1.0)

    assert outputs_of(a, LeaveMembership)


def test_a_leave_waits_for_the_last_of_its_events_and_queries():
    a = machine("a", knows="b")
    a.fire("job", b"", 0.0)
    a.query("flush", b"", 0.0)
    a.leave(0.0)

    for broadcast in reversed(outputs_of(a, Broadcast)):
        assert not outputs_of(a, LeaveMembership)
        a.broadcast_finished(broadcast.number, 0.0)

    assert outputs_of(a, LeaveMembership)


def test_a_leave_does_not_wait_forever():
    a, _ = leaving()

    a.handle_timeout(6.0)
    assert not outputs_of(a, LeaveMembership)
    a.handle_timeout(7.0)
    assert outputs_of(a, LeaveMembership)


def test_a_leave_stops_waiting_when_the_last_peer_fails():
    a, _ = leaving()

    a.member_failed("b", 1.0)

    assert outputs_of(a, LeaveMembership)


# --- handles and empty filters


def test_a_query_that_another_member_received_cannot_be_answered():
    a, b = machine("a", knows="bc"), machine("b", knows="ac")
    hears(a, query("version", 1, source="c"))
    hears(b, query("load", 2, source="c"))
    (version,), (load,) = outputs_of(a, QueryReceived), outputs_of(b, QueryReceived)
    assert version.query == load.query

    with pytest.raises(UnknownQuery, match="another member"):
        b.respond(version, b"v1", 0.0)
    b.respond(load, b"0.3", 0.0)

    assert len(outputs_of(b, SendReply)) == 1


@pytest.mark.parametrize("filters", [{"nodes": []}, {"nodes": iter(())}, {"tags": {"role": ""}}])
def test_an_empty_filter_is_rejected(filters):
    a = machine("a")

    with pytest.raises(ValueError, match="every member"):
        a.query("restart", b"", 0.0, **filters)

    assert not outputs_of(a, QueryReceived)


# --- members that are addressed by name


def by_name(name, **options):
    return SerfEvents(name, None, rng=random.Random(1), now=0.0, **options)


def test_a_response_goes_to_the_name_of_an_unknown_member():
    a, b = by_name("a"), by_name("b")
    a.query("load", b"", 0.0, ack=True)

    b.receive(outputs_of(a, Broadcast)[0].payload, ("c", 0), 0.0)

    assert [reply.to for reply in outputs_of(b, SendReply)] == [("a", 0)]


def test_a_snapshot_restores_members_by_name():
    snapshot, reader = Snapshot(), SnapshotReader()
    members = Alive("web 1", ("web 1", 0)), Alive("b", ("10.0.0.2", 7946))
    reader.receive(b"".join(map(snapshot.append, members)) + b"alive-by-name: \n")
    restored = reader.restored()
    assert (restored.recovered, restored.damage_count) == (Recovered(members), 1)

    a = by_name("a", recovered=restored.recovered)

    assert outputs_of(a, Rejoin) == [Rejoin((("web 1", 0),), ("web 1",))]
