"""An `Interruption` recognises its own cancellation, and never one from outside."""

import asyncio
import sys
from contextlib import suppress
from itertools import product

import pytest

from shoal.base.cancellation import Interruption, find_outermost, find_survivors
from shoal.base.engine.latch import Latch
from tests.support.cancellations import fail, handle_a_failed_group


async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def sleeping():
    await asyncio.sleep(60)


async def spinning():
    await turns(1000)


async def cleaning_up():
    try:
        await sleeping()
    finally:
        await turns(6)


async def in_a_task():
    await asyncio.create_task(cleaning_up())


async def gathering():
    await asyncio.gather(cleaning_up(), spinning())


async def gathering_all():
    await asyncio.gather(sleeping(), cleaning_up(), return_exceptions=True)


async def gathering_repeatedly():
    for _ in range(1000):
        await asyncio.gather(turns(0))


async def with_wait_for():
    await asyncio.wait_for(cleaning_up(), 60)


async def in_a_group():
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(cleaning_up())


async def in_a_handler():
    """The handled exception replaces the `__context__` of the task's `CancelledError`."""
    try:
        await fail()
    except ConnectionError:
        await in_a_task()


async def after_a_timeout():
    try:
        await asyncio.wait_for(sleeping(), 0)
    except TimeoutError:
        await sleeping()


async def rows():
    yield await cleaning_up()


async def in_a_generator():
    async for _ in rows():
        pass


async def in_anext():
    await anext(rows(), None)


class Request:
    """An awaitable that wraps a coroutine, as aiohttp's requests do."""

    def __await__(self):
        return cleaning_up().__await__()


class Delegating:
    def __await__(self):
        yield from Request().__await__()


async def in_an_awaitable():
    await Delegating()


WAITS = [
    in_a_generator,
    in_anext,
    in_an_awaitable,
    sleeping,
    spinning,
    cleaning_up,
    in_a_task,
    gathering,
    gathering_all,
    gathering_repeatedly,
    with_wait_for,
    in_a_group,
    in_a_handler,
    after_a_timeout,
]


async def play(wait, *steps, is_stale=True):
    """Run two nested blocks, and return the one that took the cancellation for its own, if any."""
    blocks = {}

    async def block(name, body):
        blocks[name] = interruption = Interruption(asyncio.current_task())
        try:
            return await body()
        except asyncio.CancelledError as error:
            if interruption.end(error):
                return name
            raise

    async def work():
        if is_stale:
            await handle_a_failed_group()
        await wait()

    task = asyncio.create_task(block("outer", lambda: block("inner", work)))
    await turns(20)
    for step in steps:
        if step == "outside":
            if not task.cancel():
                return "too late"
        elif step in blocks:
            blocks[step].request("lost")
        else:
            await turns(step)
    await asyncio.wait([task])
    return None if task.cancelled() else task.result()


@pytest.mark.parametrize("is_stale", [False, True])
@pytest.mark.parametrize("wait", WAITS)
def test_the_outermost_interrupted_block_recognises_the_cancellation(wait, is_stale):
    async def main():
        for steps, expected in (
            (["inner"], "inner"),
            (["outer"], "outer"),
            (["inner", "inner"], "inner"),
            (["inner", "outer"], "outer"),
            (["outer", "inner"], "outer"),
        ):
            assert await play(wait, *steps, is_stale=is_stale) == expected, steps

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.parametrize("is_stale", [False, True])
@pytest.mark.parametrize("wait", WAITS)
def test_a_cancellation_from_outside_is_never_swallowed(wait, is_stale):
    async def main():
        outcomes = set()
        for start, gap, own in product(range(4), range(10), (["inner"], ["inner", "outer"])):
            for steps in ([start, "outside", gap, *own], [start, *own, gap, "outside"]):
                outcomes.add(outcome := await play(wait, *steps, is_stale=is_stale))
                assert outcome in (None, "too late"), steps
        assert None in outcomes

    asyncio.run(main())


def test_a_block_that_has_ended_is_not_cancelled():
    async def main():
        task = asyncio.current_task()
        interruption = Interruption(task)
        await handle_a_failed_group()
        before = task.cancelling()
        interruption.request("lost")

        assert not interruption.end(None)
        await turns(5)
        assert task.cancelling() == before

    asyncio.run(main())


