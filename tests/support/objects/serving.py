"""A simulated server of an object."""

import asyncio

import shoal
import shoal.sync
from tests.runtime.objects.shop import Shop


async def serve(name, others):
    options = {"join": others, "expect": len(others) + 1, "replicated": {"shop": Shop}}
    async with shoal.Node(name, directory="data", **options):
        await asyncio.Event().wait()
