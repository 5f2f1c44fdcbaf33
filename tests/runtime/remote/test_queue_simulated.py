"""The throughput, delivery and progress of queue workers on every simulated backend.

Set `RECIPE_SEEDS=200` for a longer search.
"""

import asyncio
import os
import random
import time
from contextlib import AsyncExitStack, suppress

import pytest

import shoal
import shoal.testing
from tests.runtime.testing.support import simulate
from tests.support.store_versions import support_up_to

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

SEEDS = int(os.environ.get("RECIPE_SEEDS", "1"))


@pytest.fixture(params=["shoal", "shoal-version-2", "etcd", "postgresql"])
def url(request, monkeypatch):
    if request.param == "shoal-version-2":
        support_up_to(2, monkeypatch)
    scheme = request.param.partition("-")[0]
    return f"{scheme}://a,b,c{'/app' * (scheme == 'postgresql')}"


@pytest.mark.parametrize("clients", [1, 10])
def test_more_workers_finish_more_jobs(url, clients):
    async def rate(clients, concurrency):
        async def handler(_):
            times.append(time.time())
            if len(times) == count:
                stop.set()

        name, times, stop = f"mail{concurrency}/{clients}", [], asyncio.Event()
        count = 10 + 4 * clients * concurrency
        async with AsyncExitStack() as stack:
            stores = [await stack.enter_async_context(shoal.connect(url)) for _ in range(clients)]
            await stores[0].queue(name).put_many([b""] * count)
            options = {"concurrency": concurrency, "stop": stop}
            await asyncio.gather(*(each.queue(name).work(handler, **options) for each in stores))
        return count / (times[-1] - times[0])

    async def run(cluster):
        cluster._world.network.conditions(latency=(0.02, 0.03))
        one, ten, hundred = [
            await rate(*it) for it in ((1, 1), (clients, 10 // clients), (clients, 100 // clients))
        ]
        assert (ten > 5 * one, hundred > 2 * ten) == (True, True), (one, ten, hundred)

    async def idle():
        await asyncio.Event().wait()

    simulate(idle, seconds=0, then=run)


def test_workers_deliver_every_job_and_make_progress_under_faults(url):
    retry = shoal.RetryPolicy(delay=0.5, max_attempts=3)
    failures = shoal.NoAnswer, shoal.OutcomeUnknown

    async def produce(cluster, queue):
        while cluster.now < 25:
            kinds = random.choices(
                ["good", "good", "bad", "later", "fatal"], k=random.randint(1, 4)
            )
            names = [f"{kind}{random.getrandbits(40)}" for kind in kinds]
            options = {"delay": random.choice([0, 0, 2]), "deduplication_keys": names}
            while True:
                with suppress(*failures):
                    ids = await queue.put_many(map(str.encode, names), **options)
                    break
            for name in names[1:]:
                print("queued", name)
            with suppress(*failures):
                print("cancelled" if await queue.cancel(ids[0]) else "queued", names[0])
            await asyncio.sleep(random.uniform(1, 5))

    async def handle(job):
        name = job.value.decode()
        print("holds", name, job.id, job.attempt)
        try:
            await asyncio.sleep(3 if name.startswith("probe") else random.uniform(0.1, 0.5))
        finally:
            print("drops", name)
        if name.startswith("bad"):
            raise KeyError(name)
        if name.startswith("fatal"):
            job.dead_letter(name)
        elif name.startswith("later") and random.random() < 0.5:
            job.postpone(0.5)
        else:
            print("finished", name)

    async def consume(cluster, queue):
        while True:
            stop = asyncio.Event()
            if cluster.now < 20:
                asyncio.get_running_loop().call_later(random.uniform(0, 8), stop.set)
            await queue.work(handle, concurrency=3, grace=0.1, stop=stop)

    async def test(cluster):
        async def main():
            async with shoal.connect(url) as store:
                queue = store.queue("jobs", ttl=3, retry=retry)
                await asyncio.gather(produce(cluster, queue), consume(cluster, queue))

        await cluster.run(main, virtual_minutes=0.9)
        async with shoal.connect(url) as store:
            queue = store.queue("jobs")
            assert await queue.size() == 0, "no progress: jobs are left"
            await queue.put_many(b"probe%d" % number for number in range(9))
            await asyncio.sleep(2)
            assert len(cluster.found("holds probe")) == 9, "no progress: a worker stays idle"
            await asyncio.sleep(4)
            dead = {job.value.decode() for job in await queue.dead_jobs()}
        cluster.check_one_holder(r"holds (\w+)", r"drops (\w+)")
        runs = [line.split() for line in cluster.found(r"holds (.*)")]
        ran = {name for name, *_ in runs}
        assert len({(name, id_) for name, id_, _ in runs}) == len(ran)
        assert max(int(attempt) for *_, attempt in runs) <= 3
        assert set(cluster.found(r"queued (\w+)")) <= dead | set(cluster.found(r"finished (\w+)"))
        assert not set(cluster.found(r"cancelled (\w+)")) & (
            dead | set(cluster.found(r"finished (\w+)"))
        )

    shoal.testing.faults(seeds=SEEDS)(test)()
