"""Arguments, callbacks, threads, real storage, and the start and end of the block."""

import asyncio
import time
from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest

import kvstore as kv
from raft import Config
from raft.groups.monitoring.heartbeats import HEARTBEAT_PREFIX
from raft.statemachine import FailureCode, MemoryStorage
from raft.wal import GroupStorage
from shoal.disk import LogDirectory, log_directory
from shoal.drivers import CallTransport, GroupsDriver
from tests.support.groups_drivers import ABC, Hosts, alone
from tests.support.raft_drivers import Disk, Total, failure, idle, run, value, virtual


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"make": Total()}, "`make` must be a function"),
        ({"make": Total}, "must take a group's name"),
        ({"make": kv.Replica}, "must take a group's name"),
        ({"make": asyncio.sleep}, "`make` must be a plain function"),
        ({"send": asyncio.sleep}, "`send` must be a plain function"),
        ({"on_event": asyncio.sleep}, "`on_event` must be a plain function"),
        ({"send": None}, "`send` is required"),
        ({"storage": "data"}, "such as a `LogDirectory`, not str"),
        ({"storage": GroupStorage(MemoryStorage())}, "not GroupStorage"),
        ({"storage": SimpleNamespace(load=print, write=asyncio.sleep)}, "write` must"),
        ({"pending_max": 0}, "pending_max must be positive"),
        ({"name": "a#g1r1"}, "is a replica's ID"),
    ],
)
def test_a_wrong_argument_is_refused(options, message):
    usual = {"make": lambda _: Total(), "name": "a", "storage": Disk(), "send": print}
    with pytest.raises((TypeError, ValueError), match=message):
        GroupsDriver(**usual | options)


def test_lease_reads_cause_a_warning():
    with pytest.warns(RuntimeWarning, match="lease_reads"):
        alone(config=Config(lease_reads=True))


@virtual
async def test_create_refuses_an_unsuitable_application(cluster):
    shared, awaiting, durable = Total(), Total(), Total()
    awaiting.apply, durable.load_checkpoint = asyncio.sleep, print
    async with alone(iter([shared, shared, awaiting, durable, idle()]).__next__) as host:
        await host.create("g", ["a"])
        for message in "a new application", "must not be async", "its own data", "plain function":
            with pytest.raises((TypeError, ValueError), match=message):
                await host.create("h", ["a"])

        assert list(host.status().groups) == ["g"]


@virtual
async def test_calls_outside_the_block_or_its_thread_are_refused(cluster):
    host = alone(storage=MemoryStorage())
    host.receive(b"early")
    host.unreachable("b")
    assert await failure(host.ready()) == (FailureCode.STOPPED, False)
    with pytest.raises(RuntimeError, match="async with"):
        await host.stop()
    async with host:
        with pytest.raises(RuntimeError, match="event loop's thread"):
            await asyncio.to_thread(host.receive, b"")
    with pytest.raises(RuntimeError, match="runs once"):
        await run(host)


@virtual
async def test_a_callback_that_returns_a_coroutine_stops_the_host(cluster):
    def send_heartbeats(to, data):
        return idle() if data.startswith(HEARTBEAT_PREFIX) else None

    for options in {"send": send_heartbeats}, {"on_event": lambda _: idle()}:
        with pytest.raises(TypeError, match="plain function"):
            async with alone(**options) as host:
                await host.create("g", ABC)
    with pytest.raises(TypeError, match="plain function"):
        async with alone(on_event=lambda _: idle()) as host:
            host.receive(HEARTBEAT_PREFIX)
    assert asyncio.current_task().cancelling() == 0


@virtual
async def test_an_outer_cancellation_survives_a_failure(cluster):
    host = alone(on_event=lambda _: 1 / 0)
    task = asyncio.create_task(run(host))
    await asyncio.sleep(1)
    host.receive(HEARTBEAT_PREFIX)
    task.cancel()
    await asyncio.wait([task])

    assert task.cancelled()


@virtual
async def test_a_cancelled_stop_still_closes_the_storage_and_reports_its_error(cluster):
    class Slow(Disk):
        def close(self):
            time.sleep(1)
            raise OSError("cannot close")

    async def stop_briefly():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(host.stop(), 0.1)
        assert "cannot close" in host.why_not_ready()

    host = alone(storage=Slow())
    with pytest.raises(OSError, match="cannot close"):
        await run(host, stop_briefly)


@virtual
async def test_an_error_from_apply_during_a_stop_is_reported(cluster, caplog):
    async with Hosts() as hosts:
        await hosts["a"].submit("g", b"1")
        hosts.applications["a", "g"].is_broken = True
        pending = asyncio.create_task(failure(hosts["a"].submit("g", b"1")))
        await asyncio.sleep(0.0001)
        await hosts.stop("a")

        assert await pending == (FailureCode.STOPPED, True)
        assert "ZeroDivisionError: a bug" in caplog.text
        await hosts.restart("a")
        assert await hosts.values() == [2, 2, 2]


@pytest.mark.slow
@virtual
async def test_call_transport_carries_a_large_command(cluster):
    async def call(name, body):
        await asyncio.sleep(0.001)
        transports[name].receive(body)

    transports, hosts = {name: CallTransport(call) for name in ABC}, {}
    async with AsyncExitStack() as stack:
        for name, transport in transports.items():
            hosts[name] = GroupsDriver(lambda _: Total(), name, Disk(), send=transport.send)
            await stack.enter_async_context(transport.run(hosts[name]))
            await stack.enter_async_context(hosts[name])
        await hosts["a"].create("g", ABC)

        assert await hosts["b"].submit("g", b"7".ljust(3_000_000)) == b"7"
        await asyncio.sleep(10)
        assert hosts["c"].status().problems == ()


@pytest.mark.real_time
def test_a_log_directory_serves_only_its_own_host_and_process(tmp_path, monkeypatch):
    async def main():
        async with alone(storage=LogDirectory(tmp_path)) as host:
            await host.create("g", ["a"])
            await host.submit("g", b"5")
        with pytest.raises(ValueError, match="belongs to the host 'a'"):
            await run(GroupsDriver(lambda _: Total(), "b", LogDirectory(tmp_path), send=print))
        log = LogDirectory(tmp_path)
        with monkeypatch.context() as patch:
            patch.setattr(log_directory, "getpid", lambda: 0)
            with pytest.raises(RuntimeError, match="before a fork"):
                await run(alone(storage=log))
        log.close()
        async with alone(storage=LogDirectory(tmp_path)) as host:
            return await host.read("g", value, stale=True)

    assert asyncio.run(main()) == 5
