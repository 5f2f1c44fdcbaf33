"""The memory and disk of one server of the runtime.

A client writes every key twice, and takes a backup. The server is then killed and restarted, and
must have its keys.
"""

from __future__ import annotations

import asyncio
import os
import signal
import tempfile
from pathlib import Path

import shoal
from kvstore import Put
from tests.soak.cluster import MB, Server, shoal_store, until

#: The number of keys and the size of a value.
STORES = [(100_000, 100), (10_000, 10_000), (500, 500_000)]


async def fill(url, keys, size):
    """Write every key twice, so that the history and the log are as large as the data."""
    batch = max(1, min(100, 500_000 // size))
    async with shoal.connect(url, timeout=120) as client:
        for first in [*range(0, keys, batch)] * 2:
            numbers = range(first, min(keys, first + batch))
            await client.transact(*(Put(f"key/{at:08}", os.urandom(size)) for at in numbers))


async def sample(server):
    while True:
        server.measure()
        await asyncio.sleep(0.05)


async def measure(folder, keys, size):
    server = Server(folder, "n1")
    try:
        server.start(1, [])
        await until(server.is_ready)
        sampling = asyncio.create_task(sample(server))
        await fill(f"shoal://{server.address}", keys, size)
        await shoal_store("backup", folder / "backup", "--at", server.address, "--timeout", "150")
        sampling.cancel()
        await server.stop(signal.SIGKILL)
        memory, disk = server.memory, server.disk
        server.start(1, [])
        await until(server.is_ready)
        server.measure()
        async with shoal.connect(f"shoal://{server.address}", timeout=120) as client:
            for number in 0, keys - 1:
                assert len((await client.get(f"key/{number:08}")).value) == size
    finally:
        server.kill()
    return memory, server.memory, disk, (folder / "backup").stat().st_size


def table(is_quick):
    yield "Keys", "Bytes in a value", "Peak memory", "At a restart", "Peak disk", "Backup"
    for keys, size in [(100, 100)] if is_quick else STORES:
        with tempfile.TemporaryDirectory(prefix="shoal-sizing-") as folder:
            sizes = asyncio.run(measure(Path(folder), keys, size))
        yield f"{keys:,}", f"{size:,}", *(f"{each / MB:,.0f} MB" for each in sizes)
