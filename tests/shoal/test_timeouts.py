"""Timeouts and timers. The correction for old versions of Python runs on every version here."""

import asyncio
from contextlib import suppress

import pytest

from shoal.base import timeouts
from tests.support.loops import on_both_loops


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


@on_both_loops
def test_a_timer_that_is_almost_due_does_not_spin(run):
    async def main():
        def check():
            calls.append(None)
            if loop.time() < due:
                timeouts.call_at(loop, due, check)
            else:
                fired.set()

        loop, fired = asyncio.get_running_loop(), asyncio.Event()
        for delay in 0, 0.0001, 0.0004, 0.0014:
            fired.clear()
            timeouts.call_at(loop, due := loop.time() + delay, check)
            await fired.wait()

    calls = []
    run(main())
    assert len(calls) <= 5
