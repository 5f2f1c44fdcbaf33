"""Programs that share work."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from itertools import count
from random import choice, random
from uuid import uuid4

import shoal
from kvstore.commands import Put
from tests.runtime.testing.programs.servers import number, revision, server


async def fill(node: shoal.Node, prefix: str, value: bytes = b"") -> None:
    """Create thirty keys, only once."""
    with suppress(shoal.StoreRefused):
        tasks = [Put(f"{prefix}/{task:02}", value) for task in range(30)]
        await node.transact(Put(f"filled/{prefix}", b"", cas=0), *tasks)


async def queue(name: str) -> None:
    """All hosts process one queue without losing a task."""
    async with server(name) as node:
        await fill(node, "tasks")
        while True:
            if tasks := await node.list("tasks/"):
                task = choice(tasks)
                await asyncio.sleep(5 * random())  # works
                print(task.key)
                await node.delete(task.key)
            else:
                await asyncio.sleep(1.0)


async def mailer(name: str) -> None:
    """Every host writes letters, and one host sends them."""
    async with server(name) as node:

        async def write() -> None:
            for _ in range(10):
                letter = uuid4().hex[:8]
                await node.put(f"letters/{letter}", b"Dear customer")
                print("written", letter)
                await asyncio.sleep(3 * random())

        async def send() -> None:
            while True:
                with suppress(shoal.LockLost):
                    async with node.lock("post", ttl=2.0):
                        async for event in node.watch_all("letters/"):
                            if event.entry is not None:
                                print("sent", event.key.removeprefix("letters/"))
                                await node.delete(event.key)

        await asyncio.gather(write(), send())


async def questions(name: str) -> None:
    """Each host sends a request to another, and awaits the response before the next."""
    async with server(name) as node:

        async def answer() -> None:
            async for event in node.watch_all(f"questions/{name}/"):
                if event.entry is not None:
                    question = event.key.rpartition("/")[2]
                    await node.put(f"answers/{question}", b"yes")
                    await node.delete(event.key)

        async def ask() -> None:
            for asked in count():
                question = uuid4().hex[:8]
                to = f"n{asked % 3 + 1}"
                await node.put(f"questions/{to}/{question}", b"Are you there?")
                async for event in node.watch(f"answers/{question}"):
                    if event.entry is not None:
                        break
                print(name, int(time.time()))
                await asyncio.sleep(4 * random())

        await asyncio.gather(answer(), ask())


async def shards(name: str) -> None:
    """Divides six shards among the servers; each shard maintains a counter."""
    async with server(name) as node:
        while True:
            alive = sorted(peer.name for peer in node.members)
            for shard in range(6):
                if alive[shard % len(alive)] == name:
                    last = await node.get(f"shards/{shard}")
                    following = number(last) + 1
                    with suppress(shoal.Conflict):
                        await node.put(
                            f"shards/{shard}", b"%d" % following, if_revision=revision(last)
                        )
                        print(shard, following)
            await asyncio.sleep(2.0)
