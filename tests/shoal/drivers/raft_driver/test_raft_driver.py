"""`RaftDriver` on a transport in memory. The tests run in virtual time, threads included."""

import asyncio
import json
import logging
import threading
import time
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from random import Random
from unittest import mock

import attrs
import pytest

import kvstore as kv
import raft
from raft.sessions import Attempt, RemoteClient
from raft.statemachine import FailureCode, Settings
from raft.wal import StreamingStorage
from shoal.disk import Directory, LogDirectory
from shoal.drivers import RequestError
from shoal.drivers.raft_driver.internals import Internals
from tests.support.raft_drivers import (
    NAMES,
    Disk,
    Servers,
    Total,
    Versioned,
    alone,
    failure,
    longest_stall,
    put,
    value,
    virtual,
)

# --- requests


@pytest.mark.slow
@virtual
async def test_any_server_takes_commands_and_linearizable_reads(cluster):
    async with Servers() as servers:
        await servers.form()
        results = await asyncio.gather(*(servers[name].submit(b"1") for name in NAMES * 20))

        assert sorted(map(int, results)) == list(range(1, 61))
        assert [await servers[name].query(b"2") for name in NAMES] == [30] * 3
        assert [await servers[name].read(value) for name in NAMES] == [60] * 3


@virtual
async def test_a_failure_says_whether_the_request_may_have_taken_effect(cluster):
    config = raft.Config(payload_size_max=1000)
    async with Servers(config=config, settings=Settings(requests_max=1)) as servers:
        leader, follower, _ = await servers.form()
        server = servers[leader]
        assert await failure(server.submit(bytes(1000))) == (FailureCode.TOO_LARGE, False)
        assert await failure(server.query(b"0")) == (FailureCode.QUERY_RAISED, False)
        assert await failure(servers[follower].hold_versions(True)) == ("not_leader", False)
        await server.hold_versions(True)
        await server.submit(b"0")  # registers its session
        servers.cut = {leader}
        first = asyncio.create_task(failure(server.submit(b"1")))
        await asyncio.sleep(0.01)

        assert await failure(server.submit(b"1")) == (FailureCode.BUSY, False)
        assert await first == (FailureCode.TIMEOUT, True)
        assert await failure(server.read(value)) == (FailureCode.TIMEOUT, False)
        assert await server.read(value, stale=True) == 0
        assert 'shoal_raft_failures_total{code="timeout"} 2' in server.metrics()


@virtual
async def test_a_cancelled_request_disturbs_no_other(cluster):
    async with Servers() as servers:
        _, follower, _ = await servers.form()
        calls = []
        requests = [servers[follower].submit(b"1"), servers[follower].read(calls.append)]
        tasks = list(map(asyncio.create_task, requests))
        await asyncio.sleep(0.0001)
        for task in tasks:
            task.cancel()
        await asyncio.sleep(1)

        assert await servers[follower].submit(b"1") == b"1"
        assert calls == []
        assert "shoal_raft_pending_requests 0" in servers[follower].metrics()


@pytest.mark.slow
@pytest.mark.parametrize("stale", [False, True])
@virtual
async def test_a_read_runs_on_the_applications_thread_and_may_raise(cluster, stale):
    async with alone() as server:
        await server.ready()
        thread = await server.read(lambda _: threading.current_thread().name, stale=stale)
        with pytest.raises(KeyError):
            await server.read(lambda _: {}["absent"], stale=stale)
        with pytest.raises(RuntimeError, match="StopIteration"):
            await server.read(lambda _: next(iter(())), stale=stale)

        assert thread == "shoal-a-application"
        assert isinstance(await server.read(lambda _: KeyError(), stale=stale), KeyError)


@virtual
async def test_a_remote_client_finds_the_leader_and_its_successor(cluster):
    async def call(command):
        client.submit(command, time.monotonic())
        while not isinstance(output := client.poll(), raft.sessions.CommandFinished):
            if isinstance(output, Attempt):
                reply = await servers[output.server].execute(output.data)
                client.receive(output, reply, time.monotonic())
            else:
                await asyncio.sleep(0.01)
                client.handle_timeout(time.monotonic())
        return output.result()

    async with Servers(discovered=True) as servers:
        leader, *_ = await servers.form()
        client = RemoteClient(NAMES, rng=Random(1))
        assert await call(b"1") == b"1"
        assert isinstance(await servers[leader].execute(b"\xff garbage"), bytes)
        await servers.stop(leader)

        assert await call(b"1") == b"2"


