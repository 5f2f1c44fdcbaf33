"""Throughput and latency of three server processes: `RaftDriver` and PySyncObj.

    python -m tests.benchmarks.bench_service [--rounds 3] [--seconds 1] [--callers 1 16 512]
    python -m tests.benchmarks.bench_service --baseline CHECKOUT --uvloop PYTHON

The servers use TCP on loopback, and the callers run in the leader's process. Each caller encodes a
request, waits for the result, and decodes and checks it. Reads are linearizable. `--workloads` has:

    counter       A write adds the length of a 256-byte command; `read` returns the sum.
    kvstore       A write puts a new 256-byte value under the next of 1,000 keys; `query` runs a
                  `Get`. PySyncObj has a plain dict, without revisions, history or watches.
    kvstore-100k  The same with 100,000 keys. Only the highest number of callers runs it, and for at
                  least 120,000 writes, so that the rate includes the cost of a snapshot.

Shoal has default settings and a `LogDirectory`, which it syncs before it answers. PySyncObj has a
journal file that it does not sync, and no linearizable reads. `--systems` has:

    shoal, shoal-tls      `TcpTransport`, without and with TLS
    aiohttp, grpc         a `CallTransport` of `examples/transports`
    coordinator           `shoal`, with `put` and `get` of a `DriverCoordinator`; not the counter
    shoal-dict            `shoal`, with PySyncObj's plain dict instead of the store; not the counter
    PySyncObj             short timers, for throughput
    PySyncObj-unbatched   no batches, for latency; quote the higher of PySyncObj's two rates

`--baseline` adds `shoal` on another checkout. `--uvloop` adds `shoal` on uvloop and the given
interpreter, which needs uvloop and Shoal's dependencies.

Each round starts a new cluster for each workload and system in turn, creates the keys, and measures
after a warm-up. All three servers must then hold one change for each acknowledged write. A cell has
the medians of the rounds: requests per second, and the 99th percentile of their latency. The
second table compares the first system with each other one, round by round.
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
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from functools import partial
from importlib import import_module
from itertools import count, repeat
from operator import attrgetter, truediv
from pathlib import Path
from statistics import median

import msgpack

ROOT = Path(__file__).resolve().parents[2]
COMMAND = bytes(256)
WARM_UP = 0.3
#: The number of keys of each workload.
KEYS = {"counter": 0, "kvstore": 1000, "kvstore-100k": 100_000}
#: The least number of writes in one measurement.
WRITES_MIN = {"kvstore-100k": 120_000}
#: The number of keys that one command creates.
FILL = 100
#: The seconds that a cluster has for its measurements, and a follower to apply the last write.
RUN_TIMEOUT, CATCH_UP_TIMEOUT, STALL_TIMEOUT = 600, 60, 10
PYSYNCOBJ = {
    "PySyncObj": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002},
    "PySyncObj-unbatched": {"appendEntriesUseBatch": False},
}
CALL_TRANSPORTS = ("aiohttp", "grpc")
WITH_KEYS = ("coordinator", "shoal-dict")
SYSTEMS = ("shoal", "shoal-tls", *WITH_KEYS, *CALL_TRANSPORTS)
DEFAULT_SYSTEMS = ("shoal", "shoal-dict", *PYSYNCOBJ)


class Total:
    value = 0

    def apply(self, index, command):
        self.value += len(command)
        return b"ok"

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


class Rows:
    """The dict of `pysyncobj_server`. A command is a list of pairs."""

    def __init__(self):
        self.rows, self.value = {}, 0

    def apply(self, index, command):
        for key, value in msgpack.unpackb(command):
            self.value += self.rows.get(key) != value
            self.rows[key] = value
        return b"ok"

    def snapshot(self):
        return msgpack.packb((self.rows, self.value))

    def restore(self, data):
        self.rows, self.value = msgpack.unpackb(data)


def summary(latencies, start):
    """Return the requests per second, and the 99th percentile in milliseconds."""
    rate = len(latencies) / (time.monotonic() - start)
    return rate, 1000 * sorted(latencies)[len(latencies) * 99 // 100]


def pairs(keys):
    """Yield the keys in rotation, each time with a value that no key has had."""
    for number in count():
        yield f"key/{number % keys}", b"%256d" % number


def fill(keys):
    """Yield the pairs that create the keys, in lists of `FILL`."""
    for first in range(0, keys, FILL):
        yield [(f"key/{number}", COMMAND) for number in range(first, first + FILL)]


def workload(name, system="shoal"):
    """Return Shoal's application, its commands, and a function that counts its changes."""
    if not KEYS[name]:
        return Total(), repeat(COMMAND), lambda total: total.value // len(COMMAND)
    if system == "shoal-dict":
        return Rows(), (msgpack.packb([pair]) for pair in pairs(KEYS[name])), attrgetter("value")
    import kvstore as kv  # noqa: PLC0415

    def changes(replica):
        return sum(entry.version for entry in replica.store.range("key/").entries)

    puts = (kv.encode_command(kv.Put(key, value)) for key, value in pairs(KEYS[name]))
    return kv.Replica(), puts, changes


