"""Programs that elect a leader or hold a lock."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from itertools import count

import shoal
from kvstore.commands import Put
from tests.runtime.testing.programs.servers import number, revision, server


async def jobs(name: str) -> None:
    """A leader does numbered jobs, each once."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.Conflict):
                async with node.lock("jobs", ttl=2.0):
                    while True:
                        last = await node.get("done")
                        job = number(last) + 1
                        await node.put("done", b"%d" % job, if_revision=revision(last))
                        print(job)
                        await asyncio.sleep(1.0)


async def invoices(name: str) -> None:
    """The lock's holder assigns the next invoice numbers."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.Conflict):
                async with node.lock("invoices", ttl=2.0):
                    for _ in range(5):
                        last = await node.get("invoice")
                        invoice = number(last) + 1
                        await node.put("invoice", b"%d" % invoice, if_revision=revision(last))
                        print(invoice)
                        await asyncio.sleep(0.2)
            await asyncio.sleep(1.0)


async def heir(name: str) -> None:
    """A leader counts in memory, continuing from the previous leader's count."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.Conflict):
                async with node.lock("leader", ttl=2.0):
                    last = await node.get("count")
                    seen = revision(last)
                    for next_number in count(number(last) + 1):
                        written = await node.put("count", b"%d" % next_number, if_revision=seen)
                        seen = written.mod_revision
                        print(next_number)
                        await asyncio.sleep(1.0)


async def standby(name: str) -> None:
    """One host is active; a standby takes over only after that host has stopped."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost):
                async with node.lock("worker", ttl=2.0) as lock:
                    term = lock.fencing
                    while lock.is_held:
                        print(term, name, "works")
                        await asyncio.sleep(0.5)


async def lease(name: str) -> None:
    """Holds leadership for three seconds at a time, using a key with that TTL."""
    async with server(name) as node:
        while True:
            until = time.monotonic() + 3.0
            try:
                term = await node.put("leader", name.encode(), if_revision=0, ttl=3.0)
            except shoal.Conflict:
                await asyncio.sleep(0.5)
                continue
            while time.monotonic() < until:
                print(term.create_revision, name, "leads")
                await asyncio.sleep(0.5)


async def primary(name: str) -> None:
    """Elects one primary, which all hosts follow."""
    async with server(name) as node:

        async def follow() -> None:
            async for event in node.watch("primary"):
                print(name, "follows", event.entry.value.decode() if event.entry else "nobody")

        async def lead() -> None:
            while True:
                with suppress(shoal.LockLost, shoal.Conflict):
                    async with node.lock("promotion", ttl=2.0):
                        last = await node.get("primary")
                        ours = await node.put("primary", name.encode(), if_revision=revision(last))
                        try:
                            await asyncio.Event().wait()  # serves until it leads no more
                        finally:
                            await node.delete("primary", if_revision=ours.mod_revision)
                await asyncio.sleep(1.0)

        await asyncio.gather(follow(), lead())


async def reports(name: str) -> None:
    """Writes a report for every five-second interval, on any available host."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.Conflict):
                async with node.lock("reports", ttl=2.0):
                    while True:
                        last = await node.get("reported")
                        due = number(last) + 5 if last else int(time.time())
                        await asyncio.sleep(due - time.time())
                        print(due)
                        await node.put("reported", b"%d" % due, if_revision=revision(last))


async def upgrade(name: str) -> None:
    """Migrates the data through successive versions, applying each step once."""
    async with server(name) as node:
        while True:
            with suppress(shoal.LockLost, shoal.StoreRefused):
                async with node.lock("upgrade", ttl=2.0):
                    last = await node.get("version")
                    if (version := number(last) + 1) > 30:
                        break
                    data = number(await node.get("data"), start=100)
                    await asyncio.sleep(1.0)  # converts
                    await node.transact(
                        Put("data", b"%d" % (data + version)),
                        Put("version", b"%d" % version, cas=revision(last)),
                    )
            await asyncio.sleep(1.0)
        print(number(await node.get("data")))
        await asyncio.Event().wait()
