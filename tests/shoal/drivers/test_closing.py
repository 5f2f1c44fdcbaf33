"""A listener closes a connection that it accepts just before it stops."""

import asyncio
import socket
from unittest.mock import Mock

import pytest

from shoal.drivers.asyncio_driver import Driver
from shoal.serf.rpc import RpcServer
from tests.support.hosts import Toy


async def driver():
    started = await Driver.start(Toy, lambda _: None)
    return started, started.address, started._writers


async def rpc_server():
    server = RpcServer("", Mock(), Mock())
    return server, await server.start(("127.0.0.1", 0)), server.clients


@pytest.mark.parametrize("listen", [driver, rpc_server])
def test_a_connection_whose_task_has_not_started_is_closed(listen):
    async def main():
        listener, address, accepted = await listen()
        with socket.create_connection(address) as connection:
            connection.setblocking(False)
            async with asyncio.timeout(10):
                while not accepted:  # noqa: ASYNC110
                    await asyncio.sleep(0)
                await listener.close()  # From Python 3.12, this waits for the connection.
                assert await asyncio.get_running_loop().sock_recv(connection, 1) == b""

    asyncio.run(main())
