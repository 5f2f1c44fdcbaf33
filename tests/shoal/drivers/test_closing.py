"""A listener closes a connection that it accepts just before it stops."""

import asyncio
import socket
from contextlib import suppress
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


@pytest.mark.parametrize("listen", [driver, rpc_server])
@pytest.mark.parametrize("iterations", range(5))
def test_a_connection_is_closed_at_any_step_of_its_acceptance(listen, iterations):
    async def main():
        loop, errors = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        listener, address, _ = await listen()
        with socket.create_connection(address) as connection:
            connection.setblocking(False)
            for _ in range(iterations):
                await asyncio.sleep(0)
            async with asyncio.timeout(10):
                await listener.close()
                assert not errors
                with suppress(ConnectionResetError):
                    assert await loop.sock_recv(connection, 1) == b""

    asyncio.run(main(), debug=True)  # Only debug mode reports a failed acceptance.


def test_a_listener_closes_on_uvloop():
    async def main():
        listener, address, _ = await driver()
        await listener.close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    pytest.importorskip("uvloop").run(main())


def test_a_start_that_is_cancelled_at_its_last_step_closes_the_listener(monkeypatch):
    servers, start_serving = [], asyncio.Server.start_serving

    async def cancel(server):
        servers.append(server)
        asyncio.current_task().cancel()
        await start_serving(server)

    monkeypatch.setattr(asyncio.Server, "start_serving", cancel)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(driver())
    assert [server.is_serving() for server in servers] == [False]
