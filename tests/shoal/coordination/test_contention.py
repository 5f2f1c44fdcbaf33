"""Each recipe makes progress with many callers, at a round trip of 50 ms in virtual time."""

import asyncio
from contextlib import AsyncExitStack
from itertools import count
from typing import NamedTuple

import pytest

import shoal
from shoal.runtime.node.client.store import ShoalBackend
from tests.support.simulated_store import URL, with_servers

pytestmark = pytest.mark.slow

CLIENTS_MAX = 10


class Call(NamedTuple):
    store: object
    caller: int
    callers: int
    number: int


async def hold(recipe):
    async with recipe:
        pass


def swap(call):
    call.store._backend.has_increment = False  # as on etcd and PostgreSQL
    return call.store.increment("x")


async def observe(call):
    async with call.store.view(f"x/{call.caller}/") as view:
        revision = view.revision
        await call.store.put(f"x/{call.caller}/key", b"%d" % call.number)
        await view.changed(after=revision)


RECIPES = {
    "lock": lambda call: hold(call.store.lock("x")),
    "shared lock": lambda call: hold(call.store.lock("x", shared=True)),
    "readers and writers": lambda call: hold(
        call.store.lock("x", shared=(call.caller + call.number) % 4 > 0)
    ),
    "semaphore": lambda call: hold(call.store.semaphore("x", 4)),
    "election": lambda call: hold(call.store.election("x").lead()),
    "barrier": lambda call: call.store.barrier("x", call.callers).wait(),
    "counter": lambda call: call.store.increment("x"),
    "compare-and-swap counter": swap,
    "registration": lambda call: hold(call.store.register(f"x/{call.caller}", b"")),
    "view": observe,
}


class Figures(NamedTuple):
    rate: float
    requests: float  # for each operation
    size: float  # the bytes of those requests and their responses
    rounds: float  # the mean operations of a caller, over those of the slowest


def measure(recipe, callers):
    sizes, done, figures = [], [0] * callers, []

    def counting(send):
        async def counted(self, request, *arguments, **options):
            response = await send(self, request, *arguments, **options)
            sizes.append(len(request) + len(response))
            return response

        return counted

    async def story(cluster, nodes):
        cluster._world.network.conditions(latency=(0.025, 0.025))

        async def repeat(store, caller):
            for number in count():
                await RECIPES[recipe](Call(store, caller, callers, number))
                done[caller] += 1

        async with AsyncExitStack() as stack:
            clients = [shoal.connect(URL) for _ in range(min(callers, CLIENTS_MAX))]
            stores = await asyncio.gather(*map(stack.enter_async_context, clients))
            await asyncio.gather(*(store.put("warm", b"") for store in stores))
            work = (repeat(stores[n % CLIENTS_MAX], n) for n in range(callers))
            tasks = [*map(asyncio.create_task, work)]
            await asyncio.sleep(1)  # Otherwise more operations would begin than end.
            sizes.clear()
            done[:] = [0] * callers
            began, least = cluster.now, {1: 20, 10: 5, 100: 1}[callers]
            while min(done) < least or cluster.now < began + 2:
                assert cluster.now < began + 90, f"a caller starves: {done}"
                assert not any(task.done() and task.result() for task in tasks)
                await asyncio.sleep(0.05)
            total = sum(done)
            rate, rounds = total / (cluster.now - began), total / callers / min(done)
            figures.append(Figures(rate, len(sizes) / total, sum(sizes) / total, rounds))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    with pytest.MonkeyPatch.context() as patch:
        for name in ("send_read", "send_write"):
            patch.setattr(ShoalBackend, name, counting(getattr(ShoalBackend, name)))
        with_servers(story)
    return figures[0]


@pytest.mark.simulation
@pytest.mark.parametrize("recipe", RECIPES)
def test_many_callers_get_as_much_done_as_one(recipe):
    one, ten, hundred = (measure(recipe, callers) for callers in (1, 10, 100))

    print(recipe, one, ten, hundred, sep="\n")
    for many in (ten, hundred):
        assert many.rate >= 0.8 * one.rate
        assert many.requests < 20
        assert many.rounds < 8
    assert ten.size < 8000
    # A reader lists the readers between itself and the nearest writer.
    assert hundred.size < (16_000 if recipe == "readers and writers" else 8000)
    # Work that is proportional to the number of callers would grow tenfold.
    assert hundred.requests < 4 * ten.requests
    assert hundred.size < 4 * ten.size


def test_readers_do_not_race_for_the_group_session():
    assert measure("shared lock", 10).requests < 6
