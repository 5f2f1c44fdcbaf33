"""Clients back off during an outage, and servers keep room for their own traffic."""

import asyncio
import socket
import sys
from contextlib import AsyncExitStack, ExitStack, suppress
from random import Random

import pytest

import shoal
from kvstore import Get
from kvstore.codec.codec import encode_command
from shoal.runtime.member.core import MemberCore
from shoal.runtime.member.list_remote import StateRequest
from shoal.runtime.node.client.backoff import PAUSE, Backoff
from shoal.runtime.node.server.inbound import InboundConnection
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Retry
from shoal.testing.runner.decorator import play

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

URL = "shoal://a,b,c"
GET = encode_command(Get("key"))


def now():
    return asyncio.get_running_loop().time()


def simulate(story, seed):
    """Run `story(store, kill)` in virtual time; `kill(count, seconds)` begins with the leader."""

    async def program(*_):
        pass

    async def test(cluster):
        await cluster.run(program, virtual_minutes=0.01)
        async with shoal.connect(URL) as store:
            await store.put("key", b"")
            await asyncio.sleep(3)
            servers = cluster._world.stores["shoal"]

            async def kill(count, seconds):
                leader = (await store._backend.status(3.0)).leader
                for name in sorted(servers.names, key=lambda name: name != leader)[:count]:
                    servers.strike("kill", name, seconds)

            await story(store, kill)

    play(test, seed, ["n1"], planned=())


@pytest.mark.parametrize("down", [2, 3])
def test_a_client_makes_few_attempts_in_a_long_outage(down, seed):
    async def story(store, kill):
        await kill(down, 60)
        client, began = store._backend._connection, now()
        before = client.repeated
        while True:
            with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
                await store.put("key", b"")
                break

        assert client.repeated - before < 170  # 1,100 without backoff
        assert now() - began < 70

    simulate(story, seed)


def test_a_lock_survives_an_outage_of_most_of_its_ttl(seed):
    async def story(store, kill):
        async with store.lock("lock", ttl=30) as hold:
            await kill(2, 15)
            await asyncio.sleep(31)
            assert hold.is_held

    simulate(story, seed)


def test_a_renewal_backs_off_less_than_other_requests(seed):
    async def story(store, kill):
        await store.lock("lock", ttl=8).acquire()
        await kill(3, 9)
        await asyncio.sleep(5.5)
        client = store._backend._connection
        before = client.repeated
        await asyncio.sleep(2)
        assert client.repeated - before >= 7

    simulate(story, seed)


def test_an_overloaded_server_gets_more_time_in_a_long_outage(seed, monkeypatch):
    reply = InboundConnection._reply_now

    def reply_late(*arguments):
        asyncio.get_running_loop().call_later(3, reply, *arguments)

    async def story(store, _kill):
        monkeypatch.setattr(InboundConnection, "_reply_now", reply_late)
        assert await store._backend._connection.read(GET, timeout=30)

    simulate(story, seed)


def test_the_delay_stays_short_during_each_election(seed):
    backoff = Backoff(Random(seed))
    for start in (0, 100):
        delays = [backoff.after_failure(start + second, 60) for second in range(20)]
        assert max(delays[:3]) <= 0.25
        assert len({each for each in delays[5:] if 0.5 < each <= 1.1}) == 15
    backoff.reset()
    assert backoff.after_failure(120, 60) <= PAUSE[1]


def test_a_server_without_a_leader_slows_down_many_clients_but_not_one(seed, monkeypatch):
    monkeypatch.setattr("shoal.runtime.node.server.limiter.RETRYING_MAX", 2)
    monkeypatch.setattr("shoal.runtime.node.server.limiter.RETRY_DELAY", 0.1)

    async def latency(store):
        while True:
            began = now()
            with suppress(ConnectionError):
                response = await store._backend._connection.send_once(RequestKind.READ, GET)
                assert type(response) is Retry
                return now() - began

    async def story(store, kill):
        async with AsyncExitStack() as stack:
            many = [await stack.enter_async_context(shoal.connect(URL)) for _ in range(6)]
            await kill(2, 60)
            await asyncio.sleep(10)
            crowded = max(await asyncio.gather(*map(latency, many)))
            await asyncio.sleep(2)
            alone = max(await asyncio.gather(*map(latency, [store] * 6)))
            assert crowded - alone == pytest.approx(0.25, abs=0.05)

    simulate(story, seed)


@pytest.mark.skipif(sys.platform != "linux", reason="other kernels have shorter backlogs")
def test_a_burst_of_requests_for_the_member_list_displaces_no_stream(caplog):
    async def story():
        async with MemberCore("n1", bind="127.0.0.1:0") as member:
            with ExitStack() as stack:
                burst = [
                    stack.enter_context(socket.create_connection(member.address, 10))
                    for _ in range(300)
                ]
                for each in burst:
                    each.sendall(StateRequest(None, bytes).data)
                    each.setblocking(False)
                for each in burst:
                    assert await asyncio.get_running_loop().sock_recv(each, 1)

    asyncio.run(story())
    assert "dropped" not in caplog.text
