"""The toolkit refuses an async function wherever it would not await it."""

import asyncio
import inspect
from concurrent.futures import Future
from functools import partial, wraps
from importlib import import_module
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest

import kvstore as kv
from kvstore.dialects import zookeeper as zk
from memberlist import Memberlist, SendMessage
from raft import Entries, HardState, Persist
from raft.discovery import server_id
from raft.groups import Groups
from raft.statemachine import InlineStateMachine, MemoryStorage
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, StreamingStorage, WalStorage
from serfevents import SerfEvents
from shoal import SerfAgent
from shoal.drivers import GossipDiscovery, RaftDriver

COPIES = [
    import_module(f"{it}.callbacks") for it in ("memberlist", "serfevents", "raft", "kvstore")
]
ADDRESS = ("127.0.0.1", 7946)


async def deny(*_):
    return False


async def generate(*_):
    yield


class Deny:
    __call__ = method = deny


def refused(name):
    return pytest.raises(TypeError, match=f"{name}` must .* never awaited")


def test_the_copies_are_the_same():
    assert len(set(map(inspect.getsource, COPIES))) == 1


@pytest.mark.parametrize("checks", COPIES)
def test_each_form_of_an_async_function_is_refused(checks):
    for form in deny, generate, Deny(), Deny().method, partial(deny), partial(Deny()), AsyncMock():
        with refused("f"):
            checks.check_plain(form, "f")
    with refused("Deny.method"):
        checks.check_plain_methods(Deny(), "absent", "method")
    for check in checks.check_not_coroutine, checks.is_true:
        with refused("f"):
            check(deny(), "f")


@pytest.mark.parametrize("checks", COPIES)
def test_a_proxy_may_run_the_async_function_that_it_wraps(checks):
    class Proxy:  # as a decorator from wrapt returns
        __wrapped__, __code__ = deny, deny.__code__

        def __call__(self):
            return asyncio.run(deny())

    @wraps(deny)
    async def traced():
        return await deny()

    checks.check_plain(Proxy(), "f")
    with refused("f"):
        checks.check_plain(traced, "f")


@pytest.mark.parametrize("checks", COPIES)
def test_a_plain_function_may_return_a_task_unless_it_is_a_predicate_or_a_write(checks):
    @wraps(deny)
    def spawn():
        return asyncio.create_task(deny())

    async def main():
        checks.check_not_coroutine(task := spawn(), "f")
        with refused("f"):
            checks.is_true(task, "f")
        with refused("f"):
            checks.check_finished(task, "f")
        checks.check_finished(Mock(), "f")
        assert await task is False

    for form in None, print, spawn, partial(spawn), Deny, Mock(), Mock(spec=refused):
        checks.check_plain(form, "f")
    checks.check_plain_methods([], "append")
    assert [checks.is_true(it, "f") for it in (True, "x", None)] == [True, True, False]
    asyncio.run(main())


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        (Memberlist, "accept accept_merge user_state stream_ping entropy"),
        (SerfEvents, "keys forget_after"),
        (SerfAgent, "accept accept_merge hears entropy"),
    ],
)
def test_gossip_refuses_async_callbacks(kind, names):
    for name in names.split():
        with refused(name):
            kind("a", ADDRESS, rng=Random(1), now=0.0, **{name: deny})


@pytest.mark.parametrize("kind", [Memberlist, SerfAgent])
@pytest.mark.parametrize("name", ["accept", "accept_merge"])
def test_a_lambda_that_returns_a_coroutine_admits_nobody(kind, name):
    guarded = kind("a", None, rng=Random(1), now=0.0, **{name: lambda _: deny()})
    stranger = kind("b", None, rng=Random(1), now=0.0)
    stranger.join(["a"], 0.0)
    [request] = (it for it in iter(stranger.poll, None) if isinstance(it, SendMessage))
    with refused(name):
        guarded.receive_message(request.data, 0.0)
    assert len(guarded.members) == 1


def test_a_lambda_that_returns_a_coroutine_hears_nobody():
    agent = SerfAgent("a", ADDRESS, rng=Random(1), now=0.0, hears=lambda _: deny())
    for receive in agent.stream_accepted, partial(agent.receive_datagram, b"x"):
        with refused("hears"):
            receive(ADDRESS, 0.0)


def test_async_storage_is_refused():
    with refused("append"):
        SerfAgent("a", None, rng=Random(1), now=0.0, snapshot=Mock(append=deny))
    with refused("sync"):
        WalStorage(Mock(sync=deny), log_id=bytes(16))
    with refused("sync"):
        StreamingStorage(MemoryStorage(), Mock(sync=deny))
    for wrapper in StreamingStorage, GroupStorage:
        with refused("write"):
            wrapper(Mock(write=deny), SimulatedDisk(Random(1)))
    for save in deny, lambda *_: deny(), lambda *_: Future():
        with refused("save_discovery"):
            server_id("a", type("Log", (MemoryStorage,), {"save_discovery": save})(), Random(1))


@pytest.mark.parametrize("write", [lambda *_: deny(), lambda *_: Future()])
def test_an_unfinished_write_of_a_wrapped_log_is_refused(write):
    def make(_, server, stored, now):
        return InlineStateMachine(kv.Replica(), server, rng=Random(1), now=now, stored=stored)

    log = type("Log", (MemoryStorage,), {"write": write})
    persist = Persist(1, HardState(1, "a"), Entries(1, ((1, 1),), (b"x",)))
    with refused("log.write"):
        StreamingStorage(log(), SimulatedDisk(Random(1))).write([persist])
    groups = Groups(host="a", storage=GroupStorage(log()), make=make, now=0.0, idle_timeout=None)
    groups.create("group", ["a"], 0.0)
    with refused("log.write"):
        groups.pump(0.0, print)


@pytest.mark.parametrize("name", ["sync", "sync_directory"])
def test_a_log_does_not_open_on_a_disk_that_syncs_in_the_background(name):
    disk = type("Disk", (SimulatedDisk,), {name: lambda *_: Future()})(Random(1))
    with refused(name):
        WalStorage(disk, log_id=bytes(16))


@pytest.mark.parametrize("package", ["memberlist", "serfevents", "raft"])
def test_a_simulator_refuses_async_callbacks(package):
    cluster = import_module(f"{package}.testing").Cluster(seed=1)
    with refused("condition"):
        cluster.run_until(deny, 1.0)
    with refused("write"):
        import_module(f"{package}.testing.tracing").trace(cluster, deny)


def test_servers_refuse_async_callbacks():
    with refused("snapshot_due"):
        InlineStateMachine(kv.Replica(), "a", rng=Random(1), now=0.0, snapshot_due=deny)
    with refused("send"):
        RaftDriver(kv.Replica(), "a", MemoryStorage(), send=Deny())
    for name in "on_members", "on_event", "accept":
        with refused(name):
            GossipDiscovery(ADDRESS, **{name: Deny()})


@pytest.mark.parametrize("name", ["permit", "on_result"])
def test_a_zookeeper_write_with_an_async_callback_changes_nothing(name):
    server = zk.Zookeeper(kv.Store())
    revision = server.store.revision
    with refused(name):
        server.write(0, [zk.values.CreateRequest("/a", b"")], 0, **{name: deny})
    assert server.store.revision == revision