# --- Shoal


@asynccontextmanager
async def running(application, own, places, directory, system="shoal", tls=None):
    from shoal import drivers  # noqa: PLC0415
    from shoal.disk import LogDirectory  # noqa: PLC0415

    create = partial(drivers.RaftDriver, application, own, LogDirectory(directory), initial=places)
    addresses = {place: ("127.0.0.1", int(place.rpartition(":")[2])) for place in places}
    async with AsyncExitStack() as stack:
        if system in CALL_TRANSPORTS:
            example = import_module(f"examples.transports.over_{system}")
            opening = example.open_transport(own, {place: place for place in places})
            transport = await stack.enter_async_context(opening)
        else:
            transport = drivers.TcpTransport(addresses, tls=tls and (*tls,), plaintext=not tls)
        server = create(send=transport.send)
        await stack.enter_async_context(transport.run(server))
        yield await stack.enter_async_context(server)


def counter_requests(server, commands):
    async def write():
        assert await server.submit(next(commands)) == b"ok"

    async def read():
        assert await server.read(value_of) >= 0

    def value_of(total):
        return total.value

    return {"write": write, "read": read}


def store_requests(server, commands, keys):
    import kvstore as kv  # noqa: PLC0415

    async def write():
        assert type(kv.decode_result(await server.submit(next(commands)))) is kv.PutOk

    async def read():
        query = kv.encode_command(kv.Get(f"key/{next(numbers) % keys}"))
        assert kv.decode_result(await server.query(query)).record

    numbers = count()
    return {"write": write, "read": read}


def coordinator_requests(coordinator, keys):
    async def write():
        key, value = next(puts)
        assert (await coordinator.put(key, value)).value == value

    async def read():
        assert await coordinator.get(f"key/{next(numbers) % keys}")

    puts, numbers = pairs(keys), count()
    return {"write": write, "read": read}


async def create_keys(server, keys, system):
    import kvstore as kv  # noqa: PLC0415

    async def create():
        for part in parts:
            if system == "shoal-dict":
                await server.submit(msgpack.packb(part))
                continue
            command = kv.Txn(then=tuple(kv.Put(key, value) for key, value in part))
            assert kv.decode_result(await server.submit(kv.encode_command(command)))

    parts = fill(keys)
    await asyncio.gather(*(create() for _ in range(4)))


async def measure_shoal(requests, loads, least):
    """Return the figures, and the number of writes that were acknowledged."""

    async def measure(job, callers, seconds, least=0):
        async def call():
            now = time.monotonic()
            while (begun := now) < start + seconds or len(latencies) < least:
                await request()
                latencies.append((now := time.monotonic()) - begun)

        request, latencies, start = requests[job], [], time.monotonic()
        await asyncio.gather(*(call() for _ in range(callers)))
        done[job] += len(latencies)
        return summary(latencies, start)

    results, done = [], defaultdict(int)
    for job, callers, seconds in loads:
        await measure(job, callers, WARM_UP)
        figures = await measure(job, callers, seconds, least if job == "write" else 0)
        results.append((job, callers, *figures))
    return results, done["write"]


