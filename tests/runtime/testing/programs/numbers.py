"""Programs that maintain counters and allocate numbers and names."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from random import random

import shoal
from tests.runtime.testing.programs.servers import number, revision, server


async def counter(name: str) -> None:
    """Allocates numbers that are unique across all hosts."""
    async with server(name) as node:
        while True:
            last = await node.get("count")
            taken = number(last) + 1
            with suppress(shoal.Conflict):
                await node.put("count", b"%d" % taken, if_revision=revision(last))
                print(taken)
            await asyncio.sleep(2 * random())


async def tickets(name: str) -> None:
    """Reserves ten numbers at a time, and issues them without further requests."""
    async with server(name) as node:
        while True:
            last = await node.get("reserved")
            first = number(last)
            try:
                await node.put("reserved", b"%d" % (first + 10), if_revision=revision(last))
            except shoal.Conflict:
                continue
            for ticket in range(first, first + 10):
                print(ticket)
                await asyncio.sleep(random())


async def accounts(name: str) -> None:
    """Gives each customer the next name that is free."""
    async with server(name) as node:
        for customer in count():
            free = len(await node.keys("accounts/"))
            with suppress(shoal.Conflict):
                owner = f"{name} {customer}".encode()
                await node.put(f"accounts/user{free}", owner, if_revision=0)
                print(f"user{free}")
            await asyncio.sleep(2 * random())


async def visits(name: str) -> None:
    """Each server counts its visitors, and resumes the count after a restart."""
    async with server(name) as node:
        last = await node.get(f"visits/{name}")
        for visitor in count(number(last) + 1):
            await node.put(f"visits/{name}", b"%d" % visitor)
            print(name, visitor)
            await asyncio.sleep(2 * random())


async def journal(name: str) -> None:
    """Every host appends to one journal and reads all of its lines."""
    async with server(name) as node:
        read = ""
        while True:
            lines = await node.list("journal/")
            for line in lines:
                if line.key > read:
                    read = line.key
                    print(name, read)
            if len(lines) < 60:
                with suppress(shoal.Conflict):
                    await node.put(f"journal/{len(lines):04}", name.encode(), if_revision=0)
            await asyncio.sleep(2 * random())
