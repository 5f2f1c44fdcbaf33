"""A worker holds a job while a real etcd is restored or restarted."""

import asyncio
from math import inf

import pytest

import shoal
import shoal.etcd.testing
from shoal.base.net.addresses import format_address
from tests.interop.etcd_restores import (
    control,
    interrupt_a_job,
    restore,
    restore_and_overtake,
    restore_with_a_bump,
    run_etcd,
    start,
)

pytestmark = pytest.mark.interop


@pytest.fixture(params=["as etcd stops", "while etcd is down", "afterwards"])
def finished(request, monkeypatch):
    if request.param == "as etcd stops":  # too soon after the last check for another
        monkeypatch.setattr("shoal.runtime.remote.etcd.store.RESTORE_TIME_MIN", inf)
    return request.param


@pytest.fixture
def server(tmp_path, monkeypatch):
    yield from run_etcd(tmp_path, monkeypatch)


@pytest.mark.parametrize("sign", ["a lower revision", "another cluster ID"])
@pytest.mark.parametrize("permitted", [None, "", "app/"])
def test_a_job_that_was_taken_before_a_restore_stays(server, tmp_path, finished, sign, permitted):
    backup, login = tmp_path / "backup", "" if permitted is None else "app:a@"
    if login:
        for line in (
            "user add root:r",
            "user add app:a",
            "role add app",
            "user grant-role app app",
        ):
            control(server, *line.split())
        control(server, "role", "grant-permission", "app", "--prefix", "readwrite", permitted)
        control(server, "auth", "enable")
    is_lower = sign == "a lower revision"
    flags = [] if is_lower else ["--initial-cluster-token=new"]

    outcome = interrupt_a_job(
        server,
        backup,
        finished,
        lambda: restore(server, backup, *flags),
        effects=int(is_lower),
        login=login,
    )

    assert outcome == (True, shoal.LockLost)


@pytest.mark.parametrize("change", [restore_with_a_bump, restore_and_overtake])
def test_a_restore_with_a_new_token_and_a_higher_revision_keeps_the_job(
    server, tmp_path, finished, change
):
    backup = tmp_path / "backup"

    outcome = interrupt_a_job(server, backup, finished, lambda: change(server, backup), history=10)

    assert outcome == (True, shoal.LockLost)


async def restore_unnoticed(client, server, backup):
    """Restore etcd while the client is paused, so that none of its requests fails."""

    async def block():
        control(server, "snapshot", "save", str(backup))
        server.kill()
        restore_with_a_bump(server, backup)
        start(server)

    await client._backend.run(block())


def test_a_request_after_a_restore_does_not_hide_it(server, tmp_path):
    async def work(client):
        queue = client.queue("jobs", ttl=600)
        await queue.put(b"job")
        async with queue.take():
            await restore_unnoticed(client, server, tmp_path / "backup")
            for _ in range(3):
                await client.get("effect")

    async def story():
        async with shoal.connect(f"etcd://{format_address(server.address)}") as client:
            with pytest.raises(shoal.LockLost):
                await work(client)
            return [entry.value for entry in await client.list("jobs/")]

    assert b"job" in asyncio.run(story())


def test_a_renewal_detects_a_restore(server, tmp_path):
    async def story():
        url = f"etcd://{format_address(server.address)}"
        async with shoal.connect(url) as client, client.lock("lock", ttl=24):
            await restore_unnoticed(client, server, tmp_path / "backup")
            await asyncio.sleep(30)

    with pytest.raises(shoal.LockLost, match="restored"):
        asyncio.run(story())


@pytest.mark.parametrize("kind", ["etcd", "shoal"])
def test_concurrent_writes_are_not_taken_for_a_restore(server, monkeypatch, kind):
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.RESTORE_TIME_MIN", 0)

    async def story(url):
        async with shoal.connect(url) as client:
            queue = client.queue("jobs", ttl=600)
            for _ in range(10):
                await queue.put(b"job")
                async with queue.take():
                    await asyncio.gather(*(client.put(f"key{n}", b"") for n in range(100)))
            return [entry.value for entry in await client.list("jobs/")]

    if kind == "etcd":
        left = asyncio.run(story(f"etcd://{format_address(server.address)}"))
    else:
        with shoal.etcd.testing.server(servers=3) as own:
            left = asyncio.run(story(f"etcd://{own.address}"))

    assert b"job" not in left


def test_a_job_that_was_taken_before_a_restart_is_finished(server, tmp_path, finished):
    outcome = interrupt_a_job(server, tmp_path / "backup", finished, lambda: None)

    assert outcome == (False, type(None))


def test_finishing_a_short_job_takes_one_request(server, monkeypatch):
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.RESTORE_TIME_MIN", 60)

    async def story():
        async with shoal.connect(f"etcd://{format_address(server.address)}") as client:
            queue, counter = client.queue("jobs", ttl=600), client._backend._endpoints
            await queue.put(b"job")
            async with queue.take():
                before = counter.responses
            return counter.responses - before

    assert asyncio.run(story()) == 1


def test_a_write_during_a_job_changes_only_its_key(server):
    async def story():
        async with shoal.connect(f"etcd://{format_address(server.address)}") as client:
            await client.queue("jobs").put(b"job")
            async with client.queue("jobs", ttl=600).take():
                before = await client.list("")
                await client.put("effect", b"")
                return [entry.key for entry in await client.list("") if entry not in before]

    assert asyncio.run(story()) == ["effect"]


def test_stored_markers_are_no_claims(server):
    async def story():
        async with shoal.connect(f"etcd://{format_address(server.address)}") as client:
            queue = client.queue("jobs", ttl=600)
            for name in (await queue.put(b"job"), *range(20)):
                await client.put(f"jobs/claims/markers/{name}", b"")
            sample = await client._backend.run(queue._keys.sample(client._backend))
            async with queue.take(timeout=0) as job:
                return job.value, sample[0]["taken"], await queue.size()

    assert asyncio.run(story()) == (b"job", 0, 1)
