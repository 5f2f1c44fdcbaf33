"""A block neither waits for itself, nor releases the hold of another block."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from contextvars import copy_context
from threading import Event

import pytest

import shoal
from tests.support.driver_recipes import on_a_thread, on_followers
from tests.support.recipes import started

pytestmark = pytest.mark.real_time


def lock(store, **options):
    return store.lock("job", **options)


def reader(store):
    return store.lock("job", shared=True)


def leadership(store):
    return store.election("job").lead()


def only_permit(store):
    return store.semaphore("job", 1)


DEADLOCKS = [(each, each) for each in (lock, leadership, only_permit)]
DEADLOCKS += [(lock, reader), (reader, lock)]


@on_followers()
async def test_a_nested_block_raises_instead_of_waiting_for_itself(one):
    for outer, inner in DEADLOCKS:
        async with outer(one) as hold:
            with pytest.raises(RuntimeError, match="'job' is not reentrant"):
                await inner(one).__aenter__()
            assert hold.is_held


@on_followers()
async def test_blocks_that_can_end_may_nest(one, two):
    async def take(make):
        async with make(one):
            return True

    async with reader(one), reader(one), leadership(one), only_permit(one), one.lock("other"):
        with pytest.raises(shoal.LockTimeout):
            await lock(one, timeout=1).__aenter__()
        child = await started(take(lock))  # It inherits the block's context, and waits.
    assert await child

    async with one.semaphore("gpu", 2), one.semaphore("gpu", 2):
        assert not await two.semaphore("gpu", 2).acquire(timeout=0)


@on_followers()
async def test_a_block_may_wait_for_an_iterator_that_its_task_has_left(one):
    async def rows():
        async with lock(one):
            with pytest.raises(RuntimeError, match="not reentrant"):
                await lock(one).__aenter__()
            yield 1
            yield 2

    async for _ in rows():
        break

    async with lock(one) as hold:
        assert hold.is_held


@on_followers()
async def test_a_stop_releases_the_lock_of_an_iterator_that_its_caller_has_just_left(one, two):
    async def rows():
        async with lock(one):
            yield 1
            yield 2

    async for _ in rows():
        break
    await one.stop()

    assert await lock(two).acquire(timeout=0)


@on_followers()
async def test_a_block_in_a_context_manager_encloses_its_caller(one):
    @asynccontextmanager
    async def locked():
        async with lock(one):
            yield

    async with locked():
        with pytest.raises(RuntimeError, match="not reentrant"):
            await locked().__aenter__()


@on_followers()
async def test_a_job_that_takes_its_own_lock_raises(one):
    stop = asyncio.Event()

    async def job(_):
        with pytest.raises(RuntimeError, match="not reentrant"):
            await lock(one).__aenter__()
        stop.set()

    await lock(one).work(job, stop=stop)

    assert stop.is_set()


def test_a_thread_does_not_wait_for_itself():
    def test(store, _):
        def job(_):
            with pytest.raises(RuntimeError, match="not reentrant"):
                lock(store).__enter__()
            stop.set()

        for outer, inner in DEADLOCKS:
            with outer(store), pytest.raises(RuntimeError, match="not reentrant"):
                inner(store).__enter__()
        lock(store).work(job, stop=(stop := Event()))

    on_a_thread(test)


@on_followers()
async def test_an_async_generator_that_another_task_closes_releases_its_own_permit(one):
    permits = one.semaphore("gpu", 2)

    async def stream():
        async with permits as hold:
            yield hold

    async with permits as older:
        abandoned = stream()
        younger = await asyncio.ensure_future(anext(abandoned))
        await asyncio.ensure_future(abandoned.aclose())  # as the event loop's finaliser does

        assert (older.is_held, younger.is_held) == (True, False)


def test_a_dependency_keeps_its_own_hold_on_any_thread():
    """FastAPI runs each step of a dependency in a copy of the context, on a thread of its pool."""

    @contextmanager
    def dependency(shared):
        with shared as hold:
            yield hold

    def enter(pool, manager):
        return pool.submit(copy_context().run, manager.__enter__)

    def leave(pool, manager):
        pool.submit(copy_context().run, manager.__exit__, None, None, None).result()

    def test(store, _):
        with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as two:
            first, second = map(dependency, [store.semaphore("gpu", 3)] * 2)
            holds = enter(one, first).result(), enter(two, second).result()
            leave(two, first)
            assert [hold.is_held for hold in holds] == [False, True]
            leave(one, second)

            first, second = map(dependency, [store.lock("inventory")] * 2)
            enter(one, first).result()
            waiting = enter(one, second)  # The same thread does not nest this block.
            leave(two, first)
            assert waiting.result().is_held
            leave(two, second)

    on_a_thread(test)
