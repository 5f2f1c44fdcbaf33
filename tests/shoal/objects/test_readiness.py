"""A deploy that waits only for each server to be ready loses no call, and does not get stuck."""

import asyncio
from dataclasses import dataclass, field
from datetime import date
from unittest.mock import patch

import pytest

import shoal
from shoal.node.objects.housekeeping import Housekeeping
from shoal.testing.runner.decorator import Failed, play
from tests.support.objects.editions import Edited, Old

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

NUMBERS = (1, 2, 3)


@dataclass
class Latest(Edited):
    version = min_version = 2


class Servers(dict):
    """Three nodes on the simulated host of the test, by number."""

    async def start(self, number, replicated, **options):
        join = [f"127.0.1.2:{7000 + it}" for it in NUMBERS if it != number]
        options |= {"bind": f"127.0.1.2:{7000 + number}", "join": join, "replicated": replicated}
        self[number] = shoal.Node(f"s{number}", directory=f"{number}", expect=3, **options)
        await self[number].start()

    async def wait_ready(self, *numbers):
        for _ in range(1000):
            if not (reason := " ".join(filter(None, (self[it].why_not_ready() for it in numbers)))):
                return
            await asyncio.sleep(0.01)
        raise AssertionError(reason)

    async def deploy(self, replicated, numbers=NUMBERS):
        for number in numbers:
            await self[number].close()
            await self.start(number, replicated)
            await self.wait_ready(number)

    def shop(self, name="shop"):
        return self[1].replicated(name, Old)


def simulate(test, cls=Old, **options):
    async def run(cluster):
        await cluster.run(lambda: None, virtual_minutes=0)
        servers = Servers()
        await asyncio.gather(*(servers.start(it, {"shop": cls}, **options) for it in NUMBERS))
        await servers.wait_ready(*NUMBERS)
        await test(servers)
        await asyncio.gather(*(it.close() for it in servers.values()))

    try:
        play(run, 1, ["n1"], planned=())
    except Failed as failed:
        raise failed.__cause__ from None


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


def test_a_restart_on_another_day_is_no_change_of_format():
    def edition(day):
        @dataclass
        class Dated(Old):
            opened: date = field(default_factory=lambda: date(2026, 1, day))

        return Dated

    async def test(servers):
        await servers.shop().call(Old.sell, "a")
        await servers.deploy({"shop": edition(2)}, [2])
        assert await servers.shop().call(Old.sell, "b") == 1

    simulate(test, edition(1))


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
