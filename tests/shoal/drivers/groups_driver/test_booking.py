"""`examples/sharding/booking.py` under racing front ends, lost replies and restarts."""

import asyncio
from random import Random

import pytest

from examples.sharding import booking
from raft.statemachine import Settings
from shoal.drivers import GroupsDriver
from tests.support.groups_drivers import Hosts
from tests.support.raft_drivers import virtual

NAMES = list("abcde")


@pytest.mark.slow
@virtual
async def test_each_request_gets_its_own_seats_once(cluster, monkeypatch):
    async def call(host, method, *arguments):
        await asyncio.sleep(rng.random() / 100)
        result = await getattr(hosts[host], method)(*arguments)
        if rng.random() < 0.3:
            raise ConnectionResetError("the reply was lost")
        return result

    async def buy(request):
        while True:
            try:
                return await rng.choice(front_ends).buy("gala", f"request {request}", 1)
            except ConnectionError:
                await asyncio.sleep(0.1)

    monkeypatch.setattr(
        "tests.support.groups_drivers.GroupsDriver",
        lambda _, *arguments, **options: GroupsDriver(booking.make, *arguments, **options),
    )
    rng = Random(1)
    front_ends = [booking.FrontEnd(NAMES, (NAMES * 2)[at : at + 3], call) for at in range(5)]
    settings = Settings(snapshot_entries=5)
    async with Hosts(names=NAMES, groups=[booking.CATALOGUE], settings=settings) as hosts:
        sales = await asyncio.gather(*map(buy, range(20)))
        for name in NAMES:
            await hosts.restart(name)

        assert sorted(sales) == sorted(f"seats {seat} to {seat}" for seat in range(1, 21))
        assert await asyncio.gather(*map(buy, range(20))) == sales
        assert sum("concert/gala" in hosts[name].status().groups for name in NAMES) == 3


def test_a_concert_refuses_bad_commands_and_forgets_old_results(monkeypatch):
    monkeypatch.setattr(booking, "RESULTS_MAX", 2)
    concert = booking.Concert()

    assert {concert.apply(1, each) for each in (b"\xff", b"x 0", b" 1")} == {b"bad command"}
    for request in b"x 1", b"y 1", b"z 1":
        concert.apply(1, request)
    assert list(concert.results) == ["y", "z"]
