"""A remote client, whose commands take effect exactly once although servers fail.

python -m examples.service.client KEY NAME=URL...     increment a counter
"""

import asyncio
import sys
from contextlib import aclosing
from pathlib import Path
from random import Random
from typing import Any

import aiohttp

import kvstore as kv
from raft.sessions import Attempt, CommandFinished, RemoteClient

from .tls import context


class Client:
    """Sends the attempts of a `RemoteClient` by HTTP. `urls` maps the servers' names to URLs."""

    def __init__(self, secrets: Path, urls: dict[str, str]) -> None:
        tls = context(secrets, "client", "server", listens=False)
        self.http = aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls, limit=0))
        self._urls, self._loop = urls, asyncio.get_running_loop()
        self._client = RemoteClient(urls, rng=Random())
        self._posts: set[asyncio.Task[None]] = set()
        self._timer = self._loop.call_soon(self._pump)

    async def submit(self, command: kv.Command) -> Any:
        """Return the command's result, or raise `raft.sessions.CommandFailed`."""
        future: asyncio.Future[CommandFinished] = self._loop.create_future()
        self._client.submit(kv.encode_command(command), self._loop.time(), context=future)
        self._pump()
        return kv.decode_result((await asyncio.shield(future)).result())

    async def aclose(self) -> None:
        self._client.handle_timeout(self._loop.time() + 3600)  # fails the pending commands
        self._pump()
        for post in self._posts:
            post.cancel()
        await self.http.close()

    def _pump(self) -> None:
        self._client.handle_timeout(self._loop.time())
        while (output := self._client.poll()) is not None:
            if isinstance(output, Attempt):
                self._posts.add(post := asyncio.create_task(self._post(output)))
                post.add_done_callback(self._posts.discard)
            else:
                output.context.set_result(output)
        self._timer.cancel()
        if (due := self._client.next_timeout()) is not None:
            self._timer = self._loop.call_at(due, self._pump)

    async def _post(self, attempt: Attempt) -> None:
        url = f"{self._urls[attempt.server]}/execute"
        reply: bytes | Exception
        try:
            async with asyncio.timeout(attempt.timeout):
                async with self.http.post(url, data=attempt.data) as response:
                    reply = await response.read()
        except (aiohttp.ClientError, OSError) as error:
            reply = getattr(error, "os_error", error)
        self._client.receive(attempt, reply, self._loop.time())
        self._pump()


async def main(key: str, *servers: str) -> None:
    """Increment a counter, and print its value."""
    urls = dict(server.split("=", 1) for server in servers)
    async with aclosing(Client(Path("secrets"), urls)) as client:
        print((await client.submit(kv.Increment(key))).entry.value.decode())


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
