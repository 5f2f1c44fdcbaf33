"""A watch does not look healthy on a server that misses changes, and many watches are cheap."""

import asyncio
import time
from contextlib import AsyncExitStack

import pytest

import kvstore as kv
import raft
from raft.statemachine import FailureCode
from tests.support.raft_drivers import Servers, alone, failure, follow, put, virtual

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("role", ["leader", "follower", "learner"])
@virtual
async def test_progress_pauses_while_the_server_is_cut_off(cluster, role):
    async with Servers(kv.Replica) as servers:
        leader, follower, other = await servers.form()
        name, kinds = {"leader": leader, "follower": follower, "learner": "d"}[role], []
        if role == "learner":
            await servers.start("d", initial=())
            servers[leader]._runner.machine.change([raft.AddLearner("d")], time.monotonic())
        watcher = asyncio.create_task(failure(follow(servers[name], kinds, progress_interval=1)))
        await asyncio.sleep(3)
        assert "progress" in kinds
        servers.cut = {name}
        await asyncio.sleep(3)
        kinds.clear()
        await servers[other].submit(put("k"))
        await asyncio.sleep(5)
        assert (kinds, servers[name].why_not_ready()) == ([], "no leader is known")
        servers.cut = set()
        await asyncio.sleep(5)

        assert (kinds.count("events"), kinds[-1]) == (1, "progress")
    await watcher


@virtual
async def test_a_follower_that_cannot_send_is_not_ready_and_reports_no_progress(cluster):
    async with Servers(kv.Replica) as servers:
        leader, follower, _ = await servers.form()
        server, kinds = servers[follower], []
        watcher = asyncio.create_task(failure(follow(server, kinds, progress_interval=1)))
        await asyncio.sleep(2)
        for seconds, is_ready in (4, True), (4, True), (7, False):
            send, server._runner._send = server._runner._send, lambda *_: None
            await servers[leader].submit(put("other"))
            await asyncio.sleep(seconds - 1.5)
            kinds.clear()
            await asyncio.sleep(1.5)

            assert server.status().is_ready == ("progress" in kinds) == is_ready
            assert ("check the link to the leader" in str(server.status().problems)) != is_ready
            server._runner._send = send
            await asyncio.sleep(2)
            assert server.why_not_ready() == ""
    await watcher


@pytest.mark.parametrize("is_told", [True, False])
@virtual
async def test_a_watch_raises_on_a_removed_server(cluster, is_told):
    async with Servers(kv.Replica) as servers:
        leader, follower, _ = await servers.form()
        watcher = asyncio.create_task(failure(follow(servers[follower], [])))
        servers.cut = set() if is_told else {follower}
        await servers[leader].remove_server(follower)
        await asyncio.sleep(1 if is_told else 60)
        servers.cut = set()

        assert await asyncio.wait_for(watcher, 60) == (FailureCode.REMOVED, False)
        assert await failure(servers[follower].read(id)) == (FailureCode.REMOVED, False)
        await servers.stop(follower)
        again = failure(follow(await servers.start(follower), []))
        assert await asyncio.wait_for(again, 60) == (FailureCode.REMOVED, False)


@virtual
async def test_a_watch_raises_on_a_diverged_server(cluster):
    async with Servers(kv.Replica) as servers:
        _, follower, _ = await servers.form()
        servers.applications[follower].state_digest = lambda: b"different"

        for _ in "open before", "opened afterwards":
            watcher = failure(follow(servers[follower], []))
            assert await asyncio.wait_for(watcher, 60) == (FailureCode.DIVERGED, False)


@pytest.mark.smoke
@virtual
async def test_a_watch_raises_on_a_halted_server(cluster):
    class Newer(kv.Replica):
        supported_versions = (1, 2)

        def apply(self, index, command, now, version):
            return super().apply(index, command, now)

    async with Servers(Newer) as servers:
        _, follower, _ = await servers.form()
        await asyncio.sleep(1)
        await servers.stop(follower)
        servers.make = kv.Replica
        del servers.disks[follower]
        watcher = failure(follow(await servers.start(follower), []))

        assert await asyncio.wait_for(watcher, 60) == (FailureCode.HALTED, False)


@virtual
async def test_asking_for_a_batch_does_not_scan_the_other_watches(cluster, monkeypatch):
    async with alone(kv.Replica()) as server, AsyncExitStack() as stack:
        spec, ready, scanned = kv.WatchSpec(key="k"), kv.Watches.ready, []
        watches = [await stack.enter_async_context(server.watch(spec)) for _ in range(100)]
        monkeypatch.setattr(kv.Watches, "ready", lambda it: scanned.extend(ready(it)) or ready(it))
        await server.submit(put("k"))

        assert {(await anext(each)).kind for each in watches} == {"events"}
        assert len(scanned) <= 100
