"""Servers compare their copies of an object, and a copy that differs is not served."""

import asyncio

import pytest

import shoal
from shoal.runtime.node.readiness import why_not_ready
from shoal.testing.sim.nodes import SimulatedObjects
from tests.runtime.objects.shop import Shop, eventually
from tests.runtime.testing.support import simulate
from tests.support.objects import servers
from tests.support.objects.editions import Old
from tests.support.objects.serving import serve

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.mark.parametrize("hosts", [2, 3])
def test_an_idle_leader_that_differs_from_a_majority_stops_serving(monkeypatch, hosts):
    reports = []
    monkeypatch.setattr(SimulatedObjects, "on_defect", lambda _, message: reports.append(message))

    async def then(cluster):
        cores = [member.core for member in cluster._world.members.values()]
        async with shoal.Node("client", join=cluster.hosts) as node:
            shop = node.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            await asyncio.sleep(25)
            assert not reports
            cores.sort(
                key=lambda core: core.machine.store.raft.leader != core.machine.store.raft.id
            )
            cores[0].machine.store.replica.instances["shop"]._value.items["pen"] = 50
            await asyncio.sleep(35)
            flags = ["shoal_objects_diverged 1" in core.metrics() for core in cores]
            assert "'shop' has diverged at log index" in reports[0]
            if hosts == 2:
                assert flags == [True, True]
                assert await shop.call(Shop.add, "pen") == 51
                return
            assert flags == [True, False, False]
            assert cores[0].machine.store.raft.leader != cores[0].machine.store.raft.id
            assert ["differs" in why_not_ready(core) for core in cores] == [True, False, False]
            assert (
                await shop.call(Shop.stock, "pen") == await shop.stale.call(Shop.stock, "pen") == 1
            )
            assert await shop.call(Shop.add, "pen") == 2
            assert len((await node.status()).voters) == 3

    simulate(serve, hosts=hosts, seconds=5, then=then)


def test_among_many_objects_few_are_compared_but_a_changed_one_soon(monkeypatch):
    monkeypatch.setattr(SimulatedObjects, "on_defect", lambda *_: None)
    names = [f"shop{number:03}" for number in range(60)]

    async def test(nodes):
        await nodes.deploy(dict.fromkeys(names, Old))
        await asyncio.gather(*(nodes.shop(name).call(Old.sell, "a") for name in names))
        store = nodes[2].machine.store
        await asyncio.sleep(3)
        before = store.raft.last_index
        await asyncio.sleep(70)
        assert store.raft.last_index - before < 300  # three rounds of 21 checks and their reports
        store.replica.instances[names[-1]]._value.sales["a"] = 5
        await nodes.shop(names[-1]).call(Old.sell, "b")
        await asyncio.sleep(15)
        assert "differs" in nodes[2].why_not_ready()

    servers.simulate(test)