# --- slow parts


@pytest.mark.slow
@pytest.mark.parametrize("part", ["applications", "disks"])
@virtual
async def test_a_slow_part_stalls_neither_the_loop_nor_the_heartbeats(cluster, part):
    async with Servers() as servers:
        leader, *_ = await servers.form()
        term = servers[leader].status().term
        for each in getattr(servers, part).values():
            each.delay = 3
        request = asyncio.create_task(servers[leader].submit(b"1"))

        assert await longest_stall(15) < 0.01
        assert await request == b"1"
        assert {servers[name].status().term for name in NAMES} == {term}


@pytest.mark.slow
@virtual
async def test_discovery_waits_for_a_slow_disk_off_the_loop(cluster):
    async with Servers(discovered=True, settings=Settings(request_timeout=60)) as servers:
        for name in NAMES:
            servers.disks[name] = Disk()
            servers.disks[name].delay = 0.3
            await servers.start(name)
        requests = asyncio.gather(*(servers[name].submit(b"1") for name in NAMES))

        assert await longest_stall(20) < 0.01
        assert sorted(await requests) == [b"1", b"2", b"3"]


@virtual
async def test_a_hung_application_is_reported(cluster, caplog):
    caplog.set_level(logging.INFO)
    async with alone(application := Total()) as server:
        await server.ready()
        application.delay = 8
        request = asyncio.create_task(server.submit(b"1"))
        await asyncio.sleep(7)
        problems = server.status().problems
        await request
        await asyncio.sleep(2)

    assert problems == ("a call of the application has not returned for over 5 s",)
    assert [line for line in caplog.messages if "has not returned" in line] == [
        f"a: {problems[0]}",
        f"a: resolved: {problems[0]}",
    ]


@virtual
async def test_a_leader_whose_application_hangs_fails_reads_and_yields_to_remote_clients(cluster):
    async with Servers(settings=Settings(request_timeout=6)) as servers:
        leader, follower, _ = await servers.form()
        server, servers.applications[leader].delay = servers[leader], 30
        await servers[follower].submit(b"1")
        reads = server.query(b"1"), server.read(value, stale=True), server.backup()
        failures = asyncio.gather(*map(failure, reads))
        await server.execute(raft.sessions.encode_request(raft.sessions.Register()))

        assert await asyncio.wait_for(failures, 2) == [(FailureCode.TIMEOUT, False)] * 3
        await asyncio.sleep(0.5)
        assert server.leader not in (leader, None)
        assert "the application has not returned" in server.why_not_ready()
        with pytest.raises(TimeoutError, match="a call of the application has not returned"):
            await asyncio.wait_for(servers.stop(leader), 8)
        await asyncio.sleep(30)
        assert servers.disks[leader].is_closed


# --- start and end


@pytest.mark.slow
@virtual
async def test_ready_includes_having_applied_the_log(cluster):
    class Slow(Total):
        delay = 0.5

    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        await servers.stop(follower)
        await asyncio.gather(*(servers[leader].submit(b"1") for _ in range(20)))
        servers.make = Slow
        server = await servers.start(follower)
        await asyncio.sleep(5)
        assert server.why_not_ready() == "the application has not caught up"
        await server.ready()

        assert await server.read(value, stale=True) == 20
        assert server.status().is_ready


@pytest.mark.slow
@virtual
async def test_a_server_is_not_ready_while_it_restores_a_snapshot(cluster):
    options = {"settings": Settings(snapshot_entries=5), "config": raft.Config(trailing_entries=0)}
    async with Servers(**options) as servers:
        leader, follower, _ = await servers.form()
        servers.cut = {follower}
        await asyncio.sleep(3)
        assert servers[follower].why_not_ready() == "no leader is known"
        for _ in range(20):
            await servers[leader].submit(b"1")
        servers.cut, servers.applications[follower].delay = set(), 5
        await asyncio.sleep(3)

        assert servers[follower].why_not_ready() == "the application has not caught up"
        await servers[follower].ready()


