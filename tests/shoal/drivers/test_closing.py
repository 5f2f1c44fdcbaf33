"""A listener closes its sockets and connections, whenever it stops."""

import asyncio
import socket
from contextlib import suppress
from itertools import count
from socket import SO_SNDBUF, SOL_SOCKET
from unittest.mock import Mock

import pytest

from memberlist import CloseStream, SendStream
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.serf.rpc import RpcServer
from tests.support.hosts import Toy
from tests.support.loops import on_both_loops

pytestmark = pytest.mark.real_time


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


@on_both_loops
@pytest.mark.parametrize("listen", [driver, rpc_server])
def test_a_listener_closes(run, listen):
    async def main():
        listener, address, _ = await listen()
        await listener.close()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    run(main())


@on_both_loops
def test_a_start_that_is_cancelled_at_any_step_frees_its_port(run):
    def make(address, now):
        addresses.append(address)
        return Toy(address, now)

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, it: errors.append(it))
        for iterations in count(1):
            start = asyncio.create_task(Driver.start(make, id))
            await iterate(iterations)
            if not start.cancel():
                break
            await iterate(10)
            assert start.cancelled()
            await (await Driver.start(Toy, id, *addresses[-1])).close()
        await start.result().close()
        return iterations

    addresses, errors = [], []
    assert run(main()) > 1
    assert not errors


@on_both_loops
def test_a_stream_that_closes_with_unsent_data_delivers_it_and_reports_nothing(run):
    async def main():
        loop, errors = asyncio.get_running_loop(), []
        loop.set_exception_handler(lambda _, context: errors.append(context))
        listener, address, accepted = await driver()
        reader, writer = await asyncio.open_connection(*address)
        async with asyncio.timeout(60):
            while not accepted:  # noqa: ASYNC110
                await asyncio.sleep(0)
            accepted[1].get_extra_info("socket").setsockopt(SOL_SOCKET, SO_SNDBUF, 1 << 16)
            listener.call(listener.machine.tell, [SendStream(1, data), CloseStream(1)])
            assert accepted[1].transport.get_write_buffer_size()
            [task] = listener._tasks.values()
            assert await reader.read() == data
            await task
        writer.close()
        await listener.close()
        assert not errors

    data = bytes(4 << 20)
    run(main())


async def iterate(iterations):
    for _ in range(iterations):
        await asyncio.sleep(0)
