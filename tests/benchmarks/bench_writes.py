"""Compare the CPU time of writes, locks and a short program with another release's. Linux only.

    python -m tests.benchmarks.bench_writes
    python -m tests.benchmarks.bench_writes --baseline ../shoal-0.4.0 --rounds 9

Each release runs three `shoal.Node` servers in three processes, with the callers in the leader's.
A job is OPERATION:CALLERS, where `put` writes 100 bytes and `lock` acquires and releases a free
lock. `example` runs the manual's `Node` example in a new process, with compiled modules. The
releases and the jobs alternate within each round. The table has the median CPU time of an
operation, summed over the servers, and the median of the rounds' ratios. The baseline is the last
release by default.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from statistics import median

from tests.manual import blocks

ROOT = Path(__file__).resolve().parents[2]

#: The operations of each caller in one round.
JOBS = {"put:64": 30, "put:1": 100, "lock:1": 40}


async def serve(number: int, folder: str, port: int) -> None:
    """Run a server, and answer each job on standard input with the CPU time used so far."""
    import shoal  # noqa: PLC0415 - of the release on `PYTHONPATH`

    numbers = count()

    async def put() -> None:
        n = next(numbers)
        await node.put(f"key/{n % 1000:06}", b"%0100d" % n)

    async def lock() -> None:
        async with node.lock("lock"):
            pass

    async def repeat(job: str) -> None:
        for _ in range(JOBS[job]):
            await (put() if job.startswith("put") else lock())

    bind, join = f"127.0.0.1:{port + number}", [f"127.0.0.1:{port}"]
    directory = f"{folder}/{number}"
    async with shoal.Node(
        f"n{number}", bind=bind, join=join, directory=directory, expect=3
    ) as node:
        await put()
        print(str((await node.status()).leader)[1:], flush=True)
        while job := (await asyncio.to_thread(sys.stdin.readline)).strip():
            if job in JOBS:
                await asyncio.gather(*(repeat(job) for _ in range(int(job.partition(":")[2]))))
            print(time.process_time(), flush=True)


class Release:
    """Three servers that run the code in `code`."""

    def __init__(self, code: Path, port: int, stack: ExitStack) -> None:
        self._folder = stack.enter_context(tempfile.TemporaryDirectory())
        self._environment = os.environ | {"PYTHONPATH": str(code), "PYTHONDONTWRITEBYTECODE": ""}
        self._servers = []
        for number in range(3):
            server = subprocess.Popen(
                [sys.executable, "-P", __file__, "--serve", str(number), self._folder, str(port)],
                env=self._environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            self._servers.append(stack.enter_context(server))
            stack.callback(server.kill)
        self._leader = [self._ask(server, "") for server in self._servers][-1]

    @staticmethod
    def _ask(server: subprocess.Popen[str], line: str) -> float:
        assert server.stdout is not None
        print(line, end="\n" if line else "", file=server.stdin, flush=True)
        return float(server.stdout.readline())

    def measure(self, job: str) -> tuple[float, float]:
        """Return the CPU time and the elapsed time of one operation."""
        began = time.monotonic()
        if job == "example":
            return self._run_example(), time.monotonic() - began
        before = sum(self._ask(server, "time") for server in self._servers)
        self._ask(self._servers[int(self._leader)], job)
        elapsed = time.monotonic() - began
        used = sum(self._ask(server, "time") for server in self._servers) - before
        operations = JOBS[job] * int(job.partition(":")[2])
        return used / operations, elapsed / operations

    def _run_example(self) -> float:
        example, *_ = blocks("concepts/runtime.md", "python")
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        with tempfile.TemporaryDirectory() as folder:
            command = [sys.executable, "-c", example]
            subprocess.run(
                command, cwd=folder, env=self._environment, check=True, capture_output=True
            )
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def compare(baseline: Path, jobs: list[str], rounds: int) -> None:
    cpu, elapsed = (defaultdict[tuple[str, int], list[float]](list) for _ in range(2))
    with ExitStack() as stack:
        releases = [Release(ROOT, 17_940, stack), Release(baseline, 17_950, stack)]
        for number in range(-1, rounds):  # the first round is a warm-up
            for job in jobs:
                for side in (number % 2, 1 - number % 2):
                    times = releases[side].measure(job)
                    if number >= 0:
                        cpu[job, side].append(times[0])
                        elapsed[job, side].append(times[1])

    def ratio(these: list[float], those: list[float]) -> float:
        return median(one / other for one, other in zip(these, those, strict=True))

    print(f"{'job':10}{'CPU, us':>10}{'baseline':>10}{'ratio':>8}{'elapsed ratio':>15}")
    for job in jobs:
        own, other = (median(cpu[job, side]) * 1e6 for side in (0, 1))
        ratios = [ratio(each[job, 0], each[job, 1]) for each in (cpu, elapsed)]
        print(f"{job:10}{own:10.0f}{other:10.0f}{ratios[0]:8.2f}{ratios[1]:15.2f}")
    if {"lock:1", "put:1"} <= set(jobs):
        own, other = (ratio(cpu["lock:1", side], cpu["put:1", side]) for side in (0, 1))
        print(f"{'lock/put':10}{own:10.2f}{other:10.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--baseline", type=Path, help="a folder with another release's packages")
    parser.add_argument("--jobs", default=",".join([*JOBS, "example"]))
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        if (baseline := options.baseline) is None:
            from tests.support.releases import unpack  # noqa: PLC0415 - needs pytest

            baseline = unpack(Path(folder))  # type: ignore[no-untyped-call]
        compare(baseline.resolve(), options.jobs.split(","), options.rounds)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--serve"]:
        asyncio.run(serve(int(sys.argv[2]), sys.argv[3], int(sys.argv[4])))
    else:
        main()
