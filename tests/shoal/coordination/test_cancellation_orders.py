"""Two cancellations, 0 to 4 turns of the loop apart, against nested blocks of real locks.

An outer block runs a worker, which holds an inner lock, and carries on if that is lost. The events
are the loss of either hold, and a cancellation from outside. The rules, most important first:

    continues   A block ends after its loss.
    swallowed   A cancellation from outside reaches whoever asked for it.
    cut         One event, or two in the same turn, interrupt no cleanup.
    misnamed    A loss alone raises `LockLost`, and leaves `Task.cancelling()` as it was.
"""

import asyncio
import logging
import sys
from contextlib import AsyncExitStack, nullcontext, suppress
from itertools import product

import anyio
import pytest

import kvstore as kv
import shoal
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.support.cancellations import fail, handle_a_failed_group

pytestmark = pytest.mark.slow


async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)


async def forever():
    await asyncio.get_running_loop().create_future()


# --- how one coroutine function runs another


async def directly(function):
    await function()


async def in_a_task(function):
    await asyncio.create_task(function())


async def in_three_tasks(function):
    await in_a_task(lambda: in_a_task(lambda: in_a_task(function)))


async def gathered(function):
    await asyncio.gather(forever(), function())


async def gathered_alone(function):
    await asyncio.gather(function())


async def gathered_with_errors(function):
    await asyncio.gather(function(), forever(), return_exceptions=True)


async def in_wait_for(function):
    await asyncio.wait_for(function(), 999)


async def in_a_group(function):
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(function())


async def in_an_anyio_group(function):
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(function)


async def in_a_generator(function):
    async def rows():
        yield await function()

    async for _ in rows():
        pass


async def in_a_handler(function):
    try:
        await fail()
    except ConnectionError:
        await in_a_task(function)


LINKS = [directly, in_a_task, gathered_alone, in_wait_for, in_a_group, in_an_anyio_group]
MORE_LINKS = [in_three_tasks, gathered, gathered_with_errors, in_a_generator, in_a_handler]


class Case:
    """`link` runs the worker, if any, and `wrap` the `work`. `stale` handled a failed group."""

    def __init__(self, link, wrap, work, stale, first, gap, second):
        self.link, self.wrap, self.work, self.stale = link, wrap, work, stale
        self.first, self.gap, self.second, self.events = first, gap, second, {first, second}
        parts = link, wrap, work, f"stale={stale}", first, gap, second
        self.name = " ".join(getattr(each, "__name__", str(each)) for each in parts)
        self.ready = asyncio.Event()
        self.is_cleaning = self.has_left_inner = self.has_lost_inner = False
        self.ending, self.count, self.tasks = None, None, []

    # --- what the innermost block does

    async def sleeps(self):
        self.ready.set()
        await forever()

    async def spins(self):
        self.ready.set()
        await turns(10**9)

    async def clean_up(self):
        self.is_cleaning = True
        await turns(8)
        self.is_cleaning = False

    async def cleans_up(self):
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self.clean_up)
            await self.sleeps()

    async def retries(self):
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(None) as self.inner_timeout:
                    await self.cleans_up()

    # --- the program

    async def body(self):
        if self.stale in ("inner", "both"):
            await handle_a_failed_group()
        await self.wrap(lambda: self.work(self))

    async def worker(self):
        self.tasks.append(asyncio.current_task())
        try:
            async with self.store.lock(f"inner {self.name}", ttl=600) as self.inner:
                try:
                    await self.body()
                finally:
                    self.has_left_inner = True
        except shoal.LockLost:
            self.has_lost_inner = True
        await forever()

    async def program(self, outer):
        try:
            async with asyncio.timeout(None) as self.timeout:
                with anyio.CancelScope() if "scope" in self.events else nullcontext() as self.scope:
                    with suppress(shoal.LockLost):
                        async with outer as self.outer:
                            if self.stale in ("outer", "both"):
                                await handle_a_failed_group()
                            await (self.link(self.worker) if self.link else self.body())
                    self.ending, self.count = "outer", self.task.cancelling()
                    await forever()
                self.ending = "scope"
        except TimeoutError:
            self.ending = "timeout"

    def fire(self, event):
        """Cause an event that cancels a task in the next turn."""
        if event in ("outer", "inner"):
            getattr(self, event)._acquisition._end("the sweep has ended it")
        elif event in ("timeout", "inner_timeout"):
            with suppress(RuntimeError):  # Its block has ended.
                getattr(self, event).reschedule(0)
        elif event:
            self.task.get_loop().call_soon(
                self.task.cancel if event == "cancel" else self.scope.cancel
            )

    async def run(self, store):
        """Return the rules that the case breaks."""
        self.store = store
        outer = store.lock(f"outer {self.name}", ttl=600)
        task = self.task = asyncio.create_task(self.program(outer))
        await self.ready.wait()
        await turns(3)
        count = task.cancelling()
        self.fire(self.first)
        await turns(self.gap)
        self.fire(self.second)
        for _ in range(3):  # Each release is a write.
            await turns(25)
            await store.put("later", b"")
        await turns(25)
        broken = list(self.judge("cancel" if task.cancelled() else self.ending, count))
        while sum(each.cancel() for each in (task, *self.tasks)):
            await asyncio.wait([task], timeout=0.1)
        return broken

    def judge(self, ending, count):
        outside = self.events & {"cancel", "timeout", "scope"}
        if ("outer" in self.events and not ending) or (
            "inner" in self.events and not self.has_left_inner
        ):
            yield "continues"
        elif outside and ending in (None, "outer"):
            yield "swallowed"
        elif "outer" in self.events and not outside and (ending, self.count) != ("outer", count):
            yield "misnamed"
        if self.events == {"inner", None} and not self.has_lost_inner:
            yield "misnamed"
        # AnyIO repeats its cancellations.
        is_repeated = "scope" in self.events or in_an_anyio_group in (self.link, self.wrap)
        if self.is_cleaning and not self.gap and not is_repeated:
            yield "cut"


