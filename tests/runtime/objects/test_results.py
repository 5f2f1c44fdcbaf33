"""The results that servers cache for retries are bounded in bytes."""

import asyncio
from dataclasses import dataclass

import pytest

import shoal
from shoal.node.state.limits import RESPONSE_BYTES
from tests.runtime.objects.shop import eventually
from tests.runtime.testing.support import simulate

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Printer:
    @shoal.writes
    def page(self) -> bytes:
        return bytes(3 << 20)


async def serve(name):
    async with shoal.Node(name, directory="data", replicated={"a": Printer, "b": Printer}):
        await asyncio.Event().wait()


def test_all_objects_share_one_limit_but_every_caller_gets_its_result():
    async def then(cluster):
        (member,) = cluster._world.members.values()
        async with shoal.Node("client", join=cluster.hosts) as node:
            handles = [node.replicated(name, Printer) for name in "aabbb"]
            pages = await asyncio.gather(*(eventually(it.call, Printer.page) for it in handles))
            assert set(map(len, pages)) == {3 << 20}
            await asyncio.sleep(2)
            instances = member.core.machine.store.replica.instances.values()
            cached = [result for each in instances for result in each._results.values()]
            assert sum(map(len, cached)) <= RESPONSE_BYTES

    simulate(serve, hosts=1, seconds=3, then=then)
