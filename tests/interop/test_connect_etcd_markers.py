"""Writes that a worker makes during a job, on a real etcd whose restore leaves no other sign."""

import asyncio
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest

import shoal
from shoal import txn
from shoal.coordination.markers import MARKERS_MAX, Marker
from shoal.net.addresses import format_address
from shoal.remote.etcd import endpoints
from shoal.remote.etcd.transport import RpcError
from tests.interop.etcd_restores import (
    control,
    interrupt_a_job,
    restore_and_overtake,
    restore_with_a_bump,
    run_etcd,
    start,
)

pytestmark = pytest.mark.interop


@pytest.fixture
def server(tmp_path, monkeypatch):
    yield from run_etcd(tmp_path, monkeypatch)


@pytest.fixture(autouse=True)
def refused_status(monkeypatch):
    absent = endpoints.STATUS._replace(path="/etcdserverpb.Maintenance/Absent")
    monkeypatch.setattr(endpoints, "STATUS", absent)


def run(server, story, login=""):
    async def main():
        async with shoal.connect(f"etcd://{login}{format_address(server.address)}/app") as client:
            return await story(client, client.queue("jobs", ttl=600))

    return asyncio.run(main())


async def keys(client):
    return [entry.key for entry in await client.list("jobs/")]


@pytest.mark.parametrize("finished", ["while etcd is down", "afterwards"])
def test_a_job_stays_however_the_restore_interrupts_it(server, tmp_path, finished):
    backup = tmp_path / "backup"

    outcome = interrupt_a_job(server, backup, finished, lambda: restore_with_a_bump(server, backup))

    assert outcome == (True, shoal.LockLost)


WRITES = {
    "put": lambda client: client.put("effect", b"new"),
    "delete": lambda client: client.delete("effect"),
    "otherwise": lambda client: client.transact(
        when=[txn.missing("effect")], otherwise=[txn.put("effect", b"new")]
    ),
    "at the limit": lambda client: client.transact(*(txn.put(f"e{n}", b"") for n in range(128))),
    "another job": lambda client: client.queue("jobs").put(b"next"),
}


@pytest.mark.parametrize("write", WRITES)
def test_later_writes_do_not_conceal_an_undone_one(server, tmp_path, write):
    backup = tmp_path / "backup"

    async def restore():  # blocks the client, so that none of its requests fails
        server.kill()
        restore_with_a_bump(server, backup)
        start(server)

    async def work(client, queue):
        async with queue.take():
            await client.put("effect", b"old")
            control(server, "snapshot", "save", str(backup))
            await WRITES[write](client)
            await client._backend.run(restore())
            await client.get("effect")
            for _ in range(3):
                await client.put("later", b"")

    async def story(client, queue):
        await queue.put(b"job")
        with pytest.raises(shoal.LockLost):
            await work(client, queue)
        async with queue.take(timeout=0) as job:
            await client.put("effect", b"new")
        return job.value, await keys(client)

    assert run(server, story) == (b"job", [])


@pytest.mark.parametrize("is_restored", [False, True])
@pytest.mark.parametrize("operation", [partial(txn.put, value=b"new"), txn.delete])
def test_an_outage_between_a_write_at_the_limit_and_its_marker(
    server, tmp_path, operation, is_restored
):
    backup, names = tmp_path / "backup", [f"effect{number}" for number in range(128)]

    def interrupt():
        server.kill()
        if is_restored:
            restore_and_overtake(server, backup)
        start(server)

    async def story(client, queue):
        writer = client._backend._writer
        send = writer._send

        async def send_and_pause(method, request):
            response = await send(method, request)  # raises for the marked request
            writer._send = send
            interrupt()
            return response

        await client.transact(*(txn.put(name, b"old") for name in names))
        await queue.put(b"job")
        with suppress(shoal.LockLost):
            async with queue.take():
                control(server, "snapshot", "save", str(backup))
                writer._send = send_and_pause
                await client.transact(*map(operation, names))
        assert writer._send is send
        return await queue.size()

    assert run(server, story) == int(is_restored)


@pytest.mark.parametrize("event", ["compaction", "overwrite"])
def test_a_write_at_the_limit_is_verified_after_a_failover(server, monkeypatch, event):
    call, transactions = endpoints.Link.call, []

    async def fail_the_update(link, method, request, timeout):
        transactions.append(method is endpoints.TXN)
        if method is endpoints.TXN and sum(transactions) == 3:  # marked, plain, and the update
            control(server, "put", "app/effect0" if event == "overwrite" else "other", "value")
            if event == "compaction":
                control(server, "compact", server.call("maintenance/status")["header"]["revision"])
            raise RpcError("UNAVAILABLE", "etcdserver: leader changed")
        return await call(link, method, request, timeout)

    async def story(client, queue):
        await queue.put(b"job")
        async with queue.take():
            monkeypatch.setattr(endpoints.Link, "call", fail_the_update)
            await client.transact(*(txn.put(f"effect{number}", b"") for number in range(128)))
            assert sum(transactions) == 4
        return await keys(client)

    assert run(server, story) == []


