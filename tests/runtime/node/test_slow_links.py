"""Servers on slow links keep their leader, and copy data about as fast as the link allows."""

import asyncio
from random import Random

import pytest

from tests.support.simulated_store import with_servers
from tests.support.waiting import until

pytestmark = pytest.mark.slow

RATE = 125_000


@pytest.fixture(autouse=True)
def real_timeouts(monkeypatch):
    monkeypatch.setattr("shoal.testing.sim.nodes.TIMEOUT_MAX", 30.0)


def terms(nodes):
    return {node.machine.store.raft.term for node in nodes.values()}


async def applied_everywhere(nodes):
    rafts = [node.machine.store.raft for node in nodes.values()]
    await until(lambda: all(raft.applied_index == rafts[0].last_index for raft in rafts), 0.1)


@pytest.mark.parametrize(("count", "size"), [(1, 500_000), (200, 2500)])
def test_large_writes_on_the_leaders_slow_link_cause_no_election(count, size):
    async def story(cluster, nodes):
        (name, leader), *_ = nodes.items()
        before, began = terms(nodes), cluster.now
        cluster.throttle(name, RATE)

        values = (Random(number).randbytes(size) for number in range(count))
        await asyncio.gather(*(leader.put(f"k{n}", value) for n, value in enumerate(values)))
        await applied_everywhere(nodes)

        useful = 2 * count * size
        assert terms(nodes) == before
        assert cluster.now - began < 1.5 * useful / RATE
        assert cluster._world.network.links[name][0].bytes < 1.2 * useful

    with_servers(story)


def test_a_large_value_crosses_a_clients_slow_link_once():
    async def story(cluster, nodes):
        _, (name, follower), _ = nodes.items()
        value, began = Random(1).randbytes(500_000), cluster.now
        cluster.throttle(name, RATE // 2)
        sent, _ = cluster._world.network.links[name]

        await follower.put("k", value)

        assert sent.bytes < 1.2 * len(value)
        assert (await follower.get("k")).value == value
        assert cluster.now - began < 1.5 * 3 * len(value) / (RATE // 2)

    with_servers(story)
