"""The service's remote client."""

from pathlib import Path
from typing import Any

import aiohttp

import kvstore as kv
from shoal.drivers import RaftClient
from tests.nemesis.service.tls import context


class Client:
    """A `RaftClient` over HTTP. `urls` maps names to the URLs of servers or of a load balancer."""

    def __init__(self, secrets: Path, urls: dict[str, str]) -> None:
        tls = context(secrets, "client", "server", listens=False)
        pool = aiohttp.TCPConnector(ssl=tls, limit=0)  # unlimited, for overload
        self.http = aiohttp.ClientSession(connector=pool)
        self._urls, self._client = urls, RaftClient(urls, self._post)

    async def submit(self, command: kv.Command) -> Any:
        """Return the command's result, or raise `raft.sessions.CommandFailed`."""
        return kv.decode_result(await self._client.submit(kv.encode_command(command)))

    async def aclose(self) -> None:
        await self._client.aclose()
        await self.http.close()

    async def _post(self, name: str, data: bytes) -> bytes:
        async with self.http.post(f"{self._urls[name]}/execute", data=data) as response:
            if not response.ok:
                raise OSError(f"HTTP {response.status}: {await response.text()}")
            return await response.read()
