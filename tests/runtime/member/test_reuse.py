"""Members and their streams when they are reused, shared, cancelled, closed or pickled."""

import asyncio
import gc
import pickle
import socket
import threading
import weakref
from contextlib import aclosing

import pytest

import shoal
import shoal.sync
from tests.support.members import member, names, next_of, where
from tests.support.nodes import LIMITS, QUICK, play
from tests.support.waiting import until

pytestmark = pytest.mark.real_time


async def collect(stream):
    return [item async for item in stream]


# --- members


@pytest.mark.slow
def test_a_restarted_member_keeps_its_tags_and_searches_again():
    async def story(seed):
        a = member("a", tags={"state": "ready"}, join=[seed])
        async with a:
            await a.set_tags({"state": "draining"})
            old = a.events()
        await collect(old)

        async with a:
            waiting = asyncio.create_task(a.wait_for(2))
            await a.fire("again")
            assert dict(a.members[0].tags) == {"state": "draining"}
            async with member("b", join=[where(a)]):
                await waiting
        assert await collect(old) == []

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        play(lambda: story(f"127.0.0.1:{closed.getsockname()[1]}"))


def test_only_one_of_two_concurrent_starts_succeeds():
    async def story():
        a = member("a")
        results = await asyncio.gather(a.start(), a.start(), return_exceptions=True)
        try:
            assert [type(result) for result in results] == [type(None), RuntimeError]
            await a.fire("works")
        finally:
            await a.close()

    play(story)


def test_a_member_that_is_closed_while_it_starts_does_not_keep_running():
    async def story():
        a = member("a")
        await asyncio.gather(a.start(), a.close(), return_exceptions=True)

        assert not a._core.is_open
        with pytest.raises(shoal.NotRunning):
            await a.fire("late")

    play(story)


@pytest.mark.slow
def test_concurrent_leaves_wait_for_the_accepted_events():
    async def story():
        async with member("a") as a, member("b", join=[where(a)]) as b:
            events = a.events()
            for number in range(30):
                await b.fire("job", b"%0400d" % number)

            await asyncio.gather(b.leave(), b.leave())

            for _ in range(30):
                await next_of(events, shoal.UserEventReceived)
            await until(lambda: names(a) == ["a"])

    play(story)


@pytest.mark.slow
def test_closing_from_another_thread_ends_a_leave_and_the_streams():
    async def story():
        async with member("a") as a, member("b", join=[where(a)]) as b:
            reading = asyncio.create_task(collect(b.events()))
            for number in range(500):
                await b.fire("job", b"%0400d" % number)
            leaving = asyncio.create_task(b.leave())
            await until(lambda: b.inspect(lambda core: core.machine.events.is_leaving))

            await asyncio.to_thread(asyncio.run, b.close())

            async with asyncio.timeout(5):
                await asyncio.gather(leaving, reading)
            await a.close()

    play(story)


def test_distance_takes_a_name_or_a_peer():
    async def story():
        async with member("a") as a:
            assert a.distance(a.members[0]) == a.distance("a") < 1
            with pytest.raises(TypeError, match="name or a Peer"):
                a.distance(a.address)

    play(story)


# --- queries


@pytest.mark.parametrize("empty", [list, tuple, set, lambda: iter(())])
def test_a_query_to_no_nodes_is_rejected(empty):
    async def story():
        async with member("a") as a:
            with pytest.raises(ValueError, match="nodes is empty"):
                a.query("restart", nodes=empty())
            assert a.machine.events.stats.queries == 0

    play(story)


def test_a_query_of_another_member_cannot_be_answered():
    async def story():
        async with member("a") as a, member("b") as b:
            at_a, at_b = a.events(), b.events()
            a.query("version", timeout=30)
            responses = b.query("load", timeout=30, nodes=None)
            version = await next_of(at_a, shoal.QueryReceived)

            with pytest.raises(shoal.Refused, match="another member"):
                await b.respond(version, b"v1")
            await b.respond(await next_of(at_b, shoal.QueryReceived), b"0.3")

            assert [each.payload for each in await collect(responses)] == [b"0.3"]
            with pytest.raises(RuntimeError, match="already read"):
                await collect(responses)

    play(story)


def test_blocking_responses_have_an_outcome_and_are_read_once():
    with shoal.sync.Member("a", bind="127.0.0.1:0", profile=QUICK, limits=LIMITS) as a:
        events = a.events()
        responses = a.query("load", timeout=30)
        assert responses.outcome is None
        a.respond(next(e for e in events if isinstance(e, shoal.QueryReceived)), b"0.3")

        assert len(list(responses)) == 1
        assert responses.outcome.complete
        with pytest.raises(RuntimeError, match="already read"):
            list(responses)


# --- streams


def test_readers_share_a_stream_and_a_cancelled_read_loses_nothing():
    async def story():
        async with member("a") as a:
            events = a.events()
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(next_of(events, shoal.UserEventReceived), 0.01)
            here = asyncio.create_task(collect(events))
            there = asyncio.create_task(asyncio.to_thread(asyncio.run, collect(events)))
            for number in range(20):
                await a.fire("job", bytes([number]))
        fired = [e for e in await here + await there if isinstance(e, shoal.UserEventReceived)]

        assert sorted(event.payload[0] for event in fired) == list(range(20))

    play(story)


def test_a_stream_can_be_closed_from_another_thread():
    async def story():
        async with member("a") as a, aclosing(a.events()) as events:
            reading = asyncio.create_task(collect(events))
            closer = threading.Thread(target=events.close)
            closer.start()
            await reading
            closer.join()

            witness = a.events()
            await a.fire("late")
            await next_of(witness, shoal.UserEventReceived)
            assert await collect(events) == []

    play(story)


@pytest.mark.slow
def test_an_abandoned_stream_is_released():
    async def story():
        async with member("a") as a:
            streams = [weakref.ref(a.events()), weakref.ref(a.query("load", timeout=30))]
            await a.fire("flush")
            gc.collect()

            assert [stream() for stream in streams] == [None, None]

    play(story)


def test_members_and_streams_reject_pickling_and_their_items_allow_it():
    async def story():
        async with member("a", tags={"role": "web"}) as a:
            events = a.events()
            for bound in (a, events, a.query("load")):
                with pytest.raises(TypeError, match="belongs to its process"):
                    pickle.dumps(bound)
            items = (a.members, await next_of(events, shoal.QueryReceived))

            assert pickle.loads(pickle.dumps(items)) == items

    play(story)