def test_a_write_has_the_same_result_during_a_job(server):
    async def writes(client, key):
        first = await client.put(key, b"1")
        second = await client.put(key, b"2", if_revision=first.mod_revision)
        assert (second.version, second.mod_revision) == (2, (await client.get(key)).mod_revision)
        with pytest.raises(shoal.Conflict):
            await client.put(key, b"3", if_revision=first.mod_revision)
        missed = await client.transact(txn.delete(key), when=[txn.missing(key)])
        both = await client.transact(txn.put(key, b"4"), txn.get(key))
        deleted = await client.delete(key), await client.delete(key)
        return first.version, missed, len(both.results), both.results[1].entry.value, deleted

    async def story(client, queue):
        await queue.put(b"job")
        async with queue.take():
            during = await writes(client, "a")
        return during, await writes(client, "b")

    during, after = run(server, story)

    assert during == after


@pytest.mark.parametrize("ending", ["finish", "dead_letter"])
def test_concurrent_jobs_run_once_and_leave_no_marker(server, ending):
    async def story(client, queue):
        async def work():
            for _ in range(5):
                async with queue.take() as job:
                    await asyncio.gather(*(client.put(f"{job.id}/{n}", b"") for n in range(5)))
                    if ending == "dead_letter":
                        job.dead_letter("no")

        await queue.put_many([b"job"] * 40)
        await asyncio.gather(*(work() for _ in range(8)))
        return {key.split("/")[1] for key in await keys(client)}

    assert run(server, story) == (set() if ending == "finish" else {"jobs.dead", "jobs.errors"})


def test_a_write_that_outlasts_the_job_leaves_no_marker(server):
    async def story(client, queue):
        writer, may_send = client._backend._writer, asyncio.Event()
        send = writer._send

        async def delayed(method, request):
            writer._send = send
            await may_send.wait()
            return await send(method, request)

        await queue.put(b"job")
        async with queue.take():
            writer._send = delayed
            late = asyncio.create_task(client.put("late", b""))
            while writer._send is delayed:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        may_send.set()
        await late
        return await keys(client)

    assert run(server, story) == []


def test_a_job_that_writes_takes_no_further_request(server, monkeypatch):
    monkeypatch.setattr(endpoints, "RESTORE_TIME_MIN", 60)

    async def story(client, queue):
        counter = client._backend._endpoints
        await queue.put(b"job")
        async with queue.take():
            before = counter.responses
            await client.put("effect", b"")
        return counter.responses - before

    assert run(server, story) == 2


def test_jobs_of_several_sessions_are_finished(server):
    async def story(client, _):
        async with AsyncExitStack() as stack:
            for ttl in (500, 600):
                queue = client.queue("jobs", ttl=ttl)
                await queue.put(b"job")
                await stack.enter_async_context(queue.take())
                await client.transact(txn.put("effect", b""))
        return await keys(client)

    assert run(server, story) == []


def test_a_marker_needs_no_permission_beyond_that_for_claims(server):
    for line in "user add root:r", "user add app:a", "role add app", "user grant-role app app":
        control(server, *line.split())
    for name in "effect", "shoal", "jobs/jobs/", "jobs/jobs.delayed/", "jobs/claims/":
        control(server, "role", "grant-permission", "app", "--prefix", "readwrite", f"app/{name}")
    control(server, "auth", "enable")

    async def story(client, queue):
        await queue.put(b"job")
        async with queue.take():
            for _ in range(2):
                await client.put("effect", b"")
            (marker,) = await client.list("jobs/claims/markers/")
        return marker.version, await client.list("jobs/claims/"), await client.list("jobs/jobs/")

    assert run(server, story, "app:a@") == (2, [], [])


def test_deleting_a_queue_does_not_affect_the_job_of_another(server):
    async def story(client, queue):
        other = client.queue("other", ttl=600)
        await queue.put(b"job")
        await other.put(b"job")
        async with AsyncExitStack() as stack:
            async with other.take():
                await stack.enter_async_context(queue.take())
                await client.put("effect", b"")
            await client.delete_all("other/")
        return await keys(client)

    assert run(server, story) == []


def test_the_markers_of_many_queues_are_bounded(server):
    async def story(client, _):
        async with AsyncExitStack() as stack:
            for number in range(MARKERS_MAX + 3):
                queue = client.queue(f"jobs/q{number}", ttl=600)
                await queue.put(b"job")
                await stack.enter_async_context(queue.take())
            await client.put("effect", b"")
            during = sum("/markers/" in key for key in await keys(client))
        return during, await keys(client)

    assert run(server, story) == (MARKERS_MAX, [])


@pytest.mark.parametrize(
    ("versions", "is_broken"),
    [([3, 1, 2], False), ([1, 2, 2], True), ([3, 1, 1], True), ([1, None], True), ([2**40], True)],
)
def test_a_repeated_version_breaks_a_marker(versions, is_broken):
    marker = Marker("", "")

    for version in versions:
        marker.record(version)

    assert marker.is_broken == is_broken
