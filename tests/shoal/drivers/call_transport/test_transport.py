import asyncio
import gc
import logging
import threading
import time
import weakref
from contextlib import suppress
from functools import partial
from itertools import cycle
from statistics import median

import pytest

from raft import Config
from raft.statemachine import MemoryStorage, Settings
from shoal.drivers import CallTransport, GroupsDriver
from shoal.drivers.call_transport.framing import Part, encode_body
from tests.support.call_transports import (
    Blob,
    Network,
    cancel,
    checksum,
    ignore,
    noise,
    refuse,
    running,
)
from tests.support.raft_drivers import NAMES, alone, idle, virtual

pytestmark = pytest.mark.slow
PATIENT = Settings(request_timeout=60)


@virtual
async def test_requests_share_calls_and_survive_failed_ones(cluster):
    async with Network(loss=0.05) as network:
        leader, follower, _ = await network.form()
        async with asyncio.TaskGroup() as group:
            for _ in range(100):
                for request in leader.submit(b"x"), follower.read(id):
                    group.create_task(asyncio.wait_for(request, 0.3))
                await asyncio.sleep(0.005)
        assert await follower.read(lambda blob: len(blob.data)) == 100


@virtual
async def test_followers_that_submit_the_same_large_command_need_no_retransmission(cluster):
    async with Network(delay=0.001) as network:
        _, *followers = await network.form()
        async with asyncio.timeout(0.5):
            results = await asyncio.gather(*(each.submit(noise(20_000)) for each in followers))
        assert results == [checksum(noise(20_000))] * 2
        assert await followers[0].read(lambda blob: len(blob.data)) == 40_000


@pytest.mark.parametrize("fault", [refuse, ignore, cancel, idle])
@virtual
async def test_a_large_command_crosses_a_lossy_link_with_a_small_limit(cluster, fault):
    async with Network(limit=8192, loss=0.05, fault=fault, delay=0.001) as network:
        _, follower, _ = await network.form(size_max=8192, settings=PATIENT)
        term = follower.status().term
        assert await follower.submit(noise(1 << 20)) == checksum(noise(1 << 20))
        assert follower.status().term == term


@pytest.mark.smoke
@virtual
async def test_bodies_shrink_below_a_limit_that_was_not_declared(cluster):
    async with Network(limit=65536) as network:
        leader, *_ = await network.form()
        assert await leader.submit(noise(1 << 20)) == checksum(noise(1 << 20))


@virtual
async def test_a_slow_link_carries_a_command_once_without_an_election_or_an_alarm(cluster):
    async with Network() as network:
        leader, *_ = await network.form()
        await leader.submit(noise(2 << 20))  # The link was fast at first.
        await asyncio.sleep(3)
        network.rate = 125_000
        network.sent.clear()
        before = leader.status()

        async def replicate():
            with suppress(TimeoutError):
                await asyncio.wait_for(leader.submit(noise(1 << 20)), 1)
            while any(leader.status().lag.values()):  # noqa: ASYNC110
                await asyncio.sleep(0.5)

        assert not await network.problems_during(asyncio.wait_for(replicate(), 21))
        assert leader.status().term == before.term
        assert await leader.read(lambda blob: blob.data.endswith(noise(1 << 20)))
        assert network.sent[leader.name] < 2.2 * 2**20


@virtual
async def test_bodies_grow_to_the_default_limit_on_a_long_fast_link(cluster):
    sizes = []

    async def call(name, body):
        sizes.append(len(body))
        await asyncio.sleep(0.3)
        transport.receive(bytearray(body))

    async with running(call) as (transport, received):
        transport.send("b", noise(7 << 20))
        await asyncio.sleep(6)
        assert received == [noise(7 << 20)]
    assert 990_000 < max(sizes) <= 1_000_000


@virtual
async def test_jitter_is_not_mistaken_for_low_bandwidth(cluster):
    round_trips = cycle([0.02, 0.2, 0.2])

    async def call(name, body):
        await asyncio.sleep(next(round_trips))
        transport.receive(body)

    async with running(call) as (transport, received):
        transport.send("b", noise(1 << 20))
        await asyncio.sleep(2.5)
        assert len(received) == 1


@virtual
async def test_a_plain_function_delivers_once_with_a_warning(cluster, caplog):
    async with running(lambda _, body: transport.receive(body)) as (transport, received):
        messages = [b"small", noise(10_000)]
        for message in messages:
            transport.send("b", message)
        await asyncio.sleep(2)
        assert received == messages
    (warning,) = caplog.messages
    assert "`call` must be an async function" in warning
    assert "thread" not in warning  # A silent peer would exhaust the executor.


