"""Replicated objects through `shoal.connect`, whose client does not join the cluster."""

import asyncio

import pytest

import shoal
import shoal.sync
from shoal.base.net.addresses import format_address
from tests.runtime.objects.shop import Shop

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_remote_clients_call_commands_and_reads(tmp_path):
    options = {"directory": tmp_path, "bind": "127.0.0.1:0", "replicated": {"shop": Shop}}
    with shoal.sync.Node("n1", **options) as server:
        url = f"shoal://{format_address(server.address)}"

        async def call_concurrently():
            async with shoal.connect(url) as client:
                shop = client.replicated("shop", Shop)
                return await asyncio.gather(*(shop.call(Shop.add, "pen") for _ in range(5)))

        assert sorted(asyncio.run(call_concurrently())) == [1, 2, 3, 4, 5]
        with shoal.sync.connect(url) as client:
            shop = client.replicated("shop", Shop)
            assert shop.call(Shop.add, "pen", 2) == 7
            assert shop.call(Shop.stock, "pen") == shop.stale.call(Shop.stock, "pen") == 7
        assert server.replicated("shop", Shop).call(Shop.stock, "pen") == 7
