"""Measure calls to a single-server store that is embedded in the application's process.

    python -m tests.benchmarks.bench_node_embedded

For each workload, the benchmark prints calls per second, median latency in microseconds, and the
process's CPU time per call. CPU time is less sensitive to other load on the host. The benchmark
uses only APIs that exist in every release, so it can measure another release on `PYTHONPATH`.
"""

from __future__ import annotations

import argparse
import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable
from itertools import product
from statistics import median

from shoal import Node

CALLERS = (1, 64)


async def measure(call: Callable[[], Awaitable[object]], callers: int, seconds: float) -> str:
    """Run `call` in `callers` concurrent loops; return the formatted rate, latency and CPU time."""
    took: list[float] = []
    began, used = time.perf_counter(), time.process_time()

    async def ask() -> None:
        while (asked := time.perf_counter()) < began + seconds:
            await call()
            took.append(time.perf_counter() - asked)

    await asyncio.gather(*(ask() for _ in range(callers)))
    rate = len(took) / (time.perf_counter() - began)
    cost = (time.process_time() - used) / len(took)
    return f"{rate:10,.0f}{median(took) * 1e6:10,.0f}{cost * 1e6:10,.0f}"


async def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each measurement")
    seconds = parser.parse_args().seconds
    with tempfile.TemporaryDirectory() as folder:
        async with Node("bench", directory=folder, bind="127.0.0.1:0") as node:
            calls: dict[str, Callable[[], Awaitable[object]]] = {
                "writes": lambda: node.put("key", bytes(100)),
                "reads": lambda: node.get("key"),
            }
            await node.put("key", b"")
            print(f"{'callers':16}{'a second':>10}{'median us':>10}{'CPU us':>10}")
            for kind, callers in product(calls, CALLERS):
                figures = await measure(calls[kind], callers, seconds)
                print(f"{kind}, {callers:<{14 - len(kind)}}{figures}", flush=True)


if __name__ == "__main__":
    asyncio.run(main())