@pytest.mark.parametrize("fault", [refuse, cancel, idle])
@virtual
async def test_a_dead_peer_is_logged_once_and_delays_no_other(cluster, caplog, fault):
    caplog.set_level(logging.INFO, "shoal.raft")
    down = {"b"}
    failed = []

    async def call(name, body):
        if name in down:
            failed.append(asyncio.current_task())
            await fault()
        transport.receive(body)

    async def send_for(seconds):
        for _ in range(10 * seconds):
            received.clear()
            transport.send("b", b"to b")
            transport.send("c", b"to c")
            await asyncio.sleep(0.1)
            assert b"to c" in received
            assert sum(not task.done() for task in failed) < 9

    async with running(call) as (transport, received):
        await send_for(12)
        (record,) = caplog.records
        assert "a call to 'b'" in record.message
        assert "Error" in record.message
        assert not record.exc_info
        assert len(failed) < 140
        down.clear()
        await send_for(2)
        assert b"to b" in received
        await send_for(15)
        assert caplog.messages[1:] == ["a: calls to 'b' succeed again"]


@pytest.mark.parametrize("fault", [refuse, ignore, idle])
@virtual
async def test_a_departed_peer_leaves_nothing(cluster, fault, monkeypatch):
    class Name(str):
        __slots__ = ("__weakref__",)

    monkeypatch.setattr(logging.getLogger("shoal.raft"), "disabled", True)  # It keeps tracebacks.
    async with running(lambda *_: fault()) as (transport, received):
        tasks = asyncio.all_tasks()
        name = Name("b")
        reference = weakref.ref(name)
        transport.send(name, noise(1 << 20))
        del name
        first, rest = Part(noise(5000), False).split(1)
        transport.receive(encode_body([first]))
        await asyncio.sleep(40)
        gc.collect()
        assert reference() is None
        assert asyncio.all_tasks() <= tasks
        transport.receive(encode_body([rest]))
        assert not received


@pytest.mark.parametrize("order", [list, reversed])
@virtual
async def test_a_leader_hands_over_in_either_order_of_closing(cluster, order):
    async with Network() as network:
        transport, server = network.create("a", initial=NAMES, config=Config(priority=1))
        other, _ = [await network.start(name, initial=NAMES) for name in "bc"]
        outer, inner = order([transport.run(server), server])
        async with outer, inner:
            while other.leader != "a":  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            await other.submit(b"x")
            start = time.monotonic()
        await other.submit(b"y")
        assert time.monotonic() - start < 0.5


@virtual
async def test_closing_sends_the_last_messages_and_ends_hanging_calls(cluster):
    async def call(name, body):
        await asyncio.sleep(0.1 if name == "b" else 100)
        transport.receive(body)

    tasks = asyncio.all_tasks()
    start = time.monotonic()
    async with running(call) as (transport, received):
        transport.send("b", b"last")
        transport.send("c", noise(1 << 20))
    assert received == [b"last"]
    assert time.monotonic() - start < 1.1
    await asyncio.sleep(2)
    assert asyncio.all_tasks() <= tasks


@pytest.mark.parametrize("bare", ["abc", "ab", "a"])
@virtual
async def test_servers_may_still_send_bare_messages(cluster, bare):
    async with Network(bare=bare) as network:
        for server in await network.form():
            assert await server.submit(b"x") == checksum(b"x")


@pytest.mark.smoke
@virtual
async def test_bad_early_and_late_bodies_are_dropped(cluster, caplog):
    transport = CallTransport(idle)
    server = alone(send=transport.send)
    transport.receive(b"early")
    async with transport.run(server):
        transport.receive(b"early")
        async with server:
            for body in b"\xc1", memoryview(b"\xc1"), b"", b"<html>":
                transport.receive(body)
            assert await server.submit(b"1") == b"1"
    transport.receive(b"late")
    assert caplog.text.count("rejected a body of 1 bytes") == 1
    assert "rejected a message" in caplog.text


