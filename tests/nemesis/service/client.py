"""A remote client that increments a counter at most once, although servers fail."""

import argparse
import asyncio
import sys
from contextlib import aclosing
from pathlib import Path
from typing import Any

import aiohttp

import kvstore as kv
from raft.sessions import CommandFailed
from shoal.drivers import RaftClient

if not __package__:
    sys.exit("Run `python -m examples.service.client --help` in the root of the checkout.")

from .tls import context

# For each URL. Without a limit, every caller and retry may start a TLS handshake. A busy host then
# completes none in time, and each timeout closes another connection.
CONNECTIONS = 16


class Client:
    """A `RaftClient` over HTTP. `urls` maps names to the URLs of servers or of a load balancer."""

    def __init__(self, secrets: Path, urls: dict[str, str], connections: int = CONNECTIONS) -> None:
        tls = context(secrets, "client", "server", listens=False)
        pool = aiohttp.TCPConnector(ssl=tls, limit=0, limit_per_host=connections)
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


async def main(key: str, *servers: str, read: bool = False) -> None:
    """Increment or read a counter, and print its value."""
    urls = {server.split("=", 1)[0]: server.split("=", 1)[-1] for server in servers}
    async with aclosing(Client(Path("secrets"), urls)) as client:
        result = await client.submit(kv.Get(key) if read else kv.Increment(key))
    if isinstance(result, kv.Refusal):
        sys.exit(str(result))
    print(result.entry.value.decode() if result.entry else 0)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("key")
    parser.add_argument("servers", nargs="+", help="[NAME=]URL of a server or a load balancer")
    parser.add_argument("--read", action="store_true", help="only read the counter")
    options = parser.parse_args()
    try:
        asyncio.run(main(options.key, *options.servers, read=options.read))
    except CommandFailed as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
