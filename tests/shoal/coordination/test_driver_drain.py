"""A `DriverCoordinator` that stops releases the holds whose blocks have exited."""

import asyncio
import time
from concurrent.futures import Future

import pytest

import shoal
from tests.support.driver_recipes import errors, hold, on_followers
from tests.support.recipes import started

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

RECIPES = {
    "lock": lambda store: store.lock("it", ttl=20),
    "semaphore": lambda store: store.semaphore("it", 1, ttl=20),
    "election": lambda store: store.election("it", ttl=20).lead(),
    "job": lambda store: store.queue("it", ttl=20).take(),
}


async def inside(recipe, cleanup=None):
    async with recipe as held:
        try:
            await asyncio.Event().wait()
        finally:
            if cleanup:
                await cleanup(held)


async def seconds(call):
    start = time.monotonic()
    await call
    return time.monotonic() - start


@pytest.mark.parametrize("kind", RECIPES)
def test_a_hold_is_released_after_its_block_and_a_waiter_leaves_the_queue(kind):
    @on_followers()
    async def test(one, two):
        async def cleanup(held):
            await asyncio.sleep(1)
            assert held.is_held
            await one.put("cleaned up", b"")

        async def succeed():
            async with RECIPES[kind](two):
                assert await two.get("cleaned up")

        await two.queue("it").put(b"")
        holder = await started(inside(RECIPES[kind](one), cleanup))
        waiter = await started(inside(RECIPES[kind](one)))
        successor = await started(succeed())

        assert await seconds(asyncio.gather(one.stop(), one.stop(), successor)) < 1.5
        assert await errors(holder, waiter) == [shoal.LockLost, shoal.NotRunning]
        assert holder.cancelling() == 0

    test()


@pytest.mark.parametrize("step", range(12))
def test_a_stop_during_an_acquisition_leaves_nothing_behind(step):
    @on_followers()
    async def test(one, two):
        task = asyncio.create_task(hold(one))
        await asyncio.sleep(step * 0.001)
        await one.stop()
        assert await errors(task) in ([shoal.NotRunning], [shoal.LockLost])
        await asyncio.sleep(0.1)
        assert await two.lock("job").acquire(timeout=0)

    test()


@on_followers()
async def test_nested_blocks_and_a_task_that_was_just_cancelled_release_their_holds(one, two):
    async def nested():
        async with one.lock("outer"):
            await hold(one, "inner")

    tasks = [await started(nested()), await started(hold(one))]
    tasks[1].cancel()
    await one.stop()

    assert await errors(*tasks) == [shoal.LockLost, asyncio.CancelledError]
    for name in "outer", "inner", "job":
        assert await two.lock(name).acquire(timeout=0)


@pytest.mark.parametrize(("kind", "work"), [("lock", 3), ("worker", 3), ("lock", 9)])
def test_a_hold_is_not_released_while_its_thread_works(kind, work):
    @on_followers()
    async def test(one, two):
        async def handle(_):
            call = asyncio.to_thread(lambda: (time.sleep(work), finished.append(True)))
            await asyncio.gather(call)
            await asyncio.Event().wait()

        async def locked():
            async with RECIPES["lock"](one) as held:
                await handle(held)

        async def succeed():
            async with RECIPES["lock" if kind == "lock" else "job"](two):
                assert finished

        finished, queue = [], one.queue("it", ttl=20)
        await queue.put(b"")
        holder = await started(locked() if kind == "lock" else queue.work(handle))

        waited = await seconds(asyncio.gather(one.stop(), succeed()))
        assert waited < 3.1 if work == 3 else waited > 20
        await errors(holder)

    test()


@on_followers()
async def test_a_stop_that_is_cancelled_still_releases_the_holds(one, two):
    holder = await started(inside(RECIPES["lock"](one), lambda _: asyncio.sleep(2)))
    stop = await started(one.stop())
    assert stop.cancel()

    assert await errors(stop, holder) == [asyncio.CancelledError, shoal.LockLost]
    assert await two.lock("it").acquire(timeout=0)


@on_followers()
async def test_a_worker_hands_its_job_back(one, two):
    policy = shoal.RetryPolicy(max_attempts=1)
    await two.queue("q").put(b"")
    queue = one.queue("q", ttl=20, retry=policy)
    worker = await started(queue.work(lambda _: asyncio.sleep(60), concurrency=2))
    await one.stop()

    async with two.queue("q", retry=policy).take(timeout=1) as job:
        assert job.attempt == 1
    assert await errors(worker) == [shoal.NotRunning]


