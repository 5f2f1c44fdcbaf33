"""Measure the CPU time of a server whose clients are connected and idle.

    python -m tests.benchmarks.bench_idle_clients [CLIENTS] [SECONDS]

One `shoal serve` process has all the clients, which start in turn and write once. The
measurement begins 30 seconds later. It reads `/proc`, so it needs Linux.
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
        for _ in range(clients):
            store = await stack.enter_async_context(shoal.connect(f"shoal://{address}"))
            await asyncio.gather(store.put("key", b""), asyncio.sleep(0.05))
        await asyncio.sleep(30)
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