def cases():
    def orders(one, others):
        yield one, 0, None
        for other, gap in product(others, range(5)):
            yield from ((one, gap, other), (other, gap, one))

    works = Case.sleeps, Case.spins, Case.cleans_up
    for wrap, work, stale in product(LINKS + MORE_LINKS, works, ("no", "outer")):
        for order in orders("outer", ["cancel", "timeout"] + ["scope"] * (wrap is directly)):
            yield Case(None, wrap, work, stale, *order)
    for stale, order in product(("no", "outer"), orders("outer", ["inner_timeout"])):
        yield Case(None, directly, Case.retries, stale, *order)
    wraps = directly, in_three_tasks, in_a_group
    for link, wrap, work, stale in product(LINKS, wraps, works, ("no", "outer", "inner")):
        if wrap is directly or work is Case.cleans_up:
            for order in orders("inner", ["outer", "cancel"]):
                yield Case(link, wrap, work, stale, *order)


def is_known(case, rule):
    """These cases may become fewer, but not more. The docstring of `Lock` states them."""
    if rule == "cut" and case.first == "inner":
        # These pass a cancellation on in a later turn, when the cleanup has begun.
        is_late = case.link is in_wait_for and sys.version_info < (3, 12)
        return is_late or case.link is in_a_group
    is_hidden = case.stale == "outer" and "inner_timeout" in case.events
    return rule == "misnamed" and is_hidden and sys.version_info < (3, 13)


def test_every_order_of_a_loss_and_a_cancellation_keeps_the_rules(caplog):
    async def main():
        driver = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        async with driver, shoal.DriverCoordinator(driver, grace=0) as store:
            await driver.ready()
            for start in range(0, len(chosen), 50):
                part = chosen[start : start + 50]
                results.extend(await asyncio.gather(*(each.run(store) for each in part)))

    caplog.set_level(logging.CRITICAL, "shoal.node")  # Each case logs its losses.
    chosen, results = list(cases()), []
    asyncio.run(main())

    broken = [(case, rule) for case, rules in zip(chosen, results, strict=True) for rule in rules]
    assert len(results) == 3358
    assert [f"{rule}: {case.name}" for case, rule in broken if not is_known(case, rule)] == []
    assert len(broken) <= {(3, 11): 33, (3, 12): 21}.get(sys.version_info[:2], 12)
