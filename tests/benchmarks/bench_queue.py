"""How the work queue scales with its workers, and what a job costs a server.

    python -m tests.benchmarks.bench_queue [ROUNDS]

Workers finish a backlog of empty jobs on one server of each backend, behind a relay that adds
50 ms to each round trip. They share one client, or have one each. Then 16 workers of one client
use `shoal serve` directly, in turn with the last release's server and workers, and the server's CPU
time is read from /proc. The tables have the medians. It needs etcd and PostgreSQL.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from functools import partial
from itertools import count
from pathlib import Path
from statistics import median

import shoal
from tests.benchmarks.processor_time import used
from tests.interop.postgresql import Postgres
from tests.interop.servers import ETCD
from tests.support.ports import free_port
from tests.support.releases import LAST, unpack
from tests.support.source import ROOT
from tests.support.waiting import until

ROUND_TRIP, SECONDS, WORKERS, JOBS = 0.05, 3.0, 16, 1000

NAMES = (f"queue{number}" for number in count())

#: Runs with either release. It prints a line before and after the workers run.
DRAIN = f"""
import asyncio, sys, shoal

async def main(url, name):
    async def work():
        for _ in jobs:
            async with queue.take():
                pass

    async with shoal.connect(url) as store:
        queue, jobs = store.queue(name, ttl=30), iter(range({JOBS}))
        await asyncio.gather(*(queue.put(b"") for _ in range({JOBS})))
        input("full\\n")
        await asyncio.gather(*(work() for _ in range({WORKERS})))
        input("empty\\n")

asyncio.run(main(*sys.argv[1:]))
"""


async def relay(port, reader, writer):
    async def copy(source, target):
        later = partial(asyncio.get_running_loop().call_later, ROUND_TRIP / 2)
        with suppress(OSError):
            while data := await source.read(1 << 16):
                later(target.write, data)
        later(target.close)

    with suppress(OSError, asyncio.CancelledError):
        back, forth = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(copy(reader, forth), copy(back, writer))


def start(stack, *command, code=ROOT):
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    process = stack.enter_context(subprocess.Popen(command, cwd=code, **quiet))
    stack.callback(process.kill)
    return process


def serve(stack, folder, *flags, code=ROOT):
    address = f"127.0.0.1:{free_port()}"
    command = sys.executable, "-m", "shoal", "serve", f"--directory={folder}", f"--bind={address}"
    return f"shoal://{address}", start(stack, *command, *flags, code=code)


async def ready(url):
    async def responds():
        with suppress(shoal.ShoalError):
            async with shoal.connect(url) as store:
                return await store.put("ready", b"")

    await until(responds, 0.5, timeout=120)


async def rate(url, clients, concurrency):
    async def handler(_):
        times.append(time.monotonic())

    name, times, stop = next(NAMES), [], asyncio.Event()
    async with AsyncExitStack() as stack:
        stores = (stack.enter_async_context(shoal.connect(url)) for _ in range(clients))
        queues = [store.queue(name, ttl=30) for store in await asyncio.gather(*stores)]
        await queues[0].put_many([b""] * round(clients * concurrency * (SECONDS + 1) / ROUND_TRIP))
        work = asyncio.gather(
            *(it.work(handler, concurrency=concurrency, stop=stop) for it in queues)
        )
        await until(lambda: len(times) >= 2 * clients * concurrency)
        began = time.monotonic()
        await asyncio.sleep(SECONDS)
        stop.set()
        await work
        await stack.enter_async_context(store := shoal.connect(url))
        await store.delete_all(f"{name}/")
    return sum(began <= each < began + SECONDS for each in times) / SECONDS


def backends(stack, folder):
    """Start each server; yield its name, its URL through the relay, and both ports."""
    near, far = free_port(), free_port()
    url, _ = serve(stack, folder / "slow", f"--store-port={far}", f"--advertise-store-port={near}")
    yield "Shoal", url, near, far
    near, server = free_port(), stack.enter_context(closing(Postgres()))
    yield "PostgreSQL", server.url().replace(server.address, f"127.0.0.1:{near}"), near, server.port
    near, far = free_port(), free_port()
    flags = [f"--{kind}-client-urls=http://127.0.0.1:{far}" for kind in ("listen", "advertise")]
    peers = f"--listen-peer-urls=http://127.0.0.1:{free_port()}"
    start(stack, ETCD, f"--data-dir={folder / 'etcd'}", peers, *flags)
    yield "etcd", f"etcd://127.0.0.1:{near}", near, far


async def scaling(stack, folder, rounds):
    print("| Backend | 1 worker | 16 in one client | 16 clients |\n|---|--:|--:|--:|")
    shapes = (1, 1), (1, WORKERS), (WORKERS, 1)
    for name, url, near, far in backends(stack, folder):
        stack.callback((await asyncio.start_server(partial(relay, far), "127.0.0.1", near)).close)
        await ready(url)
        rates = [[await rate(url, *shape) for shape in shapes] for _ in range(rounds)]
        one, *many = map(median, zip(*rates, strict=True))
        print(f"| {name} | {one:.1f} |", *(f"{it:.0f} ({it / one:.1f} times) |" for it in many))


def cost(code, url, server):
    """Return the server's CPU time for each job, in milliseconds."""
    command = [sys.executable, "-c", DRAIN, url, next(NAMES)]
    pipes, times = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}, []
    with subprocess.Popen(command, cwd=code, **pipes) as client:
        for _ in range(2):
            assert client.stdout.readline()
            times.append(used([server.pid]))
            os.write(client.stdin.fileno(), b"\n")
    return 1000 * (times[1] - times[0]) / JOBS


def costs(stack, folder, rounds):
    codes = {LAST: unpack(folder / "release"), "this checkout": ROOT}
    servers = [(code, *serve(stack, folder / name, code=code)) for name, code in codes.items()]
    for _, url, _ in servers:
        asyncio.run(ready(url))
    times = [[cost(*server) for server in servers] for _ in range(rounds)]
    print("| Release | Server CPU, ms per job |\n|---|--:|")
    for name, each in zip(codes, zip(*times, strict=True), strict=True):
        print(f"| {name} | {median(each):.2f} |")


def main(rounds=3):
    with tempfile.TemporaryDirectory() as folder:
        with ExitStack() as stack:
            costs(stack, Path(folder), rounds)
        print()
        with asyncio.Runner() as runner, ExitStack() as stack:
            runner.run(scaling(stack, Path(folder), rounds))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
