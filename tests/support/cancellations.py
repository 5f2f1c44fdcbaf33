"""Leaves `Task.cancelling()` too high, as a failed `TaskGroup` does before Python 3.13."""

import asyncio
from contextlib import suppress


async def fail():
    raise ConnectionError


async def handle_a_failed_group():
    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())