@pytest.mark.smoke
@pytest.mark.real_time
@pytest.mark.parametrize(("size", "kept"), [(7, 8192), (1 << 20, 32)])
def test_bodies_from_other_threads_are_bounded_by_size(caplog, size, kept):
    async def main():
        def flood(count):
            for _ in range(count):
                transport.receive(buffer := bytearray(size))
                buffer.clear()

        async with running(idle) as (transport, received):
            for count in kept - 1, kept + 9, kept + 9:
                thread = threading.Thread(target=flood, args=[count])
                thread.start()
                thread.join()
                assert not received
                await asyncio.sleep(0)
                assert received == [bytes(size)] * min(count, kept)
                assert caplog.text.count("dropping bodies") == (count > kept)
                received.clear()

    asyncio.run(main())


@pytest.mark.smoke
@virtual
async def test_misuse_is_explained(cluster):
    with pytest.raises(TypeError, match="async function"):
        CallTransport("http://b")
    with pytest.raises(TypeError, match="size_max"):
        CallTransport(idle, size_max=1e6)
    with pytest.raises(ValueError, match="at least 1024"):
        CallTransport(idle, size_max=64)
    with pytest.raises(TypeError, match="RaftDriver or a GroupsDriver, not Blob"):
        await CallTransport(idle).run(Blob()).__aenter__()
    async with running(idle) as (transport, _):
        with pytest.raises(RuntimeError, match="one for each server"):
            await transport.run(alone()).__aenter__()
    with pytest.raises(RuntimeError, match="not running"):
        transport.send("b", b"")


@pytest.mark.smoke
@virtual
async def test_a_transport_that_only_receives_reports_a_missing_run(cluster, caplog):
    forgotten = CallTransport(idle)
    async with running(idle) as (stopped, _):
        pass
    for count in 0, 0, 1, 1, 1:  # An endpoint may open shortly before `run`.
        forgotten.receive(b"message")
        stopped.receive(b"message")
        assert caplog.text.count("use `async with transport.run(server)`") == count
        await asyncio.sleep(3)


class PoolTimeout(Exception):
    """Like httpx's, it is no `TimeoutError`."""


async def time_out():
    raise PoolTimeout


@pytest.mark.parametrize("fault", [idle, time_out, refuse])
@virtual
async def test_only_a_timeout_suggests_an_exhausted_pool(cluster, caplog, fault):
    async with running(lambda *_: fault()) as (transport, _):
        transport.send("b", b"message")
        await asyncio.sleep(6)
    (warning,) = caplog.messages
    assert ("pool is exhausted" in warning) == (fault is not refuse)


@virtual
async def test_a_write_between_regions_takes_one_round_trip(cluster):
    async def write(delay):
        await asyncio.sleep(delay)
        start = time.monotonic()
        await leader.submit(b"x")
        return time.monotonic() - start

    async with Network(delay=0.04) as network:
        leader, *_ = await network.form()
        assert median(await asyncio.gather(*(write(0.03 * n) for n in range(60)))) < 1.2 * 0.08


@pytest.mark.simulation
@virtual
async def test_the_throughput_between_regions_is_near_that_of_a_stream(cluster):
    async def measure(bare):
        async def write():
            for _ in range(8):
                await leader.submit(noise(10_000))

        async with Network(delay=0.075, rate=1.25e6, bare=bare) as network:
            leader, *_ = await network.form()
            start = time.monotonic()
            await asyncio.gather(*(write() for _ in range(48)))
            return 1 / (time.monotonic() - start)

    assert await measure("") > 0.8 * await measure(NAMES)


@virtual
async def test_a_large_command_or_snapshot_of_one_group_causes_no_election(cluster):
    def terms():
        return {name: group.term for name, group in hosts["b"].status().groups.items()}

    async def keep_awake(group):
        while not work.done():
            await hosts["a"].submit(group, b"x")

    async def write_and_move():
        for name in "ab":
            assert await hosts[name].submit("large", noise(3 << 20)) == checksum(noise(3 << 20))
        await hosts["a"].move("large", "c", "d")
        assert await hosts["d"].read("large", Blob.snapshot) == noise(3 << 20) * 2

    hosts = {}
    async with Network(rate=1.25e6, delay=0.04) as network:
        for name in "abcd":
            transport = network.transports[name] = CallTransport(partial(network.call, name))
            host = GroupsDriver(
                lambda _: Blob(), name, MemoryStorage(), send=transport.send, settings=PATIENT
            )
            await network.enter_async_context(transport.run(host))
            hosts[name] = await network.enter_async_context(host)
        for group in "large", "busy", "idle":
            await hosts["a"].create(group, NAMES)
            await hosts["b"].submit(group, b"")
        before, work = terms(), asyncio.create_task(write_and_move())
        await asyncio.gather(work, keep_awake("busy"))
        assert terms() == before
