"""Puts per second of one server beside a thread that computes, with and without the GIL.

    python -m tests.benchmarks.bench_computing_thread PYTHON... [--rounds 3] [--seconds 1]

Each `PYTHON` is an interpreter with Shoal's dependencies. Pass an ordinary and a free-threaded
build of the same version, on an idle machine with at least two cores.

The server is a `RaftDriver` with default settings and a `LogDirectory`, which it syncs before it
answers. It runs under `shoal.sync.DriverCoordinator`, as in the Flask guide. The callers are either
tasks on the server's event loop, or one thread that uses `shoal.sync`. Each puts a new 256-byte
value under the next of 1,000 keys, and waits for the result. The computing thread runs a loop of
pure Python, which never releases the GIL by itself. With the GIL, it is measured with the default
switch interval of 5 ms, and with the Flask guide's 0.5 ms.

Each round starts a new process for each row in turn. A rate includes the puts that are in flight at
the end, and their time. The keys' versions must have grown by one for each acknowledged put, and
the computing thread must have made progress. A cell has the median of the rounds, and their range.
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path
from statistics import median

import kvstore as kv
import shoal.sync
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver

ROOT = Path(__file__).resolve().parents[2]
MODULE = "tests.benchmarks.bench_computing_thread"
INTERVALS = (0.005, 0.0005)
COLUMNS = ("1 task", "512 tasks", "1 thread")
KEYS, WARM_UP = 1000, 0.2


class Computing(threading.Thread):
    steps, is_stopped = 0, False

    def run(self):
        while not self.is_stopped:
            total = 0
            for number in range(10_000):
                total += number * number
            self.steps += 1


def measure(directory, seconds, interval):
    """Return the rates of `COLUMNS`. If `interval` is None, no thread computes."""

    @asynccontextmanager
    async def serve():
        server = RaftDriver(kv.Replica(), "a", LogDirectory(directory), send=print, initial=["a"])
        async with server, shoal.DriverCoordinator(server, grace=5) as coordinator:
            on_loop.append(coordinator)
            yield coordinator

    def puts(end):
        while time.monotonic() < end:
            yield f"key/{(number := next(numbers)) % KEYS}", number.to_bytes(256)

    def on_thread(end):
        return len([store.put(*each) for each in puts(end)])

    async def on_task(end):
        return len([await on_loop[0].put(*each) for each in puts(end)])

    async def on_tasks(callers, end):
        return sum(await asyncio.gather(*(on_task(end) for _ in range(callers))))

    def versions():
        return sum(entry.version for entry in store.list("key/"))

    def rate(load):
        before, steps, start = versions(), computing.steps, time.monotonic()
        done = load(start + seconds)
        elapsed = time.monotonic() - start
        assert (changes := versions() - before) == done, f"{done} puts, but {changes} changes"
        assert interval is None or computing.steps > steps, "the thread has not computed"
        return done / elapsed

    numbers, on_loop, computing = count(), [], Computing(daemon=True)
    with shoal.sync.DriverCoordinator(serve()) as store:
        versions()  # waits for the election
        store.call(on_tasks, 512, time.monotonic() + WARM_UP)
        if interval is not None:
            sys.setswitchinterval(interval)
            computing.start()
        try:
            return [
                rate(lambda end: store.call(on_tasks, 1, end)),
                rate(lambda end: store.call(on_tasks, 512, end)),
                rate(on_thread),
            ]
        finally:
            computing.is_stopped = True


def has_gil():
    return getattr(sys, "_is_gil_enabled", lambda: True)()


def evaluate(python, expression):
    """Return the value of an expression in this module, from a new process."""
    code = f"from {MODULE} import *; print(json.dumps({expression}))"
    return json.loads(subprocess.check_output([python, "-c", code], cwd=ROOT, timeout=300))


def main(arguments=None):
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("pythons", nargs="+", metavar="PYTHON")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0)
    options, rows = parser.parse_args(arguments), {}
    for python in options.pythons:
        version, gil = evaluate(python, "[sys.version.split()[0], has_gil()]")
        for interval in (None, *INTERVALS) if gil else (None, INTERVALS[0]):
            rows[python, version, gil, interval] = []
    for _ in range(options.rounds):
        for (python, _, gil, interval), rounds in rows.items():
            with tempfile.TemporaryDirectory() as directory:
                call = f"measure({directory!r}, {options.seconds}, {interval}), has_gil()"
                rates, gil_after = evaluate(python, f"[{call}]")
            assert gil_after == gil, "an import has enabled the GIL"
            rounds.append(rates)
    print("| Python | Computing thread |", " | ".join(COLUMNS), "|\n|---|---|--:|--:|--:|")
    for (_, version, gil, interval), rounds in rows.items():
        thread = "none" if interval is None else "one"
        thread += f", switch interval {interval * 1000:g} ms" if gil and interval else ""
        columns = zip(*rounds, strict=True)
        cells = [f"{median(it):,.0f} ({min(it):,.0f} to {max(it):,.0f})" for it in columns]
        build = f"{version} {'with' if gil else 'without'} the GIL"
        print("|", " | ".join([build, thread, *cells]), "|")


if __name__ == "__main__":
    main()
