"""A caller waits for an object to change."""

import asyncio
from itertools import pairwise

import pytest

import shoal
import shoal.sync
from shoal.runtime.node.objects import handle, watches
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.objects.shop import Shop, eventually
from tests.runtime.testing.support import simulate
from tests.support.objects.serving import serve

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_a_watch_sends_no_request_until_its_result_changes(monkeypatch):
    reads, send = [], handle.Caller.send

    def counted(self, method, *args, **options):
        reads.append(method.name)
        return send(self, method, *args, **options)

    monkeypatch.setattr(handle.Caller, "send", counted)

    async def then(cluster):
        async with shoal.Node("client", join=cluster.hosts) as node:
            shop = node.replicated("shop", Shop)
            with pytest.raises(TypeError, match=r"Shop\.add is a command"):
                shop.watch(Shop.add, "pen")
            stocks = shop.watch(Shop.stock, "pen")
            assert await anext(stocks) == 0
            waiting = asyncio.ensure_future(anext(stocks))
            await eventually(shop.call, Shop.add, "ink")
            await asyncio.sleep(1.5 * watches.WAIT)
            assert (waiting.done(), reads.count("stock")) == (False, 3)
            await shop.call(Shop.add, "pen", 2)
            added_at = cluster.now
            assert await waiting == 2
            assert cluster.now - added_at < 0.3

    simulate(serve, hosts=3, seconds=5, then=then)


@pytest.mark.parametrize("kind", ["power", "cut"])
def test_a_watch_outlives_its_server(kind):
    async def then(cluster):
        async def restock():
            while True:
                await shop.call(Shop.add, "pen")
                await asyncio.sleep(1)

        async with shoal.Node("client", join=cluster.hosts) as node:
            shop, seen = node.replicated("shop", Shop), []
            running = asyncio.create_task(cluster.run(serve, virtual_minutes=1))
            task = asyncio.create_task(restock())
            async for stock in shop.watch(Shop.stock, "pen"):
                seen.append((stock, cluster.now))
                if running.done():
                    break
            task.cancel()
        for (before, began), (after, ended) in pairwise(seen):
            assert after > before
            assert ended - began < 10

    faults = [Fault(6.0 + 17 * n, kind, f"n{n + 1}", 13.0) for n in range(3)]
    simulate(serve, *faults, hosts=3, seconds=5, then=then)


def test_the_blocking_handle_watches_too(tmp_path):
    options = {"bind": "127.0.0.1:0", "replicated": {"shop": Shop}}
    with shoal.sync.Node("n1", directory=tmp_path, **options) as node:
        shop = node.replicated("shop", Shop)
        stocks = shop.watch(Shop.stock, "pen")
        assert next(stocks) == 0
        with pytest.raises(TimeoutError), shoal.sync.timeout(0.05):
            next(stocks)
        stocks = shop.watch(Shop.stock, "pen")
        assert next(stocks) == 0
        shop.call(Shop.add, "pen")
        assert next(stocks) == 1
        shop.accept_replay()
