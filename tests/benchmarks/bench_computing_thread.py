"""Puts per second of one server beside a thread that computes.

The server is a `RaftDriver` with default settings and a `LogDirectory`, which it syncs before it
answers. It runs under `shoal.sync.DriverCoordinator`, as in the Flask guide. The callers are either
tasks on the server's event loop, or one thread that uses `shoal.sync`. Each puts a new 256-byte
value under the next of 1,000 keys, and waits for the result. The computing thread runs a loop of
pure Python, which never releases the GIL by itself. It is measured with the default switch
interval of 5 ms, and with the Flask guide's 0.5 ms.

Each round starts a new process for each row in turn. A rate includes the puts that are in flight at
the end, and their time. The keys' versions must have grown by one for each acknowledged put, and
the computing thread must have made progress. A cell has the median of the rounds.
"""

import asyncio
import multiprocessing
import sys
import tempfile
import threading
import time
from contextlib import asynccontextmanager
from itertools import count
from statistics import median

import kvstore as kv
import shoal.sync
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver
from tests.benchmarks.tables import rounded

#: The title of a row, and the switch interval.
ROWS = {
    "none": None,
    "one, with the default switch interval of 5 ms": 0.005,
    "one, with an interval of 0.5 ms": 0.0005,
}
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


def in_process(seconds, interval):
    with tempfile.TemporaryDirectory() as folder, multiprocessing.get_context("fork").Pool(1) as it:
        return it.apply(measure, (folder, seconds, interval))


def table(is_quick):
    rounds, seconds = (1, 0.2) if is_quick else (3, 1.0)
    found = [[in_process(seconds, interval) for interval in ROWS.values()] for _ in range(rounds)]
    yield "Computing thread", *COLUMNS
    for title, *rates in zip(ROWS, *found, strict=True):
        yield title, *(rounded(median(column)) for column in zip(*rates, strict=True))