@virtual
async def test_ready_raises_on_a_server_that_has_halted(cluster):
    async with alone(Versioned(), disk := Disk()) as server:
        await server.ready()
        await asyncio.sleep(1)
        await server.submit(b"1")
        assert server.status().version == 2
    async with alone(Total(), disk) as server:
        assert await failure(server.ready()) == (FailureCode.HALTED, False)


@pytest.mark.slow
@virtual
async def test_leaving_hands_over_the_leadership_and_finishes_pending_requests(cluster):
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        pending = asyncio.create_task(servers[leader].submit(b"1"))
        await asyncio.sleep(0.0001)
        start = time.monotonic()
        await servers.stop(leader)

        assert await servers[follower].submit(b"1") == b"2"
        assert time.monotonic() - start < 0.2
        assert await pending == b"1"
        assert servers.disks[leader].is_closed
        assert servers[leader].leader is None
        assert await failure(servers[leader].submit(b"1")) == (FailureCode.STOPPED, False)


@pytest.mark.slow
@virtual
async def test_leaving_without_a_quorum_fails_the_pending_requests(cluster):
    async with Servers() as servers:
        leader, *_ = await servers.form()
        await servers[leader].submit(b"0")
        servers.cut = {leader}
        requests = servers[leader].submit(b"1"), servers[leader].read(value)
        pending = asyncio.gather(*map(failure, requests))
        await asyncio.sleep(0.01)
        await asyncio.wait_for(servers.stop(leader), 1.1)

        assert await pending == [(FailureCode.STOPPED, True), (FailureCode.STOPPED, False)]


@pytest.mark.slow
@pytest.mark.parametrize("part", ["application", "storage"])
@virtual
async def test_an_exception_stops_the_server_and_leaves_the_block(cluster, part, caplog):
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        await servers[leader].submit(b"0")
        await asyncio.sleep(1)
        if part == "application":
            servers.applications[leader].is_broken = True
        else:
            servers.disks[leader].error = OSError(28, "No space left on device")
        start = time.monotonic()
        with pytest.raises(RequestError) as caught:
            await servers[leader].submit(b"1")
        with pytest.raises((ZeroDivisionError, OSError)) as raised:
            await servers.tasks.pop(leader)
        await servers[follower].submit(b"1")

        assert time.monotonic() - start < 0.5  # without an election timeout
        assert caught.value.indeterminate
        assert caught.value.__cause__ is raised.value
        assert servers.disks[leader].is_closed
        assert servers[leader].status().role == "stopped"
        assert repr(raised.value) in servers[leader].status().problems[0]
        assert f"{leader}: stopped by an exception" in caplog.messages


@pytest.mark.slow
@pytest.mark.parametrize("swallows", [False, True])
@virtual
async def test_a_failure_leaves_no_cancellation_behind(cluster, swallows):
    async def run():
        async with alone(application := Total()) as server:
            application.is_broken = True
            with suppress(*[RequestError, asyncio.CancelledError] * swallows):
                await server.submit(b"1")

    with pytest.raises(ZeroDivisionError):
        await run()

    assert asyncio.current_task().cancelling() == 0


@virtual
async def test_a_cancelled_block_stops_in_order(cluster):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(5), alone(storage=(disk := Disk())):
            await asyncio.Event().wait()

    assert disk.is_closed


@virtual
async def test_a_failed_start_closes_the_storage(cluster):
    with pytest.raises(TypeError, match="must have a method `apply`"):
        await alone(object(), disk := Disk()).__aenter__()

    assert disk.is_closed


# --- backups and members


