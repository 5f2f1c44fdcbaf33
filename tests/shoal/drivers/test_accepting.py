"""How `TcpTransport`, the asyncio gossip driver and the metrics port accept connections."""

import asyncio
import errno
import os
import socket
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from unittest.mock import AsyncMock, Mock

import pytest

from shoal.base.platforms import next_descriptor
from shoal.drivers.asyncio_driver import Driver
from shoal.metrics import serve
from tests.support.hosts import Toy
from tests.support.loops import on_both_loops
from tests.support.ports import free_address
from tests.support.tcp_transports import running, until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@asynccontextmanager
async def gossip():
    driver = await Driver.start(Toy, id)
    try:
        yield driver.address, lambda: [each.transport for each in driver._writers.values()]
    finally:
        await driver.close()


@asynccontextmanager
async def transport():
    address = free_address()
    async with running("a", {"a": address}) as started:
        inbound = started._listener._group_of
        yield address, lambda: [each._stream for each in inbound]


#: `listen()` yields its address, and a function that lists the accepted connections.
on_both_listeners = pytest.mark.parametrize("listen", [gossip, transport])


@contextmanager
def no_descriptors():
    resource = pytest.importorskip("resource")
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(256, limits[0]), limits[1]))
        with suppress(OSError):
            while True:
                stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        yield


async def assert_closed(peer):
    peer.setblocking(False)
    with suppress(ConnectionResetError):
        assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(peer, 1), 10) == b""


@on_both_loops
@on_both_listeners
def test_a_connection_waits_for_a_free_descriptor_with_one_warning(
    run, listen, caplog, monkeypatch
):
    def count(listener):
        attempts.append(asyncio.get_running_loop().time())
        return next_descriptor(listener)

    async def main():
        async with listen() as (address, accepted):
            for number in 1, 2:
                attempts.clear()
                peer = peers.enter_context(socket.socket())
                with no_descriptors():
                    peer.connect(address)
                    await until(lambda: len(attempts) >= 3)
                assert attempts[2] - attempts[0] > 0.15
                await until(lambda number=number: len(accepted()) == number)

    attempts = []
    monkeypatch.setattr("shoal.base.net.listeners.next_descriptor", count)
    with ExitStack() as peers:
        run(main())

    (record,) = caplog.records
    assert f": cannot accept a connection: [Errno {errno.EMFILE}]" in record.message
    assert (record.levelname, record.exc_info) == ("WARNING", None)


async def scrape(peer):
    loop = asyncio.get_running_loop()
    peer.setblocking(False)
    await loop.sock_sendall(peer, b"GET /metrics HTTP/1.1\r\n\r\n")
    return await asyncio.wait_for(loop.sock_recv(peer, 12), 30)


@on_both_loops
def test_a_scrape_waits_for_a_free_descriptor_with_one_warning(run, caplog):
    async def main():
        async with await serve(str, "127.0.0.1", 0) as server:
            with socket.socket() as peer:
                with no_descriptors():
                    peer.connect(server.sockets[0].getsockname())
                    await until(lambda: caplog.records)
                return await scrape(peer)

    assert run(main()) == b"HTTP/1.1 200"
    (record,) = caplog.records
    assert record.message.startswith("cannot accept a connection")


@on_both_loops
def test_the_metrics_port_closes_its_oldest_silent_connection(run):
    async def main():
        async with await serve(str, "127.0.0.1", 0) as server:
            address = server.sockets[0].getsockname()
            with ExitStack() as stack:
                peers = [stack.enter_context(socket.create_connection(address)) for _ in range(65)]
                await asyncio.wait_for(assert_closed(peers[0]), 5)
                return [await scrape(peer) for peer in peers[1:]]

    assert run(main()) == [b"HTTP/1.1 200"] * 64


@on_both_loops
def test_a_burst_of_scrapes_waits_in_the_kernel(run):
    async def main():
        async with await serve(str, "127.0.0.1", 0) as server:
            address = server.sockets[0].getsockname()
            with ExitStack() as stack:
                peers = [
                    stack.enter_context(socket.create_connection(address, 10)) for _ in range(50)
                ]
                return [await scrape(peer) for peer in peers]

    assert run(main()) == [b"HTTP/1.1 200"] * 50


@on_both_loops
@on_both_listeners
def test_a_listener_that_closes_during_a_pause_does_not_resume(run, listen, caplog, monkeypatch):
    async def main():
        async with listen() as (address, _):
            with socket.create_connection(address):
                await until(lambda: caplog.records)
        await asyncio.sleep(0.15)

    monkeypatch.setattr(socket.socket, "accept", Mock(side_effect=OSError(errno.ENFILE, "")))
    run(main())

    assert len(caplog.records) == 1


@on_both_loops
@on_both_listeners
def test_a_burst_of_100_connections_needs_few_turns_of_the_loop(run, listen):
    async def main():
        async with listen() as (address, accepted):
            for _ in range(100):
                peers.enter_context(socket.create_connection(address))
            for _ in range(8):
                await asyncio.sleep(0)
            sockets = [each.get_extra_info("socket") for each in accepted()]
            return [bool(it.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)) for it in sockets]

    with ExitStack() as peers:
        assert run(main()) == [True] * 100


@on_both_loops
@on_both_listeners
@pytest.mark.parametrize("turns", range(5))
def test_the_exit_closes_a_connection_at_any_step(run, listen, turns, caplog):
    async def main():
        with socket.socket() as peer:
            async with listen() as (address, _):
                peer.connect(address)
                for _ in range(turns):
                    await asyncio.sleep(0)
            assert asyncio.all_tasks() == {asyncio.current_task()}
            await assert_closed(peer)

    run(main())
    assert not caplog.records


@on_both_listeners
@pytest.mark.parametrize("error", [OSError("reset"), asyncio.CancelledError()])
def test_a_connection_that_does_not_reach_its_protocol_is_closed(listen, error, caplog):
    async def main():
        asyncio.get_running_loop().connect_accepted_socket = opening
        async with listen() as (address, _):
            with socket.create_connection(address) as peer:
                await assert_closed(peer)

    opening = AsyncMock(side_effect=error)
    asyncio.run(main())

    assert ("cannot accept a connection: reset" in caplog.text) == isinstance(error, OSError)


@on_both_listeners
def test_a_loop_without_add_reader_accepts_by_itself(listen):
    """As Windows' proactor loop."""

    async def main():
        loop = asyncio.get_running_loop()
        loop.add_reader = loop.remove_reader = Mock(side_effect=NotImplementedError)
        with socket.socket() as peer:
            async with listen() as (address, accepted):
                peer.connect(address)
                await until(accepted)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)

    asyncio.run(main())
