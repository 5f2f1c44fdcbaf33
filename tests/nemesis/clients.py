"""The client workloads, which run on each host until they are killed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any

from tests.nemesis.history import REGISTERS, Notes
from tests.nemesis.reads import lagging
from tests.nemesis.stores import Nothing, Store, Unsure, WatchLost

#: Each client adds keys of its own here.
ADDED = "added/"

#: A client takes the first lock itself, and asks a server to take the second.
LOCK, SERVERS_LOCK = "lock", "servers-lock"

#: Seconds that a lock outlives its holder, and those that a client keeps it.
TTL, HOLDING = 2.0, 0.5

#: The maximum time between two requests of one client, in seconds.
PAUSE = 0.15

#: The number of writes that a client starts together.
BURST = 5

#: The number of clients that write a register and read it back while a server lags.
READERS = 2


class Clients:
    """The clients of one host.

    Args:

        store: The store that the clients use.
        name: The prefix of the clients' names, which is different after each restart of the host.
        notes: The file in which the clients record their history.
        rng: The source of random requests.
    """

    def __init__(self, store: Store, name: str, notes: Notes, rng: Random) -> None:
        self._store = store
        self._name = name
        self._notes = notes
        self._rng = rng
        self._values = count(1)

    async def run(self, folder: Path) -> None:
        """Run all workloads until the store stops."""
        async with asyncio.TaskGroup() as group:
            for work in (self._use_registers, self._add, self._burst, self._lock, self._watch):
                group.create_task(work())
            for _ in range(READERS):
                group.create_task(self._read_during_lag(folder))
            if fence := getattr(self._store, "fence", None):
                group.create_task(self._fence(fence))

    async def _read(self, key: str) -> tuple[str, int] | None:
        """Read a key and record the result. Return None if the key is absent or the read fails."""
        call = self._notes.call("read", key=key)
        try:
            found = await self._store.get(key)
        except Nothing:
            self._notes.note("nothing", call=call)
            return None
        self._notes.note("answer", call=call, answer=None if found is None else found[0])
        return found

    async def _write(
        self, kind: str, key: str, value: str, revision: int | None = None, **more: Any
    ) -> None:
        """Write a key and record the result."""
        call = self._notes.call(kind, key=key, value=value, **more)
        try:
            is_done = await self._store.put(key, value, revision)
        except Unsure:
            return
        except Nothing:
            self._notes.note("nothing", call=call)
            return
        self._notes.note("answer", call=call, answer=is_done)

    async def _pause(self) -> None:
        await asyncio.sleep(self._rng.uniform(0, PAUSE))

    async def _use_registers(self) -> None:
        while True:
            key, value = self._rng.choice(REGISTERS), f"{self._name}-{next(self._values)}"
            match self._rng.randrange(3):
                case 0:
                    await self._read(key)
                case 1:
                    await self._write("write", key, value)
                case _:
                    if seen := await self._read(key):
                        old, revision = seen
                        await self._write("compare", key, value, revision, old=old)
            await self._pause()

    async def _read_during_lag(self, folder: Path) -> None:
        while True:
            while lagging(folder):
                key = self._rng.choice(REGISTERS)
                await self._write("write", key, f"{self._name}-{next(self._values)}")
                await self._read(key)
                await asyncio.sleep(self._rng.uniform(0, 2 * PAUSE))
            await asyncio.sleep(0.5)

    async def _add(self) -> None:
        for number in count(1):
            await self._write("add", f"{ADDED}{self._name}-{number}", "", 0)
            await self._pause()

    async def _burst(self) -> None:
        """Start writes together, so that they share a log entry, and cancel one of them."""
        while True:
            keys = [f"{ADDED}{self._name}-burst-{next(self._values)}" for _ in range(BURST)]
            async with asyncio.TaskGroup() as group:
                writes = [group.create_task(self._write("add", key, "", 0)) for key in keys]
                await asyncio.wait(writes, timeout=self._rng.choice((0, 0.002, 0.1, 1)))
                self._rng.choice(writes).cancel()
            await asyncio.sleep(self._rng.uniform(0, 4 * PAUSE))

    async def _lock(self) -> None:
        while True:
            try:
                async with self._store.lock(LOCK, TTL) as lock:
                    until = time.monotonic() + HOLDING
                    while (asked := time.monotonic()) < until:
                        if lock.is_held:  # at some time after `asked`
                            self._notes.note("held", fencing=lock.fencing, asked=asked)
                        await asyncio.sleep(0.02)
            except (Nothing, Unsure):
                pass
            await self._pause()

    async def _fence(self, fence: Callable[[str], Awaitable[int]]) -> None:
        """Record the tokens with which the servers themselves hold their lock."""
        while True:
            asked = time.monotonic()
            with suppress(Unsure):
                self._notes.note("token", fencing=await fence(SERVERS_LOCK), asked=asked)
            await asyncio.sleep(self._rng.uniform(0, 4 * HOLDING))

    async def _watch(self) -> None:
        self._notes.note("watch")
        try:
            async for change in self._store.watch("register/"):
                self._notes.note(
                    "change", revision=change.revision, key=change.key, value=change.value
                )
        except WatchLost:
            self._notes.note("watch lost")
