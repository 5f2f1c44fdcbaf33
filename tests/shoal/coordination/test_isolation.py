"""Jobs that kill their worker, and the jobs that run beside them."""

import asyncio
import os
import time
from contextlib import suppress

import pytest

import shoal
from kvstore import Put, Txn
from tests.runtime.testing.support import simulate
from tests.support.recipes import client, simulated, started

pytestmark = pytest.mark.slow

THREE_ATTEMPTS = shoal.RetryPolicy(max_attempts=3)


@pytest.mark.simulation
@pytest.mark.parametrize("url", ["shoal://a", "etcd://a", "postgresql://a/app"])
@pytest.mark.parametrize(
    ("attempts", "hosts", "culprits"),
    [(3, 1, {0: 0.4}), (3, 2, {3: 0, 6: 0.4, 19: 0.1}), (5, 1, {7: 0, 8: 0.7})],
)
def test_only_the_culprits_are_dead_lettered(url, attempts, hosts, culprits, seed):
    """`culprits` has the seconds after which a job kills its process, which serves two queues."""

    def queues(store):
        retry = shoal.RetryPolicy(max_attempts=attempts)
        return [store.queue(name, ttl=2, retry=retry) for name in ("even", "odd")]

    async def handle(job):
        await asyncio.sleep(culprits.get(number := int(job.value), 0.8))
        if number in culprits:
            os._exit(1)
        print("finished", number)

    async def main():
        await asyncio.sleep(3)  # the claims of the previous process expire
        async with shoal.connect(url) as store:
            await asyncio.gather(*(it.work(handle, concurrency=4) for it in queues(store)))

    async def check(cluster):
        async with shoal.connect(url) as store, asyncio.timeout(300):
            for first, queue in enumerate(queues(store)):
                await queue.put_many(b"%d" % number for number in range(first, 24, 2))
            while any([await it.size() for it in queues(store)]):  # noqa: ASYNC110
                await asyncio.sleep(2)
            dead = [job for it in queues(store) for job in await it.dead_jobs()]
        assert {int(it.value): it.attempts for it in dead} == dict.fromkeys(culprits, attempts)
        assert set(map(int, cluster.found(r"finished (\d+)"))) == set(range(24)) - set(culprits)

    simulate(main, hosts=hosts, seed=seed, seconds=0, then=check)


class Recorder:
    """A handler that sleeps for as many seconds as the job's value says."""

    def __init__(self):
        self.runs, self._began = [], time.time()

    async def __call__(self, job):
        self.runs.append((int(time.time() - self._began), int(job.value), job.attempt))
        await asyncio.sleep(int(job.value))


async def interrupt(node, times):
    """Leave all jobs as a dead worker does."""
    for key in [*await node.keys("mail/jobs")] * times:
        await node.execute(Put(key, keep_value=True, force=True))


async def prepared(node, values, interruptions=2, retry=THREE_ATTEMPTS):
    queue = node.queue("mail", retry=retry)
    await queue.put_many(values)
    await interrupt(node, interruptions)
    return queue


async def work(queue, seconds):
    """Return the start time, value and attempt of each run."""
    handler, stop = Recorder(), asyncio.Event()
    asyncio.get_running_loop().call_later(seconds, stop.set)
    await queue.work(handler, concurrency=4, grace=0, stop=stop)
    return sorted(handler.runs)


@simulated
async def test_jobs_run_together_after_one_crash(node):
    assert await work(await prepared(node, [b"2"] * 4, 1), 3) == [(0, 2, 2)] * 4


@simulated
async def test_other_jobs_run_beside_a_suspect_that_has_more_attempts(node):
    queue = await prepared(node, [b"2"] * 2, retry=None)
    await queue.put(b"3")

    assert await work(queue, 5) == [(0, 2, 3), (0, 3, 1), (2, 2, 3)]
    assert not await node.keys("mail/")


@simulated
async def test_the_last_attempt_of_a_suspect_runs_alone(node):
    queue = await prepared(node, [b"2"])
    await queue.put(b"20")
    await queue.put(b"1", delay=1)

    assert await work(queue, 25) == [(0, 20, 1), (20, 2, 3), (22, 1, 1)]


@simulated
async def test_a_failure_and_one_crash_leave_a_last_attempt_alone(node):
    queue = await prepared(node, [b"2"] * 2, 0)
    for _ in range(2):
        with suppress(KeyError):
            async with queue.take():
                raise KeyError
    await asyncio.sleep(2)
    await interrupt(node, 1)

    assert await work(queue, 5) == [(0, 2, 3), (2, 2, 3)]


@simulated
async def test_waiting_suspects_lose_no_attempt_to_a_stop_or_a_crash(node):
    queue = await prepared(node, [b"2"] * 3, 5)
    assert await work(queue, 1) == [(0, 2, 3)]
    await interrupt(node, 5)

    assert await work(queue, 7) == [(0, 2, 3), (2, 2, 3), (4, 2, 3)]


@simulated
async def test_a_waiting_suspect_goes_to_a_free_worker(node):
    busy = await started(work(await prepared(node, [b"60"] * 2), 20))
    async with client(node) as other:
        assert len(await work(other.queue("mail", retry=THREE_ATTEMPTS), 15)) == 1
    await busy


@simulated
async def test_a_worker_continues_after_it_loses_a_suspect(node):
    queue = await prepared(node, [b"60"])
    await queue.put(b"1", delay=1)
    task = await started(work(queue, 15))
    node._backend.isolation._suspect.session.lose("the test has ended it")

    assert await task == [(0, 60, 3), (1, 1, 1)]
    assert [job.attempts for job in await queue.dead_jobs()] == [3]


@pytest.mark.parametrize("fault", ["refused", "unsent", "unanswered", "stopped"])
def test_a_suspect_runs_once_if_the_count_of_its_attempt_is_disturbed(fault):
    async def test(node):
        async def disturbed(command):
            if not isinstance(command, Txn) or "/03/" not in repr(command):
                return await write(command)
            node._backend.write = write
            if fault == "refused":
                raise shoal.StoreRefused("the store is full")
            if fault != "unsent":
                await write(command)
            await asyncio.sleep(3.5 * (fault == "stopped"))
            raise shoal.OutcomeUnknown("no response")

        queue, write = await prepared(node, [b"1"]), node._backend.write
        node._backend.write = disturbed

        assert await work(queue, 3) + await work(queue, 3) == [(0, 1, 3)]
        assert node._backend.write is write
        assert not await node.keys("mail/")

    simulated(test)()
