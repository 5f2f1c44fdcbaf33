"""Retries, dead letters and costs of the work queue, in virtual time."""

import asyncio
import gc
import logging
import os
import random
import time
import weakref
from contextlib import suppress
from functools import partial
from itertools import pairwise
from unittest import mock

import pytest

import shoal
import shoal.sync
import shoal.testing
from kvstore import Put, Txn
from shoal.coordination.backends.backend import Backend
from shoal.coordination.queues import jobs
from shoal.coordination.queues.keys import QueueKeys, Slot
from shoal.coordination.queues.retry import backoff
from tests.shoal.coordination.conformance import fail_next, finish_next, has_job
from tests.support.recipes import client, record, simulated, started

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("RECIPE_SEEDS", "1"))


@pytest.fixture(autouse=True)
def _outside_the_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def logged():
    """Patch the queue's logger; each call of the mock's `log` ends with the message."""
    return mock.patch.object(jobs, "LOGGER")


@pytest.mark.parametrize(
    "options",
    [
        {"delay": 0},
        {"delay": float("nan")},
        {"delay": "1"},
        {"max_delay": 0.5},
        {"multiplier": 0.5},
        {"multiplier": None},
        {"max_attempts": 0},
        {"max_attempts": 2.0},
    ],
)
def test_an_invalid_policy_names_the_argument(options):
    with pytest.raises((TypeError, ValueError), match=next(iter(options))):
        shoal.RetryPolicy(**options)


def test_the_delay_does_not_overflow():
    assert backoff(shoal.RetryPolicy(max_delay=60), 10**6) == 60


@simulated
async def test_invalid_arguments_write_nothing(node):
    with pytest.raises(TypeError, match="RetryPolicy"):
        node.queue("mail", retry=3)
    with pytest.raises(ValueError, match="deduplication_window"):
        node.queue("mail", deduplication_window=0)
    for name, value in (("delay", float("nan")), ("delay", None), ("deduplication_key", "")):
        with pytest.raises((TypeError, ValueError), match=name):
            await node.queue("mail").put(b"", **{name: value})
    for values, keys in (
        (b"ab", None),
        ([b"a", "b"], None),
        ([b"a", b"b"], "ab"),
        ([b"a", b"b"], ["a"]),
    ):
        with pytest.raises((TypeError, ValueError), match=r"value|deduplication_keys"):
            await node.queue("mail").put_many(values, deduplication_keys=keys)
    with pytest.raises(shoal.StoreRefused, match="name is too long"):
        await node.queue("n" * 990).put(b"")
    assert await node.keys() == []


@simulated
async def test_delays_grow_up_to_the_maximum(node):
    queue, times = node.queue("mail", retry=shoal.RetryPolicy(max_delay=20)), []
    await queue.put(b"")
    for _ in range(8):
        await fail_next(queue)
        times.append(time.time())

    for (before, after), least in zip(pairwise(times), (1, 2, 4, 8, 16, 20, 20), strict=True):
        assert least - 0.1 <= after - before <= min(1.25 * least, 20) + 0.1


@simulated
async def test_a_short_outage_discards_no_job(node):
    queue = node.queue("mail", retry=shoal.RetryPolicy(max_attempts=3))
    for number in range(20):
        await queue.put(b"%d" % number)
    end, done = time.time() + 3, set()
    while await queue.size():
        with suppress(ConnectionError):
            async with queue.take() as job:
                if time.time() < end:
                    raise ConnectionError
                done.add(job.value)
    assert (len(done), await queue.dead_jobs()) == (20, [])


@simulated
async def test_neither_retries_nor_new_jobs_starve(node):
    queue, order = node.queue("mail", retry=shoal.RetryPolicy(delay=0.1, multiplier=1)), []
    await queue.put(b"bad")
    for _ in range(8):
        await queue.put(b"good")
        with suppress(KeyError):
            async with queue.take() as job:
                order.append(job.value)
                if job.value == b"bad":
                    raise KeyError
        await asyncio.sleep(1)
    assert order.count(b"bad") >= 3 <= order.count(b"good")


@simulated
async def test_without_a_policy_a_failing_job_is_logged_with_the_option(node):
    queue = node.queue("mail")
    await queue.put(b"bad")
    await queue.put(b"good")
    with logged() as logger:
        assert [(await fail_next(queue)).attempt for _ in range(12)] == list(range(1, 13))
    calls = [(call.args[0], "retry=" in call.args[-1]) for call in logger.log.call_args_list]
    assert calls == [(logging.WARNING, True)] * 2


