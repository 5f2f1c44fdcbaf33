"""A cancelled AnyIO scope, which cancels every `await`, does not shorten a stop or a release."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress

import anyio
import pytest

import kvstore as kv
import shoal
from raft import Config
from raft.statemachine import MemoryStorage, Settings
from shoal.base import timeouts
from shoal.disk import LogDirectory
from shoal.drivers import CallTransport, GossipDiscovery, GroupsDriver, RaftClient, RaftDriver
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.raft_driver.internals import Internals
from tests.support.hosts import Toy
from tests.support.loops import on_both_loops
from tests.support.raft_drivers import NAMES, Disk, Total, alone, idle, value, virtual

pytestmark = pytest.mark.real_time

LOCAL = {"bind": "127.0.0.1:0", "profile": "local"}
QUICK = Config(election_timeout=0.002, heartbeat_interval=0.0005)


async def cancelled(manager, body=None):
    """Cancel a scope within a block. Return how often AnyIO has cancelled the task by its end."""
    with anyio.CancelScope() as scope:
        try:
            async with manager as entered:
                if body is not None:
                    await body(entered)
                scope.cancel()
                await idle()
        finally:
            count = asyncio.current_task().cancelling()
    assert scope.cancelled_caught
    return count


# --- the shield


@on_both_loops
@pytest.mark.parametrize(
    ("seconds", "work", "expected"),
    [(None, 0.01, ["finished"]), (600, 0.01, ["finished"]), (0.001, 30, [])],
)
def test_a_shield_ends_after_its_time_or_with_its_block(run, seconds, work, expected):
    async def main():
        with anyio.CancelScope() as scope:
            scope.cancel()
            with timeouts.shield_from_anyio(seconds):
                await asyncio.sleep(work)
            steps.append("finished")
            await asyncio.sleep(30)
            steps.append("still shielded")

    steps = []
    run(main())
    assert steps == expected


def test_a_task_outside_all_scopes_needs_no_shield(monkeypatch):
    async def shielded():
        with timeouts.shield_from_anyio():
            return "done"

    async def main():
        with anyio.CancelScope():
            monkeypatch.setattr(anyio, "CancelScope", None)
            return await asyncio.create_task(shielded())

    assert asyncio.run(main()) == "done"


def test_asyncios_timeout_passes_a_shield():
    async def main():
        async with timeouts.timeout(0):
            with anyio.CancelScope(), timeouts.shield_from_anyio():
                await idle()

    with pytest.raises(TimeoutError):
        asyncio.run(main())


def test_a_shielded_coroutine_can_be_closed_outside_its_task():
    async def shielded():
        with timeouts.shield_from_anyio():
            await asyncio.sleep(0)

    async def main():
        anyio.CancelScope().__enter__()
        coroutine.send(None)

    coroutine = shielded()
    asyncio.run(main())
    coroutine.close()


# --- the drivers


@on_both_loops
def test_a_server_takes_its_last_snapshot_and_closes_its_storage(run):
    async def main():
        return await cancelled(alone(storage=disk, config=QUICK), lambda it: it.submit(b"7"))

    disk = Disk()
    assert run(main()) == 1
    assert (disk.is_closed, disk.load().snapshot is not None) == (True, True)


@pytest.mark.slow
@virtual
async def test_a_host_of_groups_takes_its_last_snapshots(cluster, tmp_path):
    async def write(host):
        await host.create("g", ["a"])
        await host.submit("g", b"7")

    def host():
        return GroupsDriver(lambda _: application, "a", LogDirectory(tmp_path), send=print)

    application = Total()
    assert await cancelled(host(), write) == 1

    application = Total()
    application.is_broken = True  # It cannot replay the log.
    async with host() as restarted:
        assert await restarted.read("g", value) == 7


@pytest.mark.slow
@virtual
async def test_a_leader_hands_over_and_its_transport_sends_the_last_messages(cluster):
    async def call(name, body):
        await asyncio.sleep(0.01)
        transports[name].receive(body)

    async def serve(name):
        with scopes[name]:
            async with transports[name].run(servers[name]), servers[name]:
                await idle()

    transports = {name: CallTransport(call) for name in NAMES}
    scopes = {name: anyio.CancelScope() for name in NAMES}
    servers = {
        name: RaftDriver(Total(), name, Disk(), send=transports[name].send, initial=NAMES)
        for name in NAMES
    }
    tasks = {name: asyncio.create_task(serve(name)) for name in NAMES}
    await asyncio.sleep(10)
    leader = servers["a"].leader

    scopes[leader].cancel()
    await tasks.pop(leader)
    await asyncio.sleep(0.1)

    assert {servers[name].leader for name in tasks} in [{name} for name in tasks]
    for name, task in tasks.items():
        scopes[name].cancel()
        await task


@virtual
async def test_a_transport_delivers_what_it_has_queued(cluster):
    async def call(name, body):
        await asyncio.sleep(0.1)
        bodies.append(body)

    async def send(_):
        transport.send("b", b"last")

    transport, bodies = CallTransport(call), []

    assert await cancelled(transport.run(alone()), send) == 1
    assert [body[-4:] for body in bodies] == [b"last"]


@pytest.mark.slow
@virtual
async def test_a_stop_with_a_hung_disk_ends_in_bounded_time(cluster, caplog):
    async def hang(server):
        await server.ready()
        disk.delay = 100
        Internals(server).start_command(b"1").add_done_callback(asyncio.Future.exception)
        await asyncio.sleep(0.1)

    disk, start = Disk(), time.monotonic()
    assert await cancelled(alone(storage=disk, settings=Settings(request_timeout=3)), hang) == 1

    assert "storage is still open" in caplog.text
    assert time.monotonic() - start < 12


@virtual
async def test_a_start_that_is_cancelled_waits_for_the_storage_without_spinning(cluster):
    disk = Disk()
    disk.load = lambda: time.sleep(1)
    with anyio.move_on_after(0.1):
        try:
            await alone(storage=disk).__aenter__()
        finally:
            count = asyncio.current_task().cancelling()

    assert (count, disk.is_closed) == (1, True)


@pytest.mark.parametrize(("cleanup", "is_clean"), [(1, True), (100, False)])
@virtual
async def test_a_client_waits_for_its_calls_for_up_to_its_timeout(cluster, cleanup, is_clean):
    async def call(*_):
        with suppress(asyncio.CancelledError):
            await idle()
        with suppress(asyncio.CancelledError):  # the call's own timeout
            await asyncio.sleep(cleanup)
        await asyncio.sleep(cleanup)
        cleaned.append(True)

    async def submit(client):
        with suppress(TimeoutError):
            await asyncio.wait_for(client.submit(b"1"), 0.1)

    cleaned = []
    await cancelled(RaftClient(["a"], call), submit)

    assert bool(cleaned) == is_clean


@on_both_loops
def test_a_gossip_driver_frees_its_port(run):
    async def main():
        driver = await Driver.start(Toy, id)
        (stack := AsyncExitStack()).push_async_callback(driver.close)
        assert await cancelled(stack) == 1
        await (await Driver.start(Toy, id, *driver.address)).close()

    run(main())


@pytest.mark.slow
@virtual
async def test_a_retiring_server_finishes_its_leave(cluster):
    async def retire(gossip):
        await asyncio.sleep(1)
        gossip.retire()

    def running(name, port):
        gossip = GossipDiscovery(("127.0.0.1", port), [("127.0.0.1", 7001)], on_event=events.append)
        options = {"send": print, "expect": 3, "announce": gossip.announce}
        return gossip.run(RaftDriver(Total(), name, Disk(), **options))

    events = []
    async with running("a", 7001) as other:
        assert await cancelled(running("b", 7002), retire) == 1
        assert [each.name for each in other.agent.membership.members] == ["a"]


# --- the coordinators

BLOCKS = {
    "lock": lambda store: store.lock("it", ttl=600, timeout=0),
    "semaphore": lambda store: store.semaphore("it", 1, ttl=600, timeout=0),
    "election": lambda store: store.election("it", ttl=600).lead(timeout=0),
    "job": lambda store: store.queue("it", ttl=600).take(timeout=0),
    "registration": lambda store: store.register("it", b"", ttl=600),
}


def coordinated(disk=None):
    server = RaftDriver(kv.Replica(), "a", disk or MemoryStorage(), send=print, initial=["a"])
    return server, shoal.DriverCoordinator(server, grace=25)


@virtual
async def test_a_coordinator_waits_for_a_holder_without_spinning(cluster):
    async def work():
        async with store.lock("it"):
            await asyncio.sleep(2)

    async def start(_):
        holder.append(asyncio.create_task(work()))
        await asyncio.sleep(1.9)

    (server, store), holder = coordinated(), []
    async with server:
        await server.ready()
        assert await cancelled(store, start) == 1
        await holder[0]


@pytest.mark.parametrize("kind", BLOCKS)
@virtual
async def test_a_cancelled_block_waits_for_its_release(cluster, kind):
    async def slow_down(_):
        disk.delay = 0.2

    server, store = coordinated(disk := Disk())
    async with server, store:
        await store.queue("it").put(b"")
        await store.put("warm", b"")
        start = time.monotonic()
        assert await asyncio.create_task(cancelled(BLOCKS[kind](store), slow_down)) == 1

        assert time.monotonic() - start >= 0.2


@pytest.mark.slow
@virtual
async def test_a_scope_ends_the_wait_for_a_release_after_a_second(cluster):
    server, store = coordinated(disk := Disk())
    async with server, store:
        with anyio.CancelScope() as scope:
            async with BLOCKS["lock"](store):
                start, disk.delay = time.monotonic(), 3
                scope.cancel()
        disk.delay = 0

        assert 1 <= time.monotonic() - start < 1.1


@pytest.mark.slow
@pytest.mark.parametrize("wait", ["lock", "barrier"])
@virtual
async def test_a_cancelled_waiter_has_left_the_store(cluster, wait):
    server, store = coordinated(disk := Disk())
    async with server, store, store.lock("it"):
        with anyio.move_on_after(2) as scope:
            disk.delay = 0.1
            try:
                await (
                    store.lock("it").acquire() if wait == "lock" else store.barrier("b", 2).wait()
                )
            finally:
                count = asyncio.current_task().cancelling()

        assert (count, time.monotonic() >= scope.deadline + 0.1) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize(("is_stopped", "is_done"), [(False, True), (True, False)])
@virtual
async def test_a_worker_counts_a_scope_as_one_cancellation(cluster, is_stopped, is_done):
    async def handle(_):
        if is_stopped:
            stop.set()
        await asyncio.sleep(0.1)
        scope.cancel()
        await asyncio.sleep(2)
        done.append(True)

    (server, store), stop, done = coordinated(), asyncio.Event(), []
    async with server, store:
        await store.queue("it").put(b"")
        with anyio.CancelScope() as scope:
            try:
                await store.queue("it").work(handle, stop=stop, grace=5)
            finally:
                count = asyncio.current_task().cancelling()

        assert (count, bool(done)) == (1, is_done)


@pytest.mark.slow
def test_a_node_finishes_a_job_whose_block_ends_in_a_cancelled_scope(tmp_path):
    async def take(node):
        await node.queue("it").put(b"")
        with anyio.CancelScope() as scope:
            async with node.queue("it").take():
                scope.cancel()
        assert not await node.list("it/jobs/")

    node = shoal.Node("a", directory=tmp_path, **LOCAL)
    assert asyncio.run(cancelled(node, take)) == 1
    with pytest.raises(shoal.NotRunning):
        asyncio.run(node.get("it"))
