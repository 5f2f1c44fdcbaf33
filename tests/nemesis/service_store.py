"""The clients' store interface for `service/`.

Reads, plain writes and `fence` use the HTTP front of any server. All else uses the remote client.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from itertools import cycle
from pathlib import Path
from typing import Any

import aiohttp
from attrs import define

import kvstore as kv
from raft.sessions import CommandFailed
from tests.nemesis.history import Change
from tests.nemesis.reads import lagging
from tests.nemesis.service.client import Client
from tests.nemesis.stores import Held, Nothing, Unsure, WatchLost

TIMEOUT = aiohttp.ClientTimeout(total=3)


@define
class _Hold:
    """A lock whose session is valid at least until `until`."""

    fencing: int
    until: float

    @property
    def is_held(self) -> bool:
        return time.monotonic() < self.until


class ServiceStore:
    """A client of the servers `NAME=URL,...`, which switches servers after a failed call."""

    def __init__(self, folder: Path, servers: str) -> None:
        urls = dict(each.split("=") for each in servers.split(","))
        self._client = Client(folder / "secrets", urls)
        self._http, self.aclose = self._client.http, self._client.aclose
        self._folder, self._by_name = folder, urls
        self._urls = cycle(urls.values())
        self._url = next(self._urls)

    async def submit(self, command: kv.Command) -> Any:
        try:
            return await self._client.submit(command)
        except CommandFailed as error:
            raise (Unsure if error.indeterminate else Nothing) from error

    async def _front(self, method: str, key: str, body: bytes = b"") -> tuple[str, int] | None:
        url, failure = self._url, Unsure
        # A read is most likely to be stale at a server that lags, after a write at another.
        if late := self._by_name.get(lagging(self._folder)):
            if url == late:
                url = self._url = next(self._urls)
            if method == "GET":
                url = late
        with suppress(aiohttp.ClientError, OSError):
            call = self._http.request(method, f"{url}/keys/{key}", data=body, timeout=TIMEOUT)
            async with call as response:
                if response.status == 404:
                    return None
                if response.status == 200:
                    return await response.text(), int(response.headers.get("Revision", 0))
                assert response.status in (503, 504), response
                failure = Nothing if response.status == 503 else Unsure
        if self._url == url:
            self._url = next(self._urls)
        raise failure

    async def get(self, key: str) -> tuple[str, int] | None:
        """See `Store`."""
        try:
            return await self._front("GET", key)
        except Unsure as error:  # a read changes nothing
            raise Nothing from error

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """See `Store`."""
        if revision is None:
            await self._front("POST", key, value.encode())
            return True
        result = await self.submit(kv.Put(key, value.encode(), cas=revision))
        return isinstance(result, kv.PutOk)

    @asynccontextmanager
    async def lock(self, name: str, ttl: float) -> AsyncIterator[Held]:
        """See `Store`. The session is not renewed, because a client holds the lock briefly."""
        until = time.monotonic() + ttl
        opened = await self.submit(kv.SessionOpen(ttl=kv.seconds(ttl), lock_delay=0))
        try:
            taken = await self.submit(kv.Lock(f"locks/{name}", opened.session.id))
            if not isinstance(taken, kv.LockOk):
                raise Nothing
            yield _Hold(taken.fencing.revision, until)
        finally:
            with suppress(Nothing, Unsure):
                await self.submit(kv.SessionClose(opened.session.id))

    async def fence(self, name: str) -> int:
        """Have a server take a lock through the recipes, and return its token."""
        with suppress(aiohttp.ClientError, OSError):
            url = f"{next(self._urls)}/append/{name}"
            async with self._http.post(url, timeout=aiohttp.ClientTimeout(total=12)) as response:
                if response.status == 200:
                    return int(response.headers["Fencing-Token"])
                assert response.status in (503, 504), response
        raise Unsure

    async def watch(self, prefix: str) -> AsyncIterator[Change]:
        """See `Store`. After a failure, the watch resumes on another server."""
        query, silence = "", aiohttp.ClientTimeout(connect=3, sock_read=5)
        while True:
            with suppress(aiohttp.ClientError, OSError):
                url = f"{next(self._urls)}/watch/{prefix}{query}"
                async with self._http.get(url, timeout=silence, raise_for_status=True) as response:
                    async for line in response.content:
                        kind, reached, events = json.loads(line)
                        if kind == "lost":
                            raise WatchLost
                        for revision, key, value in events:
                            yield Change(revision, key, value)
                        query = f"?from={reached + 1}" if events else query
            await asyncio.sleep(0.2)


async def print_keys(folder: str, servers: str, prefix: str) -> None:
    async with aclosing(ServiceStore(Path(folder), servers)) as store:
        print(*(await store.submit(kv.Keys(prefix))).names)


if __name__ == "__main__":
    asyncio.run(print_keys(*sys.argv[1:]))
