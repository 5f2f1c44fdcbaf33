"""The asyncio gossip driver recovers from an exception from the state machine."""

import asyncio
import socket
from unittest.mock import Mock

from memberlist import OpenStream
from shoal.drivers.asyncio_driver import Driver


def test_a_timer_that_raises_is_reported_and_the_next_one_fires():
    async def main():
        loop, errors = asyncio.get_running_loop(), asyncio.Queue()
        loop.set_exception_handler(lambda _, context: errors.put_nowait(context["exception"]))
        machine = Mock(poll=lambda: None, next_timeout=lambda: loop.time() + 0.001)
        machine.handle_timeout.side_effect = KeyError
        driver = await Driver.start(lambda *_: machine, print)
        try:
            async with asyncio.timeout(10):
                return [type(await errors.get()) for _ in range(2)]
        finally:
            await driver.close()

    assert asyncio.run(main()) == [KeyError, KeyError]


def test_a_stream_whose_opening_raises_is_reported_and_closed():
    async def main(listener):
        loop, errors = asyncio.get_running_loop(), asyncio.Queue()
        loop.set_exception_handler(lambda _, context: errors.put_nowait(context["exception"]))
        outputs = iter([OpenStream(1, listener.getsockname(), 10)])
        machine = Mock(poll=lambda: next(outputs, None), next_timeout=lambda: None)
        machine.stream_opened.side_effect = KeyError
        driver = await Driver.start(lambda *_: machine, print)
        try:
            async with asyncio.timeout(10):
                connection, _ = await loop.sock_accept(listener)
                with connection:
                    return type(await errors.get()), await loop.sock_recv(connection, 1)
        finally:
            await driver.close()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        assert asyncio.run(main(listener)) == (KeyError, b"")