@pytest.mark.slow
@virtual
async def test_a_backup_needs_a_quorum_unless_it_is_local(cluster):
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        servers.cut = {follower}
        await servers[leader].submit(b"7")
        assert await failure(servers[follower].backup()) == (FailureCode.TIMEOUT, False)
        local = await servers[follower].backup(local=True)
        servers.cut = set()
        whole = await servers[follower].backup()

    for backup, expected in (local, 0), (whole, 7):
        async with alone(backup=lambda backup=backup: backup) as server:
            await server.ready()
            assert await server.read(value) == expected


@pytest.mark.slow
@virtual
async def test_a_backup_that_is_not_restored_is_reported(cluster, caplog):
    async with alone() as server:
        await server.submit(b"7")
        backup = await server.backup()

    async with Servers(discovered=True, backup=lambda: backup) as servers:
        await servers.form()
        assert "is not restored" not in caplog.text
        await servers.stop("a")
        await servers.start("a")

    assert ignored_backups(caplog) == ["a: `backup` is not restored, because the storage has a log"]


@pytest.mark.real_time
def test_a_server_starts_while_a_test_mocks_its_own_threads(monkeypatch):
    async def main():
        with monkeypatch.context() as patch:
            patch.setattr("threading.Thread", None)
            async with alone() as server:
                assert await server.submit(b"7") == b"7"

    asyncio.run(main())


def ignored_backups(caplog):
    return [message for message in caplog.messages if "is not restored" in message]


@pytest.mark.slow
@pytest.mark.parametrize("expect", [0, 3])
@pytest.mark.parametrize("was_restored", [False, True])
@virtual
async def test_a_server_that_joins_instead_of_restoring_warns(
    cluster, caplog, expect, was_restored
):
    async with alone() as server:
        await server.submit(b"7")
        backup = await server.backup()

    first = (lambda: backup) if was_restored else None
    async with Servers(discovered=True, backup=first) as servers:
        await servers.form()
        await servers.stop("a")
        del servers.disks["a"]
        await (await servers.start("a", expect=expect, backup=lambda: backup)).ready()
        warnings = ignored_backups(caplog)
        await asyncio.sleep(5)
        assert warnings == ignored_backups(caplog)
        await servers.stop("a")
        with nullcontext() if was_restored else pytest.raises(ValueError, match="never restored"):
            await (await servers.start("a", expect=expect, backup=lambda: backup)).ready()

    assert warnings == [
        "a: `backup` is not restored, because this server has joined an existing cluster"
    ]
    assert len(ignored_backups(caplog)) == 1 + was_restored


@pytest.mark.slow
@virtual
async def test_a_founder_of_an_empty_cluster_warns_of_a_backup_that_it_gets_later(cluster, caplog):
    async with Servers(discovered=True) as servers:
        servers.publish = lambda: None
        for name in NAMES:
            await servers.start(name)
        await asyncio.sleep(1)
        servers["c"].discover(servers.alive.values())  # It promises, without a backup.
        await asyncio.sleep(1)
        await servers.stop("c")
        servers.publish = lambda: [servers[it].discover(servers.alive.values()) for it in "ab"]
        servers.publish()
        await servers["a"].ready()
        await (await servers.start("c", backup=bytes)).ready()
        await asyncio.sleep(5)

    (warning,) = ignored_backups(caplog)
    assert "has joined an existing cluster" in warning


@pytest.mark.slow
@pytest.mark.parametrize("informed", ["abc", "ab"], ids=["announcements first", "leader first"])
@virtual
async def test_a_founder_that_restarts_during_a_restore_does_not_warn(cluster, caplog, informed):
    async with alone() as server:
        await server.submit(b"7")
        backup = await server.backup()

    async with Servers(discovered=True, backup=lambda: backup) as servers:
        servers.publish = lambda: None
        for name in NAMES:
            with mock.patch("time.time", return_value=time.time() + 60 * (name == "c")):
                await servers.start(name)  # The others adopt the ballot of the latest clock.
        await asyncio.sleep(1)
        servers["c"].discover(servers.alive.values())  # It promises, and sees no other promise.
        await asyncio.sleep(1)
        await servers.stop("c")
        servers.publish = lambda: [servers[it].discover(servers.alive.values()) for it in informed]
        servers.publish()
        await servers["a"].ready()
        await (await servers.start("c")).ready()
        await asyncio.sleep(5)

        assert await servers["c"].read(value) == 7
    assert ignored_backups(caplog) == []


