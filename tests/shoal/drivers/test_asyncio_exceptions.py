"""The asyncio gossip driver keeps its timer after an exception from the state machine."""

import asyncio
from unittest.mock import Mock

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