@simulated
async def test_a_job_that_kills_its_worker_is_dead_lettered(node):
    async def work(queue):
        with suppress(shoal.ShoalError):
            async with queue.take():
                await asyncio.Event().wait()

    retry = shoal.RetryPolicy(max_attempts=1)
    queue = node.queue("mail", retry=retry)
    await queue.put(b"fatal")
    async with client(node) as worker:
        task = await started(work(worker.queue("mail", retry=retry)))
    await task
    await asyncio.sleep(10)
    await queue.put(b"good")

    assert (await finish_next(queue)).value == b"good"
    (dead,) = await queue.dead_jobs()
    assert (dead.value, dead.attempts, "stopped" in dead.error) == (b"fatal", 1, True)


@simulated
async def test_a_claim_whose_response_is_lost_costs_no_attempt(node):
    async def lose_response(command):
        patch.stop()
        await node._backend.claim(command)
        raise shoal.OutcomeUnknown("lost")

    queue = node.queue("mail", ttl=300, retry=shoal.RetryPolicy(max_attempts=1))
    await queue.put(b"")
    (patch := mock.patch.object(node._backend, "claim", lose_response)).start()
    with pytest.raises(shoal.OutcomeUnknown):
        await finish_next(queue)
    async with queue.take(timeout=1) as job:
        assert job.attempt == 1


@simulated
async def test_a_claim_that_arrives_late_is_released(node):
    async def delay(command):
        late.append(command)
        raise shoal.OutcomeUnknown("the request is still in the network")

    queue, late = node.queue("mail", retry=shoal.RetryPolicy(max_attempts=1)), []
    await queue.put_many([b"keeps the session alive", b"late"])
    async with queue.take():
        with mock.patch.object(node._backend, "claim", delay), suppress(shoal.OutcomeUnknown):
            await finish_next(queue)
        await asyncio.sleep(20)
        assert (await node._backend.claim(*late)).branch
        async with queue.take(timeout=3) as job:
            assert (job.value, job.attempt) == (b"late", 1)


@simulated
async def test_a_take_that_is_cancelled_at_any_moment_costs_no_attempt(node):
    async with client(node) as worker:
        queue = worker.queue("mail", ttl=300, retry=shoal.RetryPolicy(max_attempts=1))
        for step in range(15):
            await queue.put(b"")
            with suppress(TimeoutError):
                async with asyncio.timeout(step * 0.001) as limit, queue.take() as job:
                    limit.reschedule(None)
                    job.postpone()
            async with queue.take(timeout=1) as job:
                assert job.attempt == 1


@simulated
async def test_a_timeout_does_not_interrupt_a_claim(node):
    async def slow(command, claim=node._backend.claim):
        await asyncio.sleep(0.4)
        return await claim(command)

    async def take():
        async with queue.take(timeout=2) as job:
            return job.attempt

    queue = node.queue("mail")
    with mock.patch.object(node._backend, "claim", slow):
        task = asyncio.create_task(take())
        await asyncio.sleep(1.8)
        await queue.put(b"")
        assert await task == 1


@simulated
async def test_a_cancelled_job_is_delayed_and_a_deleted_job_stays_deleted(node):
    queue = node.queue("mail", retry=shoal.RetryPolicy())
    await queue.put(b"hangs")
    with suppress(TimeoutError):
        async with asyncio.timeout(1), queue.take():
            await asyncio.Event().wait()
    assert not await has_job(queue)
    with suppress(KeyError):
        async with queue.take():
            await node.delete_all("mail/jobs")
            raise KeyError
    assert await node.keys() == []


@simulated
async def test_a_job_that_cannot_be_moved_stays_and_blocks_no_other(node):
    async def refuse_moves(command, write=node._backend.write):
        is_move = "jobs.dead" in repr(command)
        return await write(Put("") if is_move else command)

    queue = node.queue("mail", retry=shoal.RetryPolicy(max_attempts=1))
    await queue.put_many([b"bad", b"good"])
    with mock.patch.object(node._backend, "write", refuse_moves), logged() as logger:
        await fail_next(queue)
        assert "refused to move" in logger.log.call_args.args[-1]
        assert (await finish_next(queue)).value == b"good"
        assert (await queue.size(), await has_job(queue)) == (1, False)
    await asyncio.sleep(65)
    assert not await has_job(queue)
    assert [(job.value, job.attempts) for job in await queue.dead_jobs()] == [(b"bad", 1)]