async def shoal_server(system, name, own, places, directory, loads, tls):
    keys, (application, commands, changes) = KEYS[name], workload(name, system)
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        server = await enter(running(application, own, places, directory, system, tls))
        if system == "coordinator":
            coordinator = await enter(import_module("shoal").DriverCoordinator(server))
            requests = coordinator_requests(coordinator, keys)
        elif keys and system != "shoal-dict":
            requests = store_requests(server, commands, keys)
        else:
            requests = counter_requests(server, commands)
        while not has_input():
            if server.leader == own and is_first_leader(directory):
                await create_keys(server, keys, system)
                results, writes = await measure_shoal(requests, loads, WRITES_MIN.get(name, 0))
                tell([results, keys + writes])
            await asyncio.sleep(0.1)
        while True:
            tell(await server.read(changes, stale=True))
            await asyncio.to_thread(input)


# --- PySyncObj


def pysyncobj_server(system, name, own, places, directory, loads, _):
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated  # noqa: PLC0415

    class Replicated(SyncObj):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.value, self.rows, self.changes = 0, {}, 0

        @replicated
        def add(self, command):
            self.value += len(command)
            return b"ok"

        @replicated
        def put(self, key, value):
            self.changes += self.rows.get(key) != value
            self.rows[key] = value
            return b"ok"

        @replicated
        def create(self, part):
            self.rows.update(part)
            self.changes += len(part)

    def measure(callers, seconds, least=0):
        def send(now):
            if keys:
                server.put(*next(puts), callback=partial(on_result, now))
            else:
                server.add(COMMAND, callback=partial(on_result, now))

        def on_result(begun, result, error):
            now = time.monotonic()
            if error != FAIL_REASON.SUCCESS or result != b"ok":
                errors.append(error)
            latencies.append(now - begun)
            if not errors and (now < start + seconds or len(latencies) < least):
                send(now)
            else:
                finished.release()

        latencies, errors, start, finished = [], [], time.monotonic(), threading.Semaphore(0)
        for _ in range(callers):
            send(time.monotonic())
        for _ in range(callers):
            completed = len(latencies)
            while not finished.acquire(timeout=STALL_TIMEOUT):
                assert completed < (completed := len(latencies)), "writes have got no result"
        assert not errors, f"a write has failed with FAIL_REASON {errors[0]}"
        writes.append(len(latencies))
        return summary(latencies, start)

    files = {"journalFile": f"{directory}.log", "fullDumpFile": f"{directory}.dump"}
    config = SyncObjConf(**files, **PYSYNCOBJ[system])
    server = Replicated(own, [place for place in places if place != own], config)
    keys, results, writes = KEYS[name], [], []
    puts = pairs(keys)
    while not has_input():
        if server._isLeader() and is_first_leader(directory):
            for part in fill(keys):
                server.create(part, sync=True, timeout=STALL_TIMEOUT)
            for job, callers, seconds in loads:
                if job == "write":
                    measure(callers, WARM_UP)
                    figures = measure(callers, seconds, WRITES_MIN.get(name, 0))
                    results.append((job, callers, *figures))
            tell([results, keys + sum(writes)])
        time.sleep(0.1)
    while True:
        tell(server.changes if keys else server.value // len(COMMAND))
        input()


# --- the processes


def has_input():
    """Consume a line of input, if there is one. Each line asks for the number of changes."""
    return bool(select.select([sys.stdin], [], [], 0)[0]) and input() == ""


def tell(value):
    print(json.dumps(value), flush=True)


def is_first_leader(directory):
    """Return true once in a cluster, so that a later leader adds no second load."""
    try:
        Path(directory).with_name("leader").touch(exist_ok=False)
    except FileExistsError:
        return False
    return True


def serve(has_uvloop, system, *arguments):
    if system in PYSYNCOBJ:
        pysyncobj_server(system, *arguments)
    else:
        (import_module("uvloop") if has_uvloop else asyncio).run(shoal_server(system, *arguments))


def certificate(folder):
    from tests.support.certificates import Authority  # noqa: PLC0415

    authority = Authority(Path(folder))
    files = authority.issue("server")
    return authority.file, files["cert_file"], files["key_file"]


def run_cluster(name, loads, system="shoal", checkout=ROOT, uvloop=None):
    """Return the job, the callers, the rate and the latency for each of the `loads`.

    A load is a job ("write" or "read"), a number of callers and the seconds.
    """
    from tests.support.ports import free_place  # noqa: PLC0415

    def answer(servers):
        ready, _, _ = select.select([server.stdout for server in servers], [], [], RUN_TIMEOUT)
        if not (line := ready and ready[0].readline()):
            sys.exit(f"{system} gave no result for {name}:\n{errors.read_text()}")
        return json.loads(line)

    def changes_of(server):
        server.stdin.write(b"\n")
        return answer([server])

    places = [free_place() for _ in range(3)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        servers, errors = [], Path(folder, "errors")
        tls = certificate(folder) if system.endswith("-tls") else None
        for number, own in enumerate(places):
            arguments = [bool(uvloop), system, name, own, places, f"{folder}/{number}", loads, tls]
            server = subprocess.Popen(
                [uvloop or sys.executable, "-P", __file__, "serve", json.dumps(arguments)],
                bufsize=0,
                env=os.environ | {"PYTHONPATH": str(checkout)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stack.enter_context(errors.open("a")),
            )
            servers.append(stack.enter_context(server))
            stack.callback(server.kill)
        results, writes = answer(servers)
        deadline = time.monotonic() + CATCH_UP_TIMEOUT
        for server in servers:
            while (changes := changes_of(server)) != writes:
                if changes > writes or time.monotonic() > deadline:
                    sys.exit(f"{system} has made {changes} changes for {writes} writes to {name}")
                time.sleep(0.1)
        return results


def run_round(name, loads, system, *options):
    """Return `run_cluster`'s results. If PySyncObj fails, say so, and give it a second cluster."""
    try:
        return run_cluster(name, loads, system, *options)
    except SystemExit as failure:
        if system not in PYSYNCOBJ:
            raise
        print(f"A round is repeated: {failure}", file=sys.stderr)
    return run_cluster(name, loads, system, *options)


# --- the report


def print_table(names, rows, cell):
    print("| Workload | Request | Callers |", " | ".join(names), "|")
    print(f"|---|---|--:|{'--:|' * len(names)}")
    for load, row in rows.items():
        print("|", " | ".join([*map(str, load), *(cell(row, name) for name in names)]), "|")


def report(names, rows):
    def figures(row, name):
        if name not in row:
            return ""
        return "{:,.0f} ({:.1f} ms)".format(*map(median, zip(*row[name], strict=True)))

    def spread(values, form):
        return f"{median(values):{form}} ({min(values):{form}} to {max(values):{form}})"

    def ratios(row, name):
        if name not in row or first not in row:
            return ""
        ours, theirs = ([rate for rate, _ in row[each]] for each in (first, name))
        if name == first:
            return spread(ours, ",.0f")
        return spread(list(map(truediv, ours, theirs)), ".2f")

    first = names[0]
    print_table(names, rows, figures)
    print(f"\nThe rate of {first}, and that rate divided by each other one: the median and range.")
    print_table(names, rows, ratios)


def main(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--rounds", type=int, default=3)
    add("--seconds", type=float, default=1)
    add("--callers", type=int, nargs="+", default=[1, 16, 512])
    add("--requests", nargs="+", choices=["write", "read"], default=["write", "read"])
    add("--workloads", nargs="+", choices=KEYS, default=list(KEYS))
    add("--systems", nargs="+", choices=[*SYSTEMS, *PYSYNCOBJ], default=DEFAULT_SYSTEMS)
    add("--baseline", type=Path, metavar="CHECKOUT")
    add("--uvloop", metavar="PYTHON")
    options = parser.parse_args(arguments)
    clusters = {system: (system,) for system in options.systems}
    if options.baseline:
        if not (options.baseline / "shoal").is_dir():
            parser.error(f"{options.baseline} is not a checkout of Shoal")
        clusters["baseline"] = "shoal", options.baseline.resolve()
    if options.uvloop:
        clusters["uvloop"] = "shoal", ROOT, options.uvloop
    rows = defaultdict(dict)
    for _ in range(options.rounds):
        for name in options.workloads:
            callers = [max(options.callers)] if name in WRITES_MIN else options.callers
            loads = [(job, each, options.seconds) for job in options.requests for each in callers]
            for system, cluster in clusters.items():
                if KEYS[name] or system not in WITH_KEYS:
                    for job, number, *figures in run_round(name, loads, *cluster):
                        rows[name, job, number].setdefault(system, []).append(figures)
    report(list(clusters), rows)


if __name__ == "__main__":
    serve(*json.loads(sys.argv[2])) if sys.argv[1:2] == ["serve"] else main()
