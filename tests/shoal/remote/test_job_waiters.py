"""A server wakes one idle worker for each job."""

import asyncio
import time

import pytest

import kvstore as kv
from shoal.coordination.backends.backend import now_ms
from shoal.drivers.http.server import job_waiters
from tests.support.http_clients import on_loop
from tests.support.recipes import record
from tests.support.store_clients import Servers, until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def claim():
    return kv.ClaimFirst("q/jobs/", "q/claims/", "", scheduled="q/later/", until=now_ms())


async def waiting(servers, *workers, timeout=20):
    """Start a wait for each number of workers, and return the tasks in the order of their turns."""
    backend, tasks = (await servers.store())._backend, []
    for number in workers:
        tasks.append(asyncio.create_task(backend.wait_for_free_keys(claim(), number, timeout)))
        servers.callback(tasks[-1].cancel)
        await until(lambda: servers.servers["a"]._clients.polls == len(tasks))
    return tasks


@on_loop
async def test_a_job_costs_one_claim_however_many_clients_are_idle(monkeypatch):
    async def take(store):
        async with store.queue("mail").take() as job:
            done.append(job.value)

    monkeypatch.setattr(job_waiters, "OFFER_TIME", 60)
    async with Servers() as servers:
        stores, done = [await servers.store() for _ in range(8)], []
        workers = [asyncio.create_task(take(store)) for store in stores]
        await until(lambda: servers.servers["a"]._clients.polls == 8)
        claims = [record(store._backend, "claim") for store in stores]

        for number in range(8):
            await stores[0].queue("mail").put(b"%d" % number)
            await until(lambda number=number: len(done) > number)

        await asyncio.gather(*workers)
        assert [len(each) for each in claims] == [1] * 8


@on_loop
async def test_a_batch_is_shared_by_the_clients_idle_workers(monkeypatch):
    monkeypatch.setattr(job_waiters, "OFFER_TIME", 60)
    async with Servers() as servers:
        first, second, third = await waiting(servers, 2, 5, 1)

        await servers.submit(kv.Txn(then=tuple(kv.Put(f"q/jobs/{n}", b"") for n in range(3))))

        assert (await first, await second) == (2, 1)
        assert not (await asyncio.wait([third], timeout=0.2))[0]


@on_loop
async def test_a_job_that_its_client_does_not_claim_is_offered_to_the_next():
    async with Servers() as servers:
        first, second = await waiting(servers, 1, 1)
        began = time.monotonic()

        await servers.submit(kv.Put("q/jobs/1", b""))

        assert (await first, await second) == (1, 1)
        assert job_waiters.OFFER_TIME <= time.monotonic() - began < 10


@on_loop
async def test_a_scheduled_job_is_offered_when_it_is_due_by_the_clients_clock():
    async with Servers() as servers:
        (task,) = await waiting(servers, 5)
        for due in (first := now_ms() + 300), first + 60_000:
            await servers.submit(kv.Put(f"q/later/{due:016d}/0/{due}", b""))

        assert await task == 1
        assert first <= now_ms() < first + 10_000


@on_loop
async def test_a_wait_without_a_job_ends_and_leaves_nothing_at_the_server():
    async with Servers() as servers:
        waits = job_waiters.JobWaiters(
            servers.servers["a"], servers.servers["a"]._constructed_with()[0]
        )

        assert await asyncio.gather(*await waiting(servers, 1, timeout=0.3)) == [0]
        assert await asyncio.gather(*(waits.wait(claim(), 1, 0.05) for _ in range(2))) == [0, 0]
        assert waits._lines == {}
