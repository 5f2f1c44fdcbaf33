"""Tests the job on one server in memory. Run `pip install pytest`, and then `pytest`."""

import asyncio
from contextlib import asynccontextmanager

import kvstore
import shoal
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver

from server import report


@asynccontextmanager
async def new_store():
    server = RaftDriver(kvstore.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
    async with server, shoal.DriverCoordinator(server) as store:
        yield store


def test_the_holder_saves_its_report():
    async def main():
        async with new_store() as store, store.lock("report") as hold:
            await report(store, hold)
            return await store.get("last-report")

    assert asyncio.run(main()).value == b"a"


def test_a_report_that_ends_after_its_hold_is_not_saved():
    async def main():
        async with new_store() as store:
            async with store.lock("report") as hold:
                job = asyncio.create_task(report(store, hold))
                await asyncio.sleep(0)  # The job begins.
            await job
            return await store.get("last-report")

    assert asyncio.run(main()) is None
