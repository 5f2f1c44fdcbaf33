"""Simulated clusters for tests of recipes."""

import asyncio
from contextlib import asynccontextmanager
from functools import wraps

import shoal
import shoal.testing
from shoal.testing.runner.decorator import play


def simulated(test):
    """Run `test(node)` in virtual time and without faults, on a server that has a leader."""

    async def run(cluster):
        cluster.has_run = True  # the test itself is the program
        async with shoal.Node("one", directory="one") as node:
            await node.put("ready", b"")
            await node.delete("ready")
            async with asyncio.timeout(600):
                await test(node)

    @wraps(test, assigned=("__name__", "__doc__"))
    def wrapper():
        play(run, 1, ("n1",))

    del wrapper.__wrapped__
    return wrapper


@asynccontextmanager
async def client(node, name="web", **options):
    async with shoal.Node(name, join=[node.address], bind="0.0.0.0:7000", **options) as other:
        await other.get("ready")
        yield other


async def started(work):
    task = asyncio.create_task(work)
    await asyncio.sleep(0.2)
    return task


def record(monkey, name):
    """Return the list of the first arguments with which a method of a backend is called."""
    calls, method = [], getattr(monkey, name)

    async def recording(first, *args, **options):
        calls.append(first)
        return await method(first, *args, **options)

    setattr(monkey, name, recording)
    return calls
