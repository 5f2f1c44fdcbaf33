"""Direct queries between this version and 0.6.0, which stores their IDs by Lamport time."""

from random import Random

import pytest

import serfevents
from tests.serfevents.vocabulary import VERSIONS, address
from tests.support.released_packages import released

pytestmark = pytest.mark.slow


@pytest.fixture
def old():
    return released("serfevents", release="0.6.0")


def make(package, name, peers, **options):
    made = package.SerfEvents(name, address(name), rng=Random(1), now=0.0, **options)
    for peer in peers:
        made.member_joined(peer, address(peer), b"", VERSIONS, 0.0)
    return made


def run(members, now):
    """Deliver all messages at once, and answer every query; return the number of responses."""
    responses, is_busy = 0, True
    while is_busy:
        is_busy = False
        for made in members.values():
            made.handle_timeout(now)
            for output in iter(made.poll, None):
                is_busy = True
                match type(output).__name__:
                    case "SendReply":
                        members[output.name].receive(output.payload, None, now)
                    case "Broadcast":
                        made.broadcast_finished(output.number, now)
                        for other in members.values():
                            other.receive(output.payload, None, now)
                    case "QueryReceived":
                        made.respond(output, b"", now)
                    case "QueryAnswered":
                        responses += 1
    return responses


@pytest.mark.parametrize("pause", [0.0, 0.01])
def test_more_queries_than_the_buffer_holds_are_answered(old, pause):
    small = old.Config(query_ids_max=1024)
    members = {"a": make(serfevents, "a", "b"), "b": make(old, "b", "a", config=small)}

    for number in range(3000):
        members["a"].query("get", b"", number * pause, nodes=["b"], broadcast=False)
        assert run(members, number * pause) == 1

    assert members["b"].stats.rejected == {}


def test_direct_queries_work_in_both_directions(old):
    members = {"a": make(serfevents, "a", "b"), "b": make(old, "b", "a")}

    for now in range(0, 50, 10):
        for _ in range(500):
            members["b"].query("get", b"", now, nodes=["a"], broadcast=False)
            assert run(members, now) == 1
        members["a"].query("get", b"", now, nodes=["b"], broadcast=False)
        assert run(members, now + 0.5) == 1


def test_a_third_members_broadcast_reaches_an_old_recipient(old):
    members = {"a": make(serfevents, "a", "bc"), "b": make(old, "b", "ac")}
    members["c"] = make(old, "c", "ab")
    for now in range(700):
        members["a"].query("get", b"", now, nodes=["b"], broadcast=False)
        run(members, now + 0.5)

    members["c"].query("who", b"", 700.0)

    assert run(members, 700.0) == 3


def test_an_old_recipient_answers_after_a_restart_from_its_snapshot(old):
    members = {"a": make(serfevents, "a", "b"), "b": make(old, "b", "a")}
    members["a"].query("get", b"", 0.0, nodes=["b"], broadcast=False)
    run(members, 0.5)
    members["b"] = make(old, "b", "a", recovered=old.Recovered(query_clock=1))

    members["a"].query("get", b"", 1.0, nodes=["b"], broadcast=False)

    assert run(members, 1.0) == 1
