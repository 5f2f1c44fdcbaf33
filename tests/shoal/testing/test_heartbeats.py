"""The simulator omits heartbeats, but no program waits for an omitted heartbeat."""

import asyncio
import time
from itertools import count

import pytest

import shoal
from shoal.testing.sim.fault_plan import Fault
from tests.shoal.testing.support import simulate

pytestmark = pytest.mark.slow

#: Longer than a few round trips and disk syncs, and much shorter than the heartbeat interval.
PROMPT = 0.06


def node_of(name, address, others):
    return shoal.Node(name, directory=name, bind=address, join=others, expect=3)


def delays(cluster):
    found = [float(each) for each in cluster.found(r"took (\S+)")]
    assert len(found) > 50
    return found


def test_a_follower_reads_promptly_after_a_renewal():
    async def main(name, address, *others):
        async with node_of(name, address, others) as node, node.lock(name, ttl=2.0):
            await asyncio.sleep(5)
            if (await node.status()).leader == name:  # the leader's reads would cause heartbeats
                await asyncio.Future()
            while True:
                began = time.monotonic()
                await node.get("key")
                print("took", time.monotonic() - began)
                await asyncio.sleep(0.017)

    assert max(delays(simulate(main, hosts=3, seconds=20))) < PROMPT


def test_a_follower_notifies_a_watch_promptly():
    async def write(node):
        await asyncio.sleep(5)
        while True:
            await node.put("key", repr(time.monotonic()).encode())
            await asyncio.sleep(0.7)

    async def main(name, address, *others):
        async with node_of(name, address, others) as node, asyncio.TaskGroup() as group:
            if name == "n1":
                group.create_task(write(node))
            async for event in node.watch("key"):
                print("took", time.monotonic() - float(event.entry.value))

    assert max(delays(simulate(main, hosts=3, seconds=30))) < PROMPT


def test_writes_in_place_of_heartbeats_cause_no_election():
    async def main(name, address, *others):
        async with node_of(name, address, others) as node:
            await asyncio.sleep(5)  # until every server has received the first leader's term
            for number in count():
                await node.put(name, b"")
                print("term", node.machine.store.raft.term)
                await asyncio.sleep(number % 13 * 0.1)

    assert len(set(simulate(main, hosts=3, seconds=60).found(r"term (\d+)"))) == 1


def test_a_read_that_a_partition_lost_is_retransmitted_despite_frequent_writes(seed):
    async def main(name, address, *others):
        async with node_of(name, address, others) as node:
            while name == "n1":
                await node.put("key", b"")
                await asyncio.sleep(0.1)
            if name == "n2":
                await asyncio.sleep(10.01 - asyncio.get_running_loop().time())
                began = time.monotonic()
                await node.get("key")
                print("took", time.monotonic() - began)
            await asyncio.Future()

    cluster = simulate(main, Fault(10.0, "cut", "n2", 0.02), hosts=3, seconds=20, seed=seed)

    (took,) = cluster.found(r"took (\S+)")
    assert 0.01 < float(took) < 1.0