@pytest.mark.slow
@virtual
async def test_only_the_founders_read_the_backup(cluster):
    async with alone() as server:
        await server.submit(b"7")
        backups = [await server.backup()] * 3
    async with Servers(discovered=True, backup=lambda: backups[0]) as servers:
        await servers.form()
        await servers["b"].submit(b"1")
        backups.clear()
        await servers.stop("a")
        del servers.disks["a"]
        server = await servers.start("a")
        await server.ready()

        assert await server.read(value) == 8
        assert server.status().id in servers["b"]._runner.machine.raft.configuration.members


@virtual
async def test_servers_are_added_and_removed_by_name(cluster):
    async with Servers() as servers:
        leader, follower, other = await servers.form()
        await servers[leader].submit(b"3")
        joiner = await servers.start("d", initial=())
        assert "has not joined a cluster" in joiner.why_not_ready()
        adding, reasons = asyncio.create_task(servers[follower].add_server("d")), set()
        while not adding.done():
            reasons.add(joiner.why_not_ready())
            await asyncio.sleep(0.0005)
        await adding
        assert "this server is receiving the cluster's state" in reasons
        await joiner.remove_server(other)
        with pytest.raises(ValueError, match="exactly one of the members"):
            await joiner.remove_server("e")

        assert set(joiner.status().voters) == {leader, follower, "d"}
        assert await joiner.read(value) == 3


@pytest.mark.slow
@pytest.mark.parametrize("has_same_name", [True, False])
@virtual
async def test_a_ready_replacement_survives_the_loss_of_the_leader(cluster, has_same_name):
    async with Servers(discovered=True) as servers:
        leader, lost, third = await servers.form()
        await servers.stop(lost)
        del servers.disks[lost], servers.alive[lost]
        servers.publish()
        await asyncio.sleep(0 if has_same_name else 60)
        servers.latency = 0.04
        server, reasons = await servers.start(lost if has_same_name else "d", expect=0), []
        while reason := server.why_not_ready():
            reasons.append(reason)
            await asyncio.sleep(0.001)
        servers.cut = {leader}

        assert await servers[third].submit(b"1") == b"1"
        assert reasons[-1] == "the voter that this server replaces is not yet removed"


@pytest.mark.slow
@virtual
async def test_discovery_removes_a_server_that_has_left(cluster):
    async with Servers(discovered=True) as servers:
        await servers.form()
        await (await servers.start("d", expect=0)).ready()
        with pytest.raises(ValueError, match="discovery adds"):
            await servers["a"].add_server("e")
        servers.left["b"] = servers.alive.pop("b")
        servers.publish()
        await asyncio.sleep(5)

        assert sorted(servers["d"].status().voters) == ["a", "c", "d"]
        assert await failure(servers["b"].submit(b"1")) == (FailureCode.REMOVED, False)
        assert servers["b"].why_not_ready() == "this server was removed from the cluster"


@pytest.mark.slow
@virtual
async def test_streamed_snapshots_reach_a_follower(cluster, tmp_path):
    def disk(name):
        return StreamingStorage(
            LogDirectory(tmp_path / name), Directory(tmp_path / f"{name}.files")
        )

    options = {"settings": Settings(snapshot_entries=5), "config": raft.Config(trailing_entries=0)}
    async with Servers(**options) as servers:
        servers.disks = {name: disk(name) for name in NAMES}
        leader, follower, _ = await servers.form()
        await servers.stop(follower)
        await asyncio.sleep(3)
        for _ in range(20):
            await servers[leader].submit(b"1")
        servers.disks[follower] = disk(follower)
        await (await servers.start(follower)).ready()

        assert await servers[follower].read(value) == 20
        assert any(isinstance(event, raft.SnapshotInstalled) for event in servers.events)


# --- watches


