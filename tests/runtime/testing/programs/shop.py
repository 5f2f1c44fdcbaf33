"""Programs that deal with money and goods."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import choice, random, randrange

import shoal
from kvstore.commands import Check, Put
from tests.runtime.testing.programs.servers import number, revision, server
from tests.runtime.testing.programs.work import fill


async def bank(name: str) -> None:
    """Moves money between two accounts."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.StoreRefused):
                async with node.lock("bank", ttl=2.0):
                    one, other = await node.get("accounts/a"), await node.get("accounts/b")
                    a, b = number(one, start=50), number(other, start=50)
                    print(a + b)
                    amount = 1 if a > 0 else -a
                    await node.transact(
                        Put("accounts/a", b"%d" % (a - amount), cas=revision(one)),
                        Put("accounts/b", b"%d" % (b + amount), cas=revision(other)),
                    )
            await asyncio.sleep(5 * random())


async def payments(name: str) -> None:
    """Charges each order. The bank deduplicates charges by their number."""
    async with server(name) as node:
        await fill(node, "orders")
        while True:
            with suppress(shoal.LockLost):
                async with node.lock("payments", ttl=2.0):
                    for order in await node.list("orders/"):
                        charge = order.key.removeprefix("orders/")
                        print("order", order.key, "charge", charge)
                        await node.delete(order.key)
                        await asyncio.sleep(2 * random())
            await asyncio.sleep(4 * random())


async def trips(name: str) -> None:
    """Books a flight and a hotel; where there is no hotel, it cancels the flight."""
    async with server(name) as node:
        await fill(node, "trips", b"wanted")
        while True:
            with suppress(shoal.LockLost, shoal.Conflict):
                async with node.lock("trips", ttl=2.0):
                    for trip in await node.list("trips/"):
                        match trip.value:
                            case b"wanted":
                                print(trip.key, "flight")
                                found = choice((b"hotel", b"no hotel"))
                                await node.put(trip.key, found, if_revision=trip.mod_revision)
                            case b"hotel" | b"no hotel":
                                print(trip.key, trip.value.decode())
                                await node.put(trip.key, b"done", if_revision=trip.mod_revision)
                            case _:
                                continue
                        await asyncio.sleep(random())
            await asyncio.sleep(4 * random())


async def cards(name: str) -> None:
    """Makes payments of thirty with cards that have a balance of one hundred."""
    async with server(name) as node:
        while True:
            card = f"cards/{randrange(40)}"
            seen = await node.get(card)
            left = number(seen, start=100) - 30
            if left >= 0:
                paid = await node.transact(
                    Put(card, b"%d" % left), when=[Check(card, "mod", "=", revision(seen))]
                )
                if paid.branch:
                    print(card)
            await asyncio.sleep(0.2 * random())
