"""Measure the CPU time of a server whose clients are connected and idle.

    python -m tests.benchmarks.bench_idle_clients [CLIENTS] [SECONDS]

One `shoal serve` process has all the clients, of which ten start each second and write once. The
measurement begins a minute later. It reads `/proc`, so it needs Linux.
"""

import asyncio
import resource
import sys
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import shoal
from tests.benchmarks.processor_time import used
from tests.support.serve import serve


async def measure(process, address, clients, seconds):
    async with AsyncExitStack() as stack:

        async def start(delay):
            await asyncio.sleep(delay)
            store = await stack.enter_async_context(shoal.connect(f"shoal://{address}"))
            await store.put("key", b"")

        await asyncio.gather(*(start(number / 10) for number in range(clients)))
        await asyncio.sleep(60)
        before = used([process])
        await asyncio.sleep(seconds)
        print(f"{clients} idle clients: {(used([process]) - before) / seconds:.1%} of a core")


def main(clients=1000, seconds=120):
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with tempfile.TemporaryDirectory() as folder:
        server = serve(Path(folder), "--profile", "lan")
        try:
            address = server.wait_for(r"listens on ([\d.:]+)")[1]
            asyncio.run(measure(server._process.pid, address, clients, seconds))
        finally:
            server.end()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
