"""Benchmark replicated objects on three servers, each in a separate process.

    python -m tests.benchmarks.bench_objects           calls per second, compared with PySyncObj
    python -m tests.benchmarks.bench_objects stalls    a 200 MB snapshot and a five-second command

The 64 callers run in the leader's process, and the contenders alternate. Shoal syncs its log before
it responds. PySyncObj (extra `benchmarks`) writes a journal file, which it does not sync; it runs
once with its defaults, and once with its timers tuned for latency.
"""

from __future__ import annotations

import asyncio
import logging
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field

import raft
import shoal
from shoal.node.core import NodeCore
from tests.support.ports import free_place

CALLERS = 64
SECONDS = 4.0
ROUNDS = 3
TUNED = {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002}


@dataclass
class Inventory:
    items: dict[str, int] = field(default_factory=dict)
    notes: dict[int, str] = field(default_factory=dict)

    @shoal.writes
    def add(self, item: str, count: int) -> int:
        self.items[item] = self.items.get(item, 0) + count
        return self.items[item]

    @shoal.writes
    def grow(self, count: int) -> None:
        for number in range(len(self.notes), len(self.notes) + count):
            self.notes[number] = f"{number:0100}"

    @shoal.writes
    def compute(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            pass

    @shoal.reads
    def size(self) -> int:
        return len(self.notes)


async def measure_calls(shop):
    end, calls = time.monotonic() + SECONDS, 0

    async def caller():
        nonlocal calls
        while time.monotonic() < end:
            await shop.call(Inventory.add, "pen", 1)
            calls += 1

    await asyncio.gather(*(caller() for _ in range(CALLERS)))
    return calls / (time.monotonic() - end + SECONDS)


async def provoke_stalls(node, shop, term):
    state = node.machine.store.raft
    began = time.monotonic()
    await shop.call(Inventory.compute, 5.0)
    report = f"five-second command: {state.term - term} elections; "
    await shop.call(Inventory.grow, 1_900_000)
    while state.snapshot is None or state.snapshot.size < 200e6:
        await shop.call(Inventory.add, "pen", 1)
    end = time.monotonic() + 15  # wait for disk writes and the followers' snapshots
    while time.monotonic() < end:
        await shop.call(Inventory.add, "pen", 1)
    return (
        f"{report}snapshot of {state.snapshot.size / 1e6:.0f} MB: {state.term - term} elections;"
        f" {time.monotonic() - began:.0f} s in total"
    )


def report_stalls(name):
    """Print each new longest pause of the process, and the CPU time that it used meanwhile."""
    longest = 0.05
    while True:
        began, used = time.monotonic(), time.process_time()
        time.sleep(0.005)
        if (pause := time.monotonic() - began) > longest:
            longest, used = pause, time.process_time() - used
            print(f"{name}: paused for {pause:.2f} s, {used:.2f} s of CPU time", file=sys.stderr)


async def serve_shoal(task, name, address, *others):
    if task == "stalls":
        NodeCore.compact_every = 50  # an early snapshot
        threading.Thread(target=report_stalls, args=(name,), daemon=True).start()
        logging.basicConfig(level=logging.INFO, format="%(relativeCreated)6d ms %(message)s")
    options = {"bind": address, "join": others, "expect": 3, "timeout": 120}
    async with shoal.Node(name, directory=name, replicated={"shop": Inventory}, **options) as node:
        shop = node.replicated("shop", Inventory)
        while True:
            with suppress(shoal.NotDeployed):
                await shop.call(Inventory.add, "pen", 1)
                break
        term = node.machine.store.raft.term  # a later leader also counts its own election
        await asyncio.sleep(1)
        while node.machine.store.raft.role is not raft.Role.LEADER:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        work = measure_calls(shop) if task == "shoal" else provoke_stalls(node, shop, term)
        print(await work, flush=True)
        await asyncio.Event().wait()


def serve_pysyncobj(task, name, address, *others):
    from pysyncobj import SyncObj, SyncObjConf, replicated  # noqa: PLC0415 - optional

    class Shop(SyncObj):
        def __init__(self):
            timers = TUNED if task == "pysyncobj-tuned" else {}
            files = {"journalFile": f"{name}.log", "fullDumpFile": f"{name}.dump"}
            super().__init__(address, others, SyncObjConf(**files, **timers))
            self.items = {}

        @replicated
        def add(self, item, count):
            self.items[item] = self.items.get(item, 0) + count
            return self.items[item]

    shop, calls = Shop(), 0
    while not (shop.isReady() and shop._isLeader()):
        time.sleep(0.1)
    time.sleep(1)

    def again(_result, error):  # callbacks are the cheapest way to keep 64 calls in flight
        nonlocal calls
        calls += not error
        shop.add("pen", 1, callback=again)

    began = time.monotonic()
    for _ in range(CALLERS):
        shop.add("pen", 1, callback=again)
    time.sleep(SECONDS)
    print(calls / (time.monotonic() - began), flush=True)
    time.sleep(3600)


def run(task):
    """Start three servers, and return the line that their leader prints."""
    addresses = [free_place() for _ in range(3)]
    reader, writer = os.pipe()
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        for number, address in enumerate(addresses):
            others = [other for other in addresses if other != address]
            arguments = [folder, task, f"n{number}", address, *others]
            command = [sys.executable, "-m", __spec__.name, "serve", *arguments]
            stack.callback(stack.enter_context(subprocess.Popen(command, stdout=writer)).kill)
        os.close(writer)
        return stack.enter_context(os.fdopen(reader)).readline().strip()


def main(mode="speed", *arguments):
    if mode == "serve":
        os.chdir(arguments[0])
        if arguments[1].startswith("pysyncobj"):
            serve_pysyncobj(*arguments[1:])
        else:
            asyncio.run(serve_shoal(*arguments[1:]))
    elif mode == "stalls":
        print(run("stalls"))
    else:
        rates = {"shoal": [], "pysyncobj": [], "pysyncobj-tuned": []}
        for _ in range(ROUNDS):
            for task, found in rates.items():
                found.append(float(run(task)))
        ours = statistics.median(rates["shoal"])
        for task, found in rates.items():
            median, rounds = statistics.median(found), ", ".join(f"{each:.0f}" for each in found)
            print(f"{task:16} {median:7.0f} calls/s ({rounds}); Shoal: {ours / median:.1f} times")
    print(f"load average {os.getloadavg()[0]:.1f} on {os.cpu_count()} CPUs")


if __name__ == "__main__":
    main(*sys.argv[1:])
