"""A view refuses async callbacks, which it would not await."""

import pytest

import kvstore as kv
from raft.statemachine import MemoryStorage
from shoal import DriverCoordinator
from tests.support.raft_drivers import alone, virtual


async def never(_):
    return False


@pytest.mark.slow
@virtual
async def test_an_async_decoder_or_predicate_is_refused(cluster):
    async with alone(kv.Replica(), MemoryStorage()) as server, DriverCoordinator(server) as store:
        with pytest.raises(TypeError, match="`decode` must be a plain function"):
            store.view("a/", decode=never)
        async with store.view("a/") as view:
            with pytest.raises(TypeError, match="`predicate` must be a plain function"):
                await view.wait_for(never)