@pytest.mark.slow
@virtual
async def test_a_watch_delivers_every_change_although_its_consumer_times_out(cluster):
    async with Servers(kv.Replica) as servers:
        leader, follower, _ = await servers.form()
        keys, found = [f"k/{number:02}" for number in range(30)], []

        async def write():
            for key in keys:
                await servers[leader].submit(put(key))
                await servers[leader].submit(put("other"))

        async with servers[follower].watch(kv.WatchSpec(prefix="k/")) as batches:
            writer = asyncio.create_task(write())
            for _ in range(2000):
                with suppress(TimeoutError):
                    async with asyncio.timeout(Random(len(found)).choice((0, 0.001))):
                        found += [event.key for event in (await anext(batches)).events]
                await asyncio.sleep(0.001)
        await writer

        assert found == keys
        assert await servers[follower].read(lambda replica: len(replica.watches)) == 0


@virtual
async def test_a_watch_reports_progress_and_ends(cluster):
    async with alone(kv.Replica()) as server:
        await server.ready()
        async with server.watch(kv.WatchSpec(key="k", once=True, progress_interval=2)) as batches:
            start = time.monotonic()
            assert [(await anext(batches)).kind for _ in range(2)] == ["progress"] * 2
            assert time.monotonic() - start == pytest.approx(4, abs=0.1)
            await server.submit(put("k"))

            assert [batch.kind async for batch in batches] == ["events"]


@virtual
async def test_a_watch_raises_when_the_server_stops(cluster):
    async def follow():
        async with server.watch(kv.WatchSpec(key="k")) as batches:
            await anext(batches)

    async with alone(kv.Replica()) as server:
        watcher = asyncio.create_task(failure(follow()))
        await asyncio.sleep(5)

    assert await watcher == (FailureCode.STOPPED, False)


# --- monitoring


@pytest.mark.slow
@virtual
async def test_the_log_the_status_and_the_metrics_show_a_dead_peer(cluster, caplog):
    caplog.set_level(logging.INFO)
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        await servers[leader].submit(b"0")
        await asyncio.sleep(1)
        servers.cut = {follower}
        await servers[leader].submit(b"1")
        for _ in range(100):
            servers[leader].receive(bytearray(b"garbage"))
        await asyncio.sleep(15)
        status, metrics = servers[leader].status(), servers[leader].metrics()

    assert json.loads(json.dumps(attrs.asdict(status)))["lag"][follower] == 1
    assert status.problems == (f"{follower!r} has not responded for over 5 s",)
    assert f'shoal_raft_lag{{peer="{follower}"}} 1\n' in metrics
    assert "shoal_raft_leads 1\n" in metrics
    for text in (
        f"{leader}: {status.problems[0]}",
        f"{leader}: the leader is {leader!r}",
        f"{leader}: rejected a message",
        f"{follower}: found no quorum",
        f"{follower}: not ready: no leader is known",
    ):
        assert sum(line.startswith(text) for line in caplog.messages) == 1, text


@virtual
async def test_a_listed_server_that_has_lost_its_disk_is_not_ready(cluster):
    async with Servers() as servers:
        leader, follower, _ = await servers.form()
        await servers[follower].submit(b"1")
        await servers.stop(follower)
        del servers.disks[follower]
        await servers.start(follower)
        await asyncio.sleep(3)

        assert "add it under a new name" in servers[follower].why_not_ready()
        assert servers[leader].status().problems == (
            f"{follower!r} has lost entries, and does not vote",
        )


@virtual
async def test_a_diverged_server_serves_no_read_and_the_leader_reports_it(cluster):
    class Digested(Total):
        state_digest = Total.snapshot

    async with Servers(Digested) as servers:
        leader, follower, _ = await servers.form()
        servers.applications[follower].value = 9
        await asyncio.sleep(15)
        server = servers[follower]

        for read in server.read(value, stale=True), server.backup():
            assert await failure(read) == (FailureCode.DIVERGED, False)
        assert f"{follower!r} has diverged" in servers[leader].status().problems[0]


@pytest.mark.slow
@virtual
async def test_the_leader_reports_a_server_that_has_halted(cluster):
    async with Servers(Versioned) as servers:
        leader, follower, _ = await servers.form()
        await asyncio.sleep(1)
        await servers.stop(follower)
        servers.make = Total
        await servers.start(follower)
        await asyncio.sleep(5)

        assert "does not support version 2" in servers[leader].status().problems[0]


