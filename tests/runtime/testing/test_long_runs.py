"""A killed process keeps no replica, and runs no clean-up code."""

import asyncio
import gc
import tracemalloc

import pytest

import shoal
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.slow

SIZE = 4_000_000


def test_memory_does_not_grow_by_a_replica_for_each_kill():
    used, cleaned = [], []

    async def main(name):
        try:
            async with shoal.Node(name, directory="data", expect=1) as node:
                if await node.get("0") is None:
                    for number in range(200):
                        await node.put(str(number), bytes(SIZE // 200))
                gc.collect()
                used.append(tracemalloc.get_traced_memory()[0])
                await asyncio.Event().wait()
        finally:
            cleaned.append(name)

    def check(_):
        assert not cleaned

    tracemalloc.start()
    try:
        simulate(main, *(Fault(at, "process", "n1", 0.1) for at in range(10, 40, 5)), then=check)
    finally:
        tracemalloc.stop()

    assert len(used) == 7
    assert used[-1] - used[1] < SIZE
