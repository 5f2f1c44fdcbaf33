"""Three servers of any release in one process. Each connection carries one call of a client.

The program prints the ports of the leader and the followers, and ends with its standard input.
"""

import asyncio
import sys
from contextlib import AsyncExitStack, closing
from functools import partial

import kvstore as kv
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver

NAMES = ["a", "b", "c"]


async def handle(server, reader, writer):
    with closing(writer):
        writer.write(await server.execute(await reader.read()))


async def main():
    def send(name, data):
        servers[name].receive(data)

    servers = {
        name: RaftDriver(kv.Replica(), name, MemoryStorage(), send=send, initial=NAMES)
        for name in NAMES
    }
    async with AsyncExitStack() as stack:
        for server in servers.values():
            await stack.enter_async_context(server)
        await asyncio.gather(*(server.ready() for server in servers.values()))
        for server in sorted(servers.values(), key=lambda server: server.name != server.leader):
            listener = await asyncio.start_server(partial(handle, server), "127.0.0.1", 0)
            stack.callback(listener.close)
            print(listener.sockets[0].getsockname()[1], end=" ")
        print(flush=True)
        await asyncio.to_thread(sys.stdin.read)


if __name__ == "__main__":
    asyncio.run(main())
