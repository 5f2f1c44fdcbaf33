"""Programs that maintain a local copy of stored data."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from itertools import count
from random import random
from uuid import uuid4

import shoal
from tests.runtime.testing.programs.servers import revision, server


async def reload(name: str) -> None:
    """Reloads the configuration whenever it changes."""
    async with server(name) as node:

        async def change() -> None:
            for _ in range(10):
                await node.put("configuration", uuid4().hex.encode())
                await asyncio.sleep(3 * random())

        async def follow() -> None:
            async for event in node.watch("configuration"):
                if event.entry is not None:
                    await asyncio.sleep(0.5 * random())  # opens connections
                    print(name, event.entry.value.decode())

        await asyncio.gather(change(), follow())


async def registry(name: str) -> None:
    """Registers a service, and tracks the other available services."""
    async with server(name) as node:

        async def register() -> None:
            while True:
                await node.put(f"services/{name}", name.encode(), ttl=3.0)
                await asyncio.sleep(1.0)

        async def follow() -> None:
            services = set()
            async for event in node.watch_all("services/"):
                if event.entry is None:
                    services.discard(event.key)
                else:
                    services.add(event.key)
                print(name, *sorted(services))

        await asyncio.gather(register(), follow())


async def logins(name: str) -> None:
    """Stores logins so that the next request recognises the user."""
    async with server(name) as node:
        while True:
            session = f"sessions/{uuid4().hex}"
            await node.put(session, b"", ttl=60.0)
            known = await node.get(session)
            print("Please log in" if known is None else "Welcome")
            await asyncio.sleep(2 * random())


async def flags(name: str) -> None:
    """Updates this host's setting in a shared document."""
    async with server(name) as node:
        for version in count():
            seen = await node.get("flags")
            while True:
                document = json.loads(seen.value) if seen else {}
                document[name] = version
                with suppress(shoal.Conflict):
                    await node.put(
                        "flags", json.dumps(document).encode(), if_revision=revision(seen)
                    )
                    break
                seen = await node.get("flags")
            stored = await node.get("flags")
            print(stored is not None and json.loads(stored.value)[name] == version)
            await asyncio.sleep(random())
