"""Programs that are clients of an `https://` URL."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from random import random
from uuid import uuid4

import shoal
from shoal import txn
from tests.runtime.testing.programs.servers import number, revision

URL, TLS = "https://store:7103", ("server.crt", "client.crt", "client.key")


async def orders() -> None:
    """Accepts an order only once it is stored."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            await asyncio.sleep(2 * random())
            order = f"orders/{uuid4().hex}"
            try:
                await store.put(order, b"book")
            except shoal.ShoalError:
                continue
            print("accepts", order)


async def receipts() -> None:
    """Promises a receipt only once its job is in the queue."""

    async def send(job: shoal.Job) -> None:
        print("sends", job.value.decode())

    async with shoal.connect(URL, tls=TLS) as store, asyncio.TaskGroup() as tasks:
        tasks.create_task(store.queue("mail").work(send))
        while True:
            await asyncio.sleep(4 * random())
            receipt = uuid4().hex
            with suppress(shoal.ShoalError):
                await store.queue("mail").put(receipt.encode())
                print("promises", receipt)


async def signups() -> None:
    """Repeats a write until it knows the outcome."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            user = f"users/{uuid4().hex}"
            while True:
                try:
                    await store.put(user, b"")
                    break
                except shoal.OutcomeUnknown:
                    continue  # It may have been lost.
                except shoal.NoAnswer:
                    await asyncio.sleep(0.5)
            print("accepts", user)
            await asyncio.sleep(2 * random())


async def vouchers() -> None:
    """Hands out a voucher only if it knows that its claim has won."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            await asyncio.sleep(2 * random())
            last = await store.get("issued")
            voucher = number(last) + 1
            try:
                await store.put("issued", b"%d" % voucher, if_revision=revision(last))
            except shoal.OutcomeUnknown:
                continue  # Another host may have it.
            except shoal.Conflict:
                continue
            print(voucher)


async def rooms() -> None:
    """Books the next room under a lock."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            with suppress(shoal.ShoalError):
                async with store.lock("rooms"):
                    room = number(await store.get("booked")) + 1
                    await store.put("booked", b"%d" % room)
                    print(room)
            await asyncio.sleep(4 * random())


async def sessions() -> None:
    """Recognises the user whom it has just logged in."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            await store.put(session := f"sessions/{uuid4().hex}", b"")
            await asyncio.sleep(2 * random())
            print("Welcome" if await store.get(session) else "Please log in")


async def serials() -> None:
    """Allocates numbers with a conditional write."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            last = await store.get("serial")
            with suppress(shoal.Conflict):
                await store.put("serial", b"%d" % (number(last) + 1), if_revision=revision(last))
                print(number(last) + 1)
            await asyncio.sleep(2 * random())


async def batches() -> None:
    """Reads the last batch's number only once it has the lock."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            with suppress(shoal.ShoalError):
                lock = store.lock("batches")
                async with lock:
                    batch = number(await store.get("batch")) + 1
                    await store.put("batch", b"%d" % batch)
                    print(batch)
            await asyncio.sleep(4 * random())


async def votes() -> None:
    """Repeats a write in a form that is applied at most once."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            voter = uuid4().hex
            while True:
                with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
                    ballot = txn.put(f"ballots/{voter}/{uuid4().hex}", b"")
                    await store.transact(txn.put(voter, b""), ballot, when=[txn.missing(voter)])
                    break
            print(len(await store.keys(f"ballots/{voter}/")), "ballot")
            await asyncio.sleep(2 * random())


async def newsletters() -> None:
    """The leader sends each issue at most once."""
    async with shoal.connect(URL, tls=TLS) as store:
        while True:
            with suppress(shoal.ShoalError):
                async with store.election("newsletter").lead():
                    while True:
                        issue = number(await store.get("sent")) + 1
                        await store.put("sent", b"%d" % issue)
                        print(issue)
                        await asyncio.sleep(1)


async def heartbeats(name: str) -> None:
    """Keeps a background task running through an outage."""

    async def beat() -> None:
        while True:
            with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
                await store.put(f"alive/{name}", b"")
                print("beats")
            await asyncio.sleep(2)

    async with shoal.connect(URL, tls=TLS) as store:
        await asyncio.wait([asyncio.create_task(beat())])
        await asyncio.Event().wait()