def test_a_block_that_replaces_the_cancellation_withdraws_it():
    async def main():
        task = asyncio.current_task()
        interruption = Interruption(task)
        interruption.request("lost")
        with pytest.raises(asyncio.CancelledError, match="lost"):
            await sleeping()

        assert not interruption.end(ConnectionError())
        assert task.cancelling() == 0

    asyncio.run(main())


def test_a_stale_count_that_was_withdrawn_hides_no_later_cancellation():
    async def is_own(*, also_from_outside):
        interruption = Interruption(task := asyncio.current_task())
        if also_from_outside:
            task.get_loop().call_soon(task.cancel, "stop")
        else:
            await handle_a_failed_group()
        task.get_loop().call_soon(interruption.request, "lost")
        with pytest.raises(asyncio.CancelledError) as caught:
            await sleeping()
        return interruption.end(caught.value)

    async def main():
        assert await is_own(also_from_outside=False)
        asyncio.current_task().uncancel()
        assert not await is_own(also_from_outside=True)

    asyncio.run(main())


def test_a_workers_stale_count_does_not_hide_the_loss_of_its_leader():
    async def block(name, wait):
        blocks[name] = Interruption(asyncio.current_task())
        await handle_a_failed_group()
        try:
            await wait()
        except asyncio.CancelledError as error:
            if not blocks[name].end(error):
                raise

    async def main():
        worker = asyncio.create_task(block("worker", cleaning_up))
        leader = asyncio.create_task(block("leader", lambda: worker))
        for name, delay in ("worker", 20), ("leader", 2):
            await turns(delay)
            blocks[name].request("lost")
        await asyncio.wait([leader])
        return leader.cancelled()

    blocks = {}
    assert not asyncio.run(main())


def test_a_latch_interrupts_a_block_after_a_failed_group():
    async def main():
        latch = Latch()
        async with latch.interrupting():
            await handle_a_failed_group()
            latch.set()
            await sleeping()
        return "continued"

    assert asyncio.run(main()) == "continued"


async def absorbing():
    with suppress(asyncio.CancelledError):
        await sleeping()
    await sleeping()


async def cleaning_up_in_a_task():
    try:
        await sleeping()
    finally:
        await asyncio.create_task(sleeping())


async def group_of(*works):
    async with asyncio.TaskGroup() as tasks:
        for work in works:
            tasks.create_task(work)


async def gather_all(*works):
    await asyncio.gather(*works, return_exceptions=True)


@pytest.mark.parametrize(
    ("make", "expected"),
    [
        (absorbing, ["absorbing"]),
        (cleaning_up_in_a_task, []),
        (lambda: group_of(absorbing(), cleaning_up_in_a_task()), ["absorbing"]),
        (lambda: gather_all(sleeping(), cleaning_up_in_a_task()), []),
        (lambda: gather_all(absorbing(), absorbing()), ["gather_all"]),
        (
            lambda: asyncio.wait_for(absorbing(), 60),
            ["absorbing" if sys.version_info < (3, 12) else "wait_for"],
        ),
    ],
)
def test_the_survivors_of_a_cancellation_are_not_cleaning_up(make, expected):
    async def main():
        task = asyncio.create_task(make())
        await turns(5)
        task.cancel()
        await turns(5)
        return [each.get_coro().__name__ for each in find_survivors(task)]

    assert asyncio.run(main()) == expected


def test_a_survivor_within_wait_for_is_found_if_a_task_factory_makes_a_subclass():
    class Traced(asyncio.Task):
        pass

    async def main():
        loop = asyncio.get_running_loop()
        loop.set_task_factory(lambda loop, work, **options: Traced(work, loop=loop, **options))
        task = asyncio.create_task(asyncio.wait_for(absorbing(), 60))
        await turns(5)
        task.cancel()
        await turns(5)
        return find_survivors(task)

    assert len(asyncio.run(main())) == 1


def test_a_task_that_another_awaits_is_not_outermost():
    async def main():
        inner, alone = asyncio.create_task(sleeping()), asyncio.create_task(sleeping())
        outer = asyncio.create_task(gather_all(asyncio.wait_for(inner, 60)))
        await turns(5)
        assert find_outermost([inner, outer, alone]) == [outer, alone]

    asyncio.run(main())
