"""The speed of `node.lock` on three servers, compared with ZooKeeper. Nothing fails on a figure.

    python -m tests.benchmarks.bench_locks [--rounds N] [--seconds S] [--warm-up S]

The first row compares a free lock with a write. The second row counts the handoffs among eight
contenders, which are spread over the servers. Shoal's contenders are tasks in the servers'
processes. ZooKeeper's contenders use the Go client. Both systems sync their logs, and the rounds
alternate. Needs the same packages as `bench_servers`.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import shoal
from tests.benchmarks.bench_servers import Side, build_load
from tests.benchmarks.clusters import ORIGINALS, cluster
from tests.support.ports import free_place

CONTENDERS = (3, 3, 2)


async def serve(directory, address, *others):
    """Run each job that arrives on the standard input, and print its operations per second."""
    name = Path(directory).name
    async with shoal.Node(name, directory=directory, bind=address, join=others, expect=3) as node:

        async def repeat(job, end):
            count = 0
            while time.monotonic() < end:
                if job == "write":
                    await node.put("key", b"%d" % count)
                else:
                    async with node.lock("job"):
                        pass
                count += 1
            return count

        while line := await asyncio.to_thread(sys.stdin.readline):
            job, tasks, seconds = line.split()
            began = time.monotonic()
            work = (repeat(job, began + float(seconds)) for _ in range(int(tasks)))
            print(sum(await asyncio.gather(*work)) / (time.monotonic() - began), flush=True)


def start(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(command, text=True, **options))
    stack.callback(process.kill)
    return process


def start_shoal(stack, folder):
    addresses = [free_place() for _ in CONTENDERS]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    command = [sys.executable, "-m", __spec__.name, "serve"]
    return [
        start(stack, [*command, str(folder / f"n{number}"), address, *addresses], **pipes)
        for number, address in enumerate(addresses)
    ]


def run_shoal(servers, job, tasks, seconds):
    for server, count in zip(servers, tasks, strict=True):
        print(job, count, seconds, file=server.stdin, flush=True)
    return sum(float(server.stdout.readline()) for server in servers)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="duration of each measurement")
    parser.add_argument("--warm-up", type=float, default=15.0, help="JVM warm-up time in seconds")
    options = parser.parse_args()
    seconds, rounds = options.seconds, []
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        servers = start_shoal(stack, folder)
        ensemble = stack.enter_context(cluster("zookeeper", ORIGINALS["zookeeper"], 72, folder))
        zookeeper = Side(build_load(folder), "zookeeper", 0, *ensemble)
        run_shoal(servers, "lock", CONTENDERS, 4.0)
        zookeeper.wait_until_ready()
        zookeeper.measure("lock", sum(CONTENDERS), options.warm_up)
        for _ in range(options.rounds):
            writes = run_shoal(servers, "write", (1, 0, 0), seconds / 4)
            free = run_shoal(servers, "lock", (1, 0, 0), seconds / 4)
            ours = run_shoal(servers, "lock", CONTENDERS, seconds)
            theirs = zookeeper.measure("lock", sum(CONTENDERS), seconds)["rate"]
            rounds.append((writes / free, ours, theirs))
    cost, ours, theirs = map(statistics.median, zip(*rounds, strict=True))
    print(f"a free lock takes as long as {cost:.1f} writes")
    print(f"handoffs per second: {ours:.0f}; ZooKeeper: {theirs:.0f}; ratio: {ours / theirs:.2f}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:
        asyncio.run(serve(*sys.argv[2:]))
    else:
        main()
