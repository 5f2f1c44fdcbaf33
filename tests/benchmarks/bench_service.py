"""Throughput and latency of three server processes: `RaftDriver` and PySyncObj.

    python -m tests.benchmarks.bench_service [--rounds 5] [--seconds 1] [--baseline CHECKOUT]

The servers use TCP on loopback, without TLS, and the callers run in the leader's process. Each
caller waits for a result before its next request. A write adds the length of a 256-byte command to
a counter, or puts a 256-byte value under one of 1,000 keys of a `kvstore.Replica`. A read is
linearizable, and returns the counter or one key.

Each round starts a new cluster of each system in turn, and measures each job after a warm-up. A
cell has the medians of the rounds: requests per second, and the 99th percentile of their latency.

Shoal has default settings, the transport of `examples/service` and a `LogDirectory`, which it syncs
before it answers. PySyncObj has a journal file that it does not sync, and no linearizable reads. It
runs with short timers, for throughput, and without batches, for latency. Quote the higher rate.

The systems `aiohttp` and `grpc` run the counter on a `CallTransport` of `examples/transports`:

    python -m tests.benchmarks.bench_service --callers 512 --systems counter aiohttp grpc
"""

import argparse
import asyncio
import json
import os
import select
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from importlib import import_module
from itertools import cycle
from pathlib import Path
from statistics import median

ROOT = Path(__file__).resolve().parents[2]
COMMAND = bytes(256)
WARM_UP = 0.3
PYSYNCOBJ = {
    "PySyncObj": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002},
    "PySyncObj-unbatched": {"appendEntriesUseBatch": False},
}
SYSTEMS = ("counter", "kvstore", *PYSYNCOBJ)
CALL_TRANSPORTS = ("aiohttp", "grpc")


class Total:
    value = 0

    def apply(self, index, command):
        self.value += len(command)
        return b"ok"

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


