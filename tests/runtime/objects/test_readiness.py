"""A deploy that waits only for each server to be ready loses no call, and does not get stuck."""

import asyncio
from dataclasses import dataclass
from unittest.mock import patch

import pytest

import shoal
from shoal.runtime.node.objects.housekeeping import Housekeeping
from tests.support.objects.editions import Edited, Old
from tests.support.objects.servers import simulate

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Latest(Edited):
    version = min_version = 2


def test_a_server_is_not_ready_until_it_has_published_its_classes():
    async def test(servers):
        with (
            patch.object(Housekeeping, "_publish"),
            pytest.raises(AssertionError, match="publishing its replicated classes"),
        ):
            await servers.deploy({"shop": Edited}, [1])

    simulate(test)


def test_a_ready_server_may_stop_at_once():
    async def test(servers):
        await servers.deploy({"shop": Edited})
        await servers[3].close()
        assert await servers.shop().call(Old.sell, "a") == 2

    simulate(test)


def test_a_new_object_that_lacks_version_1_does_not_stop_its_own_deploy():
    async def test(servers):
        await servers.deploy({"shop": Old, "new": Latest})
        assert await servers.shop("new").call(Old.sell, "a") == 2
        await servers.shop("new").delete()
        assert await servers.shop("new").call(Old.sell, "b") == 2
        assert await servers.shop("new").call(Old.all) == {"b": 2}

    simulate(test)


def test_a_server_that_cannot_run_an_object_in_use_stops_the_deploy():
    async def test(servers):
        await servers.shop().call(Old.sell, "a")
        with pytest.raises(AssertionError, match="version 1 is active"):
            await servers.deploy({"shop": Latest})

    simulate(test)


def test_a_full_store_does_not_stop_a_deploy():
    async def test(servers):
        with pytest.raises(shoal.QuotaExceeded):  # noqa: PT012
            for number in range(1000):
                await servers[1].put(f"{number}", bytes(50))
        await servers.deploy({"shop": Edited, "new": Old})
        assert await servers.shop().call(Old.sell, "a") == 2
        assert await servers.shop("new").call(Old.sell, "a") == 1

    simulate(test, quota=10_000)


@pytest.mark.parametrize("uptime", [None, 0, 0.5, 5])
def test_a_server_without_a_quorum_stops_promptly(uptime):
    async def test(servers):
        await servers.shop().call(Old.sell, "a")
        await servers[2].close()
        await servers[3].close()
        call = asyncio.create_task(servers.shop().call(Old.sell, "b"))
        await asyncio.sleep(0.1)
        if uptime is not None:
            await servers[1].close()
            await servers.start(1, {"shop": Old})
            await asyncio.sleep(uptime)
        async with asyncio.timeout(3):
            await servers[1].close()
        with pytest.raises(shoal.ShoalError):
            await call

    simulate(test)
