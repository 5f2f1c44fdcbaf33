"""A remote client, whose commands take effect at most once although servers fail.

python -m examples.service.client KEY NAME=URL...     increment a counter
"""

import asyncio
import sys
from contextlib import aclosing
from pathlib import Path
from typing import Any

import aiohttp

import kvstore as kv
from shoal.drivers import RaftClient

from .tls import context


class Client:
    """A `RaftClient` over HTTP. `urls` maps the servers' names to URLs."""

    def __init__(self, secrets: Path, urls: dict[str, str]) -> None:
        tls = context(secrets, "client", "server", listens=False)
        self.http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls, limit=0))
        self._urls, self._client = urls, RaftClient(urls, self._post)

    async def submit(self, command: kv.Command) -> Any:
        """Return the command's result, or raise `raft.sessions.CommandFailed`."""
        return kv.decode_result(await self._client.submit(kv.encode_command(command)))

    async def aclose(self) -> None:
        await self._client.aclose()
        await self.http.close()

    async def _post(self, name: str, data: bytes) -> bytes:
        async with self.http.post(f"{self._urls[name]}/execute", data=data) as response:
            return await response.read()


async def main(key: str, *servers: str) -> None:
    """Increment a counter, and print its value."""
    urls = dict(server.split("=", 1) for server in servers)
    async with aclosing(Client(Path("secrets"), urls)) as client:
        print((await client.submit(kv.Increment(key))).entry.value.decode())


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