# --- misuse


async def asynchronous(*_):
    pass


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"send": asynchronous}, "`send` must be a plain function"),
        ({"backup": b"data"}, "`backup` must be a function"),
        ({"send": None}, "are required"),
        ({"initial": (), "expect": 3}, "both `expect` and `announce`"),
        ({"expect": 3, "announce": print}, "not both"),
        ({"initial": ["b"]}, "`initial` lacks 'a'"),
        ({"initial": (), "backup": bytes}, "needs `expect` or `initial`"),
    ],
)
def test_wrong_arguments_are_refused(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        alone(**options)


@virtual
async def test_misuse_raises_and_leaves_the_server_running(cluster):
    driver = alone()
    driver.receive(b"dropped")
    with pytest.raises(RequestError, match="use `async with`"):
        await driver.submit(b"1")
    async with driver as server:
        with pytest.raises(TypeError, match="must be bytes"):
            await server.submit("1")
        with pytest.raises(TypeError, match="bytes-like"):
            server.receive("text")
        with pytest.raises(TypeError, match="no attribute `watches`"):
            server.watch(kv.WatchSpec(key="k"))
        with pytest.raises(ValueError, match="discovery is off"):
            server.discover([])
        with pytest.raises(RuntimeError, match="event loop's thread"):
            await asyncio.to_thread(server.receive, b"")
        assert await server.submit(b"1") == b"1"
    with pytest.raises(RuntimeError, match="runs once"):
        await driver.__aenter__()


@virtual
async def test_what_would_corrupt_the_state_is_refused_at_the_start(cluster):
    class Awaiting(Total):
        restore = asynchronous

    async with alone(used := Total()):
        pass
    for driver, message in (
        (alone(used), "pass a new instance"),
        (alone(Awaiting()), "`Awaiting.restore` must not be async"),
        (alone(backup=lambda: b"7"), "did not return the result of a server's `backup`"),
    ):
        with pytest.raises((TypeError, ValueError), match=message):
            await driver.__aenter__()


@virtual
async def test_a_write_that_returns_a_future_stops_the_server(cluster):
    disk = Disk()
    disk.write = lambda _: Future()
    with pytest.raises(TypeError, match="must finish before it returns"):
        async with alone(storage=disk):
            await asyncio.sleep(5)


@virtual
async def test_ready_waits_while_another_task_enters_the_block(cluster):
    async def run():
        async with server:
            await asyncio.sleep(5)

    server = alone()
    await asyncio.gather(run(), server.ready())

    assert server.status().applied_index > 0


@virtual
async def test_a_discovered_server_does_not_restart_without_discovery(cluster):
    async with alone(storage=(disk := Disk()), initial=(), expect=1, announce=str) as server:
        await server.submit(b"1")
    with pytest.raises(ValueError, match="pass `expect`"):
        await alone(storage=disk).__aenter__()


@virtual
async def test_send_may_raise_but_not_return_a_coroutine(cluster, caplog):
    def refuse(to, data):
        raise ConnectionRefusedError

    async with alone(send=refuse, initial=NAMES):
        await asyncio.sleep(10)
    with pytest.raises(TypeError, match="plain function"):
        async with alone(send=lambda *_: asynchronous(), initial=NAMES):
            await asyncio.sleep(10)

    assert sum("could not send" in line for line in caplog.messages) == 1


@virtual
async def test_a_withdrawn_command_ends_without_a_cancellation(cluster):
    async with alone(application := Total()) as server:
        internals = Internals(server)
        assert (internals.base, internals.replica) == (application, None)
        await server.submit(b"0")
        first, unsent = internals.start_command(b"1"), internals.start_command(b"10")
        assert internals.withdraw_command(unsent)
        assert await failure(unsent) == (FailureCode.CANCELLED, False)
        assert await first == b"1"

        application.delay = 1
        sent = internals.start_command(b"100")
        await asyncio.sleep(0.5)
        assert not internals.withdraw_command(sent)
        assert await sent == b"101"