@simulated
async def test_taking_reads_no_delayed_or_dead_jobs(node):
    keys, due = QueueKeys("mail"), round(time.time() + 3600) * 1000
    for batch in range(11):
        ids = [str(50 * batch + number) for number in range(50)]
        names = [keys.delayed_key(Slot(it, due, 1)) for it in ids]
        await node.execute(Txn(then=tuple(map(Put, names + [keys.dead + it for it in ids]))))
    queue = node.queue("mail")
    await queue.put(b"")
    await asyncio.sleep(1)  # the first sample for the metrics counts all jobs
    reads = record(node._backend, "read")
    with mock.patch.object(node._backend, "claim", partial(Backend.claim, node._backend)):
        assert [await has_job(queue), await has_job(queue)] == [True, False]
    await asyncio.sleep(20)

    selections = [each for read in reads for each in getattr(read, "then", [read])]
    assert len(selections) >= 6
    for selection in selections:  # etcd's cost grows with the range, whatever the limit
        assert (await node.read(selection)).count <= 1


@simulated
async def test_the_metrics_show_the_age_of_a_backlog(node):
    await node.queue("mail").put(b"")
    await asyncio.sleep(100)
    async with client(node) as monitor:
        await monitor.queue("mail").size()
        await asyncio.sleep(1)
        age = monitor.metrics().partition('age_seconds{queue="mail"} ')[2].split()[0]
    assert 100 < float(age) < 110


@pytest.mark.parametrize("fails", [False, True])
def test_a_job_is_freed_without_a_garbage_collection(fails, request):
    request.addfinalizer(gc.enable)
    with shoal.sync.Node("n1", directory="n1", bind="127.0.0.1:0") as node:
        queue = node.queue("mail", ttl=60, retry=shoal.RetryPolicy())
        queue.put(b"")
        gc.disable()
        with suppress(KeyError), queue.take() as job:
            claim = weakref.ref(job._acquisition.claim)
            job.wait_lost(0.3)  # the claim's watch starts
            if fails:
                raise KeyError
        del job
        with suppress(TimeoutError), shoal.sync.timeout(60):
            while claim() is not None:
                queue.size()

        assert claim() is None


def test_a_full_queue_can_drain():
    with shoal.sync.Node("n1", directory="n1", bind="127.0.0.1:0", quota=1 << 20) as node:
        queue = node.queue("mail", ttl=60, retry=shoal.RetryPolicy(delay=0.001, max_attempts=2))
        for size in (100_000, 1000, 10, 0):
            with suppress(shoal.StoreRefused), shoal.sync.timeout(60):
                while True:
                    queue.put(bytes(size))
        for _ in range(2 * (count := queue.size())):
            with suppress(KeyError), queue.take():
                raise KeyError
        assert (queue.size(), len(queue.dead_jobs())) == (0, count)
        assert queue.requeue_dead(queue.dead_jobs(limit=1)[0].id)


@pytest.mark.parametrize("url", ["shoal://a,b,c", "etcd://a,b,c"])
def test_no_job_is_lost_or_duplicated_under_faults(url):
    retry = shoal.RetryPolicy(delay=0.5, max_attempts=3)
    failures = shoal.NoAnswer, shoal.OutcomeUnknown, shoal.LockLost

    async def produce(cluster, queue):
        while cluster.now < 35:
            name = f"{random.choice(['good', 'good', 'bad'])}{random.getrandbits(40)}"
            delay = random.choice([0, 0, 2])
            while True:
                with suppress(*failures):
                    await queue.put(name.encode(), delay=delay, deduplication_key=name)
                    break
            print("queued", name)
            await asyncio.sleep(random.uniform(1, 5))

    async def consume(queue):
        while True:
            with suppress(KeyError, *failures):
                async with queue.take() as job:
                    name = job.value.decode()
                    print("holds", name, job.id, job.attempt)
                    try:
                        await asyncio.sleep(random.uniform(0.1, 0.5))
                    finally:
                        print("drops", name)
                    if name.startswith("bad") or random.random() < 0.2:
                        raise KeyError(name)
                    print("finished", name)

    async def test(cluster):
        async def main():
            async with shoal.connect(url) as store:
                queue = store.queue("jobs", ttl=3, retry=retry)
                await asyncio.gather(produce(cluster, queue), consume(queue))

        await cluster.run(main, virtual_minutes=1.2)
        async with shoal.connect(url) as store, asyncio.timeout(60):
            while await store.queue("jobs").size():  # noqa: ASYNC110
                await asyncio.sleep(1)
            dead = {job.value.decode() for job in await store.queue("jobs").dead_jobs()}
        cluster.check_one_holder(r"holds (\w+)", r"drops (\w+)")
        cluster.check_once(r"holds (\w+ \S+ \d+)")
        runs = [line.split() for line in cluster.found(r"holds (.*)")]
        assert len({(name, id_) for name, id_, _ in runs}) == len({name for name, *_ in runs})
        assert max(int(attempt) for *_, attempt in runs) <= 3
        assert set(cluster.found(r"queued (\w+)")) <= dead | set(cluster.found(r"finished (\w+)"))

    shoal.testing.faults(seeds=SEEDS)(test)()
