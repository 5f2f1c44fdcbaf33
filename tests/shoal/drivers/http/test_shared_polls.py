"""The polls of one range, at a server."""

import asyncio
import tracemalloc
from contextlib import AsyncExitStack, contextmanager

import pytest

import kvstore as kv
from shoal.drivers.http.server import shared_polls
from shoal.drivers.http.server.availability import Availability
from shoal.drivers.http.server.served_stream import ServedStream
from shoal.drivers.http.wire import changes
from shoal.drivers.raft_driver.internals import Internals
from tests.support.http_clients import on_loop
from tests.support.store_clients import Servers, until
from tests.support.stream_peers import connected

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def poll(after, timeout=60, actor=None):
    return "key", "kez", after, timeout, actor


async def put(servers, key, value=b""):
    return (await servers.submit(kv.Put(key, value, force=True))).entry.mod_revision


def watches(servers):
    return len(Internals(servers.servers["a"]).replica.watches)


async def revisions(peer, count):
    """Return the revisions of each poll's events, or else its status."""
    return [
        [it.revision for it in changes.decode_answer(body)[0]] if status == 200 else status
        for status, body in await peer.responses(count)
    ]


@contextmanager
def memory_below(size):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < size
    finally:
        tracemalloc.stop()


@on_loop
async def test_a_crowd_shares_one_watch():
    async with Servers() as servers, connected(servers) as peer:
        await peer.begin("changes", [poll(0)] * 300)
        await until(lambda: watches(servers))
        await servers.servers["a"].read(id)
        assert watches(servers) == 1

        revision = await put(servers, "key")

        assert await revisions(peer, 300) == [[revision]] * 300


@on_loop
async def test_each_poll_gets_only_the_changes_after_its_own_position():
    async with Servers() as servers, connected(servers) as peer:
        first, second = await put(servers, "key"), await put(servers, "key")

        await peer.begin("changes", [poll(first), poll(0), poll(first), poll(second)])

        assert await revisions(peer, 3) == [[second], [first, second], [second]]
        third = await put(servers, "key")
        assert await revisions(peer, 1) == [[third]]


@on_loop
async def test_an_empty_answer_never_moves_a_position_back():
    async with Servers() as servers, connected(servers) as peer:
        revision = await put(servers, "other")

        answers = await peer.call("changes", poll(0, 0.1), poll(1000, 0.1))

        assert [changes.decode_answer(it) for _, it in answers] == [([], revision), ([], 1000)]


@on_loop
async def test_a_compacted_or_malformed_position_fails_alone():
    async with Servers() as servers, connected(servers) as peer:
        *_, floor, last = [await put(servers, "key") for _ in range(3)]
        await servers.submit(kv.Compact(floor))

        await peer.begin("changes", [poll(-5), poll(0), poll(floor), poll(2**64 - 1)])

        assert await revisions(peer, 4) == [422, 410, [last], 422]
        assert (await peer.ask(1, "changes", b"\xc1"))[1] == 422


@on_loop
async def test_tokens_do_not_share_their_answers():
    tokens = [kv.Token(it, rules=(kv.Rule("key", f"key/{it}", kv.Level.READ),)) for it in "ab"]
    async with Servers(require_token=False) as servers, connected(servers) as peer:
        written = [[await put(servers, f"key/{it}")] for it in "ab"]
        assert await servers.submit(kv.SetToken(kv.Token("root", management=True)))
        for command in *map(kv.SetToken, tokens), kv.Configure(kv.Config(acl=kv.AclMode.DENY)):
            assert await servers.submit(command)

        await peer.begin("changes", [poll(0, actor=it) for it in "abc"])

        assert await revisions(peer, 3) == [*written, 422]


@on_loop
async def test_a_long_event_arrives_although_the_position_was_compacted_meanwhile():
    async with Servers() as servers, connected(servers) as peer:
        await peer.begin("changes", [poll(await put(servers, "key"))] * 2)
        await until(lambda: watches(servers))
        await servers.submit(kv.Compact([await put(servers, "other") for _ in range(3)][-1]))

        revision = await put(servers, "key", bytes(70_000))

        assert await revisions(peer, 2) == [[revision]] * 2


@on_loop
async def test_a_position_that_the_backup_lacks_is_lost():
    async with Servers() as servers:
        kept = await put(servers, "key")
        backup = await servers.servers["a"].backup()
        lacking = await put(servers, "key")
        await servers.restore(backup)
        await servers.open("a")
        await put(servers, "key")
        async with connected(servers) as peer:
            await peer.begin("changes", [poll(kept), poll(lacking)])

            assert await revisions(peer, 2) == [410, 410]


@on_loop
async def test_a_shared_answer_that_has_passed_a_restore_is_not_given(monkeypatch):
    monkeypatch.setattr(shared_polls, "RESTORE_DISTANCE", 1)
    async with Servers() as servers, connected(servers) as peer:
        await peer.begin("changes", [poll(0)] * 2)
        await until(lambda: watches(servers))
        await servers.submit(kv.Compact([await put(servers, "other") for _ in range(3)][-1]))

        await put(servers, "key")

        assert await revisions(peer, 2) == [410, 410]  # Each has begun again at its own position.


@on_loop
async def test_a_poll_that_leaves_while_its_group_is_answered_gets_nothing(monkeypatch):
    def respond_and_cancel_next(stream, call, *response):
        respond(stream, call, *response)
        if call.number == 1:
            stream._on_frame(2, "", b"")

    respond = ServedStream.respond
    monkeypatch.setattr(ServedStream, "respond", respond_and_cancel_next)
    async with Servers() as servers, connected(servers) as peer:
        await peer.begin("changes", [poll(0)] * 3)

        await put(servers, "key")

        assert [(await peer.receive())[:2] for _ in range(2)] == [[1, 200], [3, 200]]


@on_loop
async def test_a_server_that_is_long_not_ready_refuses_polls(monkeypatch):
    async with Servers() as servers, connected(servers) as peer:
        monkeypatch.setattr(Availability, "ends", lambda _, opened_at: opened_at < 0)

        assert [status for status, _ in await peer.call("changes", poll(0))] == [503]


@pytest.mark.parametrize("size", [60_000, 500_000])
@on_loop
async def test_clients_that_do_not_read_share_an_events_bytes(size):
    async with Servers() as servers, AsyncExitStack() as stack:
        peer = await stack.enter_async_context(connected(servers))
        await peer.begin("changes", [poll(0)] * (count := 30_000_000 // size))
        await until(lambda: watches(servers))
        clients = Internals(servers.servers["a"]).clients

        with memory_below(15_000_000):
            await put(servers, "key", bytes(size))
            await until(lambda: not clients.polls or watches(servers) > count / 2)
            await asyncio.sleep(0.2)


@on_loop
async def test_a_waiting_poll_does_not_keep_the_padding_of_its_request():
    async with Servers() as servers, connected(servers) as peer:
        with memory_below(5_000_000):
            for number in range(1, 200):
                await peer.begin("changes", [(*poll(0), bytes(60_000))], first=number)


@on_loop
async def test_the_last_poll_to_leave_ends_the_watch():
    async with Servers() as servers:
        clients = Internals(servers.servers["a"]).clients
        async with connected(servers) as peer:
            await peer.begin("changes", [poll(0)] * 3)
            await peer.send((1, "", b""))
            await until(lambda: clients.polls == 2 and watches(servers))
            await servers.servers["a"].read(id)
            assert (clients.polls, watches(servers)) == (2, 1)

        await until(lambda: (clients.polls, watches(servers)) == (0, 0))