def summary(latencies, start):
    """Return the requests per second, and the 99th percentile in milliseconds."""
    rate = len(latencies) / (time.monotonic() - start)
    return rate, 1000 * sorted(latencies)[len(latencies) * 99 // 100]


def workload(system):
    """Return the application, its commands and its read."""
    if system != "kvstore":
        return Total(), [COMMAND], lambda total: total.value
    import kvstore as kv  # noqa: PLC0415

    puts = [kv.encode_command(kv.Put(f"key/{number}", COMMAND)) for number in range(1000)]
    return kv.Replica(), puts, lambda replica: replica.store.get("key/0").value


@asynccontextmanager
async def running(system, application, own, places, directory):
    from examples.service.transport import Transport  # noqa: PLC0415
    from shoal.disk import LogDirectory  # noqa: PLC0415
    from shoal.drivers import RaftDriver  # noqa: PLC0415

    create = partial(RaftDriver, application, own, LogDirectory(directory), initial=places)
    if system in CALL_TRANSPORTS:
        example = import_module(f"examples.transports.over_{system}")
        async with example.open_transport(own, {place: place for place in places}) as transport:
            server = create(send=transport.send)
            async with transport.run(server), server:
                yield server
    else:
        addresses = {place: ("127.0.0.1", int(place.rpartition(":")[2])) for place in places}
        transport = Transport(addresses[own], None, None)
        server = create(send=transport.send)
        transport.addresses = addresses
        transport.on_message = server.receive
        async with transport, server:
            yield server


async def shoal_server(system, own, places, directory, loads):
    async def measure(request, arguments, callers, seconds):
        async def call():
            now = time.monotonic()
            while (begun := now) < start + seconds:
                await request(next(arguments))
                latencies.append((now := time.monotonic()) - begun)

        latencies, start = [], time.monotonic()
        await asyncio.gather(*(call() for _ in range(callers)))
        return summary(latencies, start)

    application, commands, read = workload(system)
    async with running(system, application, own, places, directory) as server:
        while server.leader != own:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        jobs = {"write": (server.submit, cycle(commands)), "read": (server.read, cycle([read]))}
        results = []
        for name, job in jobs.items():
            for callers, seconds in loads:
                await measure(*job, callers, WARM_UP)
                results.append((name, callers, *await measure(*job, callers, seconds)))
        print(json.dumps(results), flush=True)
        await asyncio.sleep(60)


def pysyncobj_server(system, own, places, directory, loads):
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated  # noqa: PLC0415

    class Replicated(SyncObj):
        value = 0

        @replicated
        def add(self, command):
            self.value += len(command)
            return b"ok"

    def measure(callers, seconds):
        def on_result(begun, _, error):
            now = time.monotonic()
            if error == FAIL_REASON.SUCCESS:
                latencies.append(now - begun)
            if now < start + seconds:
                total.add(COMMAND, callback=partial(on_result, now))
            else:
                finished.release()

        latencies, start, finished = [], time.monotonic(), threading.Semaphore(0)
        for _ in range(callers):
            total.add(COMMAND, callback=partial(on_result, time.monotonic()))
        for _ in range(callers):
            finished.acquire()
        return summary(latencies, start)

    files = {"journalFile": f"{directory}.log", "fullDumpFile": f"{directory}.dump"}
    config = SyncObjConf(**files, **PYSYNCOBJ[system])
    total, results = Replicated(own, [place for place in places if place != own], config), []
    while not total._isLeader():
        time.sleep(0.1)
    for callers, seconds in loads:
        measure(callers, WARM_UP)
        results.append(("write", callers, *measure(callers, seconds)))
    print(json.dumps(results), flush=True)
    time.sleep(60)


def serve(system, *arguments):
    if system in PYSYNCOBJ:
        pysyncobj_server(system, *arguments)
    else:
        asyncio.run(shoal_server(system, *arguments))


def run_cluster(system, checkout, loads):
    """Return the job, the callers, the rate and the latency of each measurement."""
    from tests.support.ports import free_place  # noqa: PLC0415

    places = [free_place() for _ in range(3)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        outputs, errors = [], Path(folder, "errors")
        for number, own in enumerate(places):
            arguments = json.dumps([system, own, places, f"{folder}/{number}", loads])
            server = subprocess.Popen(
                [sys.executable, "-P", __file__, "serve", arguments],
                env=os.environ | {"PYTHONPATH": str(checkout)},
                stdout=subprocess.PIPE,
                stderr=stack.enter_context(errors.open("a")),
            )
            stack.enter_context(server)
            stack.callback(server.kill)
            outputs.append(server.stdout)
        ready, _, _ = select.select(outputs, [], [], 60 + 2 * sum(each for _, each in loads))
        if not (line := ready and ready[0].readline()):
            sys.exit(f"{system} gave no result:\n{errors.read_text()}")
        return json.loads(line)


def report(names, cells):
    print("| Request | Callers |", " | ".join(names), "|")
    for (job, callers), row in cells.items():
        medians = (list(map(median, zip(*row.get(name, ()), strict=True))) for name in names)
        texts = (" {:,.0f} ({:.1f} ms) |".format(*each) if each else " |" for each in medians)
        print(f"| {job} | {callers} |{''.join(texts)}")
    print("\nThe range of the rates:")
    for (job, callers), row in cells.items():
        rates = {name: [rate for rate, _ in rounds] for name, rounds in row.items()}
        texts = [f"{name} {min(each):,.0f} to {max(each):,.0f}" for name, each in rates.items()]
        for name, base in ("counter", "baseline"), *((each, "counter") for each in CALL_TRANSPORTS):
            if {name, base} <= rates.keys():
                texts.append(f"{name} / {base} {median(rates[name]) / median(rates[base]):.2f}")
        print(f"{job}, {callers}:", "; ".join(texts))


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 16, 512])
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS + CALL_TRANSPORTS, default=SYSTEMS)
    parser.add_argument("--baseline", type=Path, help="also run the counter on this checkout")
    options = parser.parse_args()
    clusters = {system: (system, ROOT) for system in options.systems}
    if options.baseline:
        if not (options.baseline / "shoal").is_dir():
            parser.error(f"{options.baseline} is not a checkout of Shoal")
        clusters["baseline"] = "counter", options.baseline
    loads = [(callers, options.seconds) for callers in options.callers]
    cells = defaultdict(dict)
    for _ in range(options.rounds):
        for name, cluster in clusters.items():
            for job, callers, *figures in run_cluster(*cluster, loads):
                cells[job, callers].setdefault(name, []).append(figures)
    report(clusters, cells)


if __name__ == "__main__":
    serve(*json.loads(sys.argv[2])) if sys.argv[1:2] == ["serve"] else main()
