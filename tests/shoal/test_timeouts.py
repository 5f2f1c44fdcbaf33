"""The correction for old versions of Python runs on every version here."""

import asyncio
from contextlib import suppress

import pytest

from shoal import timeouts


@pytest.fixture(autouse=True, params=["default", "corrected"])
def _implementation(request, monkeypatch):
    if request.param == "corrected":
        monkeypatch.setattr(timeouts, "timeout_at", timeouts._CorrectedTimeout)


async def hang():
    await asyncio.Event().wait()


async def cancel():
    asyncio.current_task().cancel()
    await hang()


async def await_a_cancelled_future():
    (future := asyncio.Future()).cancel()
    await future


async def fail_at_the_timeout():
    with suppress(asyncio.CancelledError):
        await hang()
    raise KeyError


@pytest.mark.parametrize("earlier", [0, 1])
@pytest.mark.parametrize(
    ("delay", "block", "error", "added"),
    [
        (0, hang, TimeoutError, 0),
        (0, cancel, asyncio.CancelledError, 1),
        (0, fail_at_the_timeout, KeyError, 0),
        (None, cancel, asyncio.CancelledError, 1),
        (99, await_a_cancelled_future, asyncio.CancelledError, 0),
    ],
)
def test_only_its_own_cancellation_becomes_a_timeout(earlier, delay, block, error, added):
    async def main():
        if earlier:
            with suppress(asyncio.CancelledError):
                await cancel()
        with pytest.raises(error):
            async with timeouts.timeout(delay):
                await block()
        return asyncio.current_task().cancelling()

    assert asyncio.run(main()) == earlier + added
