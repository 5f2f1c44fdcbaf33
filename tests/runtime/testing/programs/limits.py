"""Programs that limit concurrency or rates."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from itertools import cycle
from random import random
from uuid import uuid4

import shoal
from kvstore.commands import Put
from kvstore.durations import seconds
from tests.runtime.testing.programs.servers import number, revision, server


async def licences(name: str) -> None:
    """At most two hosts use a licence at a time."""
    async with server(name) as node:
        while True:
            last = await node.get("licences")
            if len(await node.list("users/")) < 2:
                with suppress(shoal.StoreRefused):
                    await node.transact(
                        Put("licences", uuid4().bytes, cas=revision(last)),
                        Put(f"users/{name}", b"", ttl=seconds(5)),
                    )
                    print(len(await node.list("users/")))
                    await asyncio.sleep(2 * random())  # uses it
                    await node.delete(f"users/{name}")
            await asyncio.sleep(random())


async def rate(name: str) -> None:
    """Limits all hosts together to three messages in ten seconds."""
    async with server(name) as node:
        while True:
            window = int(time.time()) // 10
            for message in range(3):
                with suppress(shoal.Conflict):
                    await node.put(f"sent/{window}/{message}", b"", if_revision=0, ttl=60.0)
                    print(window)
                    break
            await asyncio.sleep(4 * random())


async def rounds(name: str) -> None:
    """No host begins a round before all hosts have finished the previous round."""
    async with server(name) as node:
        last = await node.get(f"rounds/{name}")
        ended = number(last)
        while True:
            others = await node.list("rounds/")
            if ended == 0 or sum(number(other) >= ended for other in others) == 3:
                print(name, ended + 1)
                await asyncio.sleep(random())  # works
                ended += 1
                await node.put(f"rounds/{name}", b"%d" % ended)
            await asyncio.sleep(0.5)


async def maintenance(name: str) -> None:
    """Takes one server at a time out of service, and restores it before the next."""
    async with server(name) as node:
        while True:
            out = await node.get("out")
            if out is None:
                with suppress(shoal.Conflict):
                    out = await node.put("out", name.encode(), if_revision=0)
            if out is not None and out.value == name.encode():
                print(name, "out")
                await asyncio.sleep(3 * random())  # installs
                print(name, "back")
                await node.delete("out", if_revision=out.mod_revision)
            await asyncio.sleep(2 * random())


async def exports(name: str) -> None:
    """Runs two exports at a time, each in a separate slot."""
    async with server(name) as node:

        async def export(slot: int) -> None:
            print(name, "uses slot", slot)
            try:
                await asyncio.sleep(4 * random())
            finally:
                print(name, "leaves slot", slot)

        for slot in cycle((1, 2)):
            with suppress(shoal.LockLost):
                async with node.lock(f"slots/{slot}", ttl=2.0):
                    await export(slot)
