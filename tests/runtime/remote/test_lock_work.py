"""`Lock.work` on every simulated backend."""

import asyncio
import time
from contextlib import AsyncExitStack
from itertools import pairwise

import pytest

import shoal
import shoal.sync
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.slow

each_url = pytest.mark.parametrize("url", ["shoal://a,b,c", "etcd://a,b,c", "postgresql://a/app"])

KINDS = {
    "lock": lambda store: store.lock("job"),
    "permit": lambda store: store.semaphore("job", 1),
    "election": lambda store: store.election("job").lead(),
}


def virtually(test):
    async def idle():
        await asyncio.Event().wait()

    simulate(idle, seconds=0, then=lambda _: asyncio.wait_for(test(), 300))


@each_url
@pytest.mark.parametrize("kind", KINDS)
def test_jobs_take_turns_after_a_failure_and_a_timeout(url, kind):
    async def test():
        async def job(number):
            runs.append(run := [number, time.monotonic(), None])
            try:
                await asyncio.sleep(999 if len(runs) == 2 else 0.5)
                if len(runs) == 1:
                    raise KeyError
            finally:
                run[2] = time.monotonic()
            if len(runs) == 6:
                stop.set()

        def work(number):
            return KINDS[kind](stores[number]).work(lambda _: job(number), timeout=20, stop=stop)

        runs, stop = [], asyncio.Event()
        async with AsyncExitStack() as stack:
            stores = [await stack.enter_async_context(shoal.connect(url)) for _ in range(2)]
            await asyncio.gather(work(0), work(1))
            assert all('outcome="failed"} 1' in each.metrics() for each in stores)
            assert await KINDS[kind](stores[0]).acquire(timeout=0)

        changes = [a[0] != b[0] for a, b in pairwise(runs)]
        assert changes == [True, True] + [kind != "election"] * 3
        gaps = [b[1] - a[2] for a, b in pairwise(runs)]
        assert min(gaps) >= 0
        assert (gaps[0] < 1, 5 <= gaps[1] < 6) == (True, True)

    virtually(test)


@each_url
@pytest.mark.parametrize("state", ["runs a job", "pauses", "has failed"])
def test_work_ends_with_its_client(url, state):
    async def test():
        async def job(_):
            await asyncio.sleep(999 * (state == "runs a job"))
            assert state != "has failed"

        async with shoal.connect(url) as store:
            task = asyncio.create_task(store.lock("job").work(job, interval=3600))
            await asyncio.sleep(10)
        with pytest.raises(shoal.NotRunning):
            await asyncio.wait_for(task, 2)

    virtually(test)
