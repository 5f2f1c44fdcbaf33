"""Measures one server's memory and disk for the sizing table: `python -m tests.soak.sizing`."""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import tempfile
from pathlib import Path

import shoal
from kvstore import Put
from tests.soak.cluster import MB, Server, shoal_store, until

#: The number of keys and the size of a value.
STORES = [(0, 0), (100_000, 100), (10_000, 10_000), (500, 500_000)]


async def fill(url, keys, size):
    """Write every key twice, so that the history and the log are as large as the data."""
    batch = max(1, min(100, 500_000 // max(1, size)))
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
    finally:
        server.kill()
    sizes = memory, server.memory, disk, (folder / "backup").stat().st_size
    print(f"| {keys:,} x {size:,} B |", *(f"{each / MB:.0f} MB |" for each in sizes), flush=True)


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.soak.sizing", description=__doc__)
    parser.add_argument("stores", nargs="*", metavar="KEYSxBYTES", help="such as 1000x500")
    stores = [tuple(map(int, each.split("x"))) for each in parser.parse_args().stores]
    print("| Live data | Peak memory | At a restart | Peak disk | Backup |\n|---|--:|--:|--:|--:|")
    for keys, size in stores or STORES:
        with tempfile.TemporaryDirectory(prefix="shoal-sizing-") as folder:
            asyncio.run(asyncio.wait_for(measure(Path(folder), keys, size), 900))


if __name__ == "__main__":
    main()
