"""Waiting for a condition that no event announces."""

import asyncio
import inspect
import time


def wait_until(condition, explain="timed out", *, timeout=180.0, ignore=()):
    """Return the first true result of `condition()`; an exception in `ignore` counts as false.

    `explain` is the failure's message, or a function that returns it. The default timeout allows
    for a heavily loaded host.
    """
    deadline = time.monotonic() + timeout
    while True:
        try:
            if result := condition():
                return result
        except ignore:
            if time.monotonic() >= deadline:
                raise
        assert time.monotonic() < deadline, explain() if callable(explain) else explain
        time.sleep(0.02)


async def until(condition, pause=0.02, *, timeout=None):
    """Return the first true result of `condition()`, which may be awaitable."""
    async with asyncio.timeout(timeout):
        while True:
            result = condition()
            if inspect.isawaitable(result):
                result = await result
            if result:
                return result
            await asyncio.sleep(pause)
