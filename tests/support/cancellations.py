"""Leaves a task's count of cancellations too high, as a failed `TaskGroup` can."""

import asyncio
from contextlib import suppress


async def fail():
    raise ConnectionError


async def handle_a_failed_group():
    task = asyncio.current_task()
    before = task.cancelling()
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())
    if task.cancelling() == before:  # From Python 3.13, only a suppressed cancellation does that.
        task.cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0)