@pytest.mark.parametrize(
    ("work", "stops", "delay", "attempt"),
    [(0, False, 1, 1), (8, False, 8, 1), (8, True, 8, 1), (60, False, 26, 1), (15, True, None, 2)],
)
def test_a_job_that_outlasts_its_grace_period_waits_for_its_thread(work, stops, delay, attempt):
    @on_followers()
    async def test(one, two):
        async def handle(_):
            await stop.wait()
            await asyncio.gather(asyncio.to_thread(time.sleep, work), asyncio.sleep(99))

        async def succeed():
            async with two.queue("q").take() as job:
                assert job.attempt == attempt

        stop = asyncio.Event()
        queue = one.queue("q", ttl=20)
        for _ in range(2):
            await queue.put(b"")
        worker = await started(queue.work(handle, concurrency=2, grace=1, stop=stop))
        stop.set()
        successors = asyncio.gather(seconds(succeed()), seconds(succeed()))
        assert await seconds(worker) < 5.1
        if stops:
            await one.stop()
        for waited in await successors:
            assert waited > work if delay is None else delay <= waited < delay + 0.5

    test()


@on_followers()
async def test_a_block_that_outlasts_the_wait_loses_its_hold_which_expires(one, two):
    holder = await started(inside(one.lock("job"), lambda _: asyncio.sleep(60)))

    assert await seconds(one.stop()) == pytest.approx(5)
    assert await errors(holder) == [shoal.LockLost]
    assert 3 < await seconds(two.lock("job").acquire()) < 7


@on_followers()
async def test_the_callers_own_block_and_an_acquired_lock_expire(one, two):
    async def stop_inside():
        async with one.lock("job"):
            await one.stop()
            await asyncio.sleep(60)

    await one.lock("acquired").acquire()

    async with asyncio.timeout(1):
        assert await errors(stop_inside()) == [shoal.LockLost]
    for name in "job", "acquired":
        assert not await two.lock(name).acquire(timeout=1)


@pytest.mark.parametrize(("fault", "longest"), [("partition", 5.01), ("stop", 0.01)])
def test_a_stop_is_bounded_if_the_server_cannot_release(fault, longest):
    @on_followers()
    async def test(rig, one):
        holder = await started(inside(one.lock("job", ttl=60)))
        if fault == "stop":
            await rig.stop(one.name)
        rig.cut(one.name)

        assert await seconds(one.stop()) < longest
        assert await errors(holder) == [shoal.LockLost]

    test()


@on_followers()
async def test_a_refused_acquisition_yields_so_that_a_retry_loop_cannot_block_the_loop(one):
    await one.stop()
    other = asyncio.Event()
    asyncio.get_running_loop().call_soon(other.set)
    with pytest.raises(shoal.NotRunning):
        await hold(one)
    assert other.is_set()


@pytest.mark.parametrize("kind", RECIPES)
def test_a_hold_expires_if_a_thread_of_its_cleanup_outlasts_the_stop(kind, caplog):
    @on_followers()
    async def test(one, two):
        async def cleanup(_):
            asyncio.get_running_loop().run_in_executor(None, time.sleep, 9)

        await two.queue("it").put(b"")
        holder = await started(inside(RECIPES[kind](one), cleanup))

        assert await seconds(one.stop()) == pytest.approx(5)
        assert await errors(holder) == [shoal.LockLost]
        stopped = time.monotonic()
        async with RECIPES[kind](two):
            assert time.monotonic() - stopped > 15

    test()
    assert "an executor is still busy" in caplog.text
    assert "has not acknowledged" not in caplog.text


@on_followers()
async def test_a_busy_executor_delays_neither_a_finished_job_nor_a_waiter(one, two):
    async def finish():
        async with RECIPES["job"](one):
            await asyncio.sleep(2)

    await two.queue("it").put(b"")
    async with RECIPES["lock"](two):
        tasks = [await started(finish()), await started(inside(RECIPES["lock"](one)))]
        unrelated = await started(asyncio.to_thread(time.sleep, 9))

        assert await seconds(one.stop()) < 2
    assert await errors(*tasks) == [type(None), shoal.NotRunning]
    assert await two.lock("it").acquire(timeout=0)
    await unrelated


@on_followers()
async def test_an_executors_thread_can_release_its_lock_during_the_stop(one, two):
    def handle():
        time.sleep(1)
        asyncio.run_coroutine_threadsafe(lock.release(), loop).result()

    loop, lock = asyncio.get_running_loop(), RECIPES["lock"](one)
    await lock.acquire()
    holder = await started(hold(one))

    assert await seconds(asyncio.gather(asyncio.to_thread(handle), one.stop())) < 2.2
    assert await errors(holder) == [shoal.LockLost]
    assert await two.lock("it").acquire(timeout=0)


def test_work_outside_a_simulated_process_does_not_delay_its_stop():
    @on_followers()
    async def test(one):
        holder = await started(hold(one))
        assert await seconds(one.stop()) < 0.1
        assert await errors(holder) == [shoal.LockLost]

    unfinished = Future()
    try:
        test()
    finally:
        unfinished.cancel()
