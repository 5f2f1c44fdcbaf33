"""Throughput and latency of three server processes: `RaftDriver` and PySyncObj.

The servers use TCP on loopback, and the callers run in the leader's process. Each caller encodes a
request, waits for the result, and decodes and checks it. A write puts a new 256-byte value under
the next of 1,000 keys. A read is a linearizable `query` of a `Get`. The systems are:

    dict                  a plain dict on a `LogDirectory`, which Shoal syncs before it answers
    dict-in-memory        the same on a `MemoryStorage`
    kvstore               `kvstore.Replica` on a `LogDirectory`
    PySyncObj             the same dict, with short timers, for throughput
    PySyncObj-unbatched   no batches, for latency

Shoal has default settings. PySyncObj has a journal file that it does not sync, and no linearizable
reads. Its cell has the faster of its two modes.

Each round starts a new cluster for each system in turn, creates the keys, and measures after a
warm-up. All three servers must then hold one change for each acknowledged write. A cell has the
medians of the rounds: requests per second, and the 99th percentile of their latency.
"""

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
from contextlib import ExitStack
from functools import partial
from itertools import count
from operator import attrgetter
from pathlib import Path
from statistics import median

import msgpack

import kvstore as kv
from raft.statemachine import MemoryStorage
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver, TcpTransport
from tests.benchmarks.tables import rounded
from tests.support.ports import free_place
from tests.support.source import ROOT

COMMAND = bytes(256)
WARM_UP = 0.3
KEYS = 1000
#: The number of keys that one command creates.
FILL = 100
#: The seconds that a cluster has for its measurements, and a follower to apply the last write.
RUN_TIMEOUT, CATCH_UP_TIMEOUT, STALL_TIMEOUT = 90, 20, 10
PYSYNCOBJ = {
    "PySyncObj": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.002},
    "PySyncObj-unbatched": {"appendEntriesUseBatch": False},
}
#: The title of a column, and the job and the systems of which it shows the fastest.
COLUMNS = {
    "A dict, synced": ("write", ["dict"]),
    "A dict, log in memory": ("write", ["dict-in-memory"]),
    "A dict on PySyncObj, not synced": ("write", list(PYSYNCOBJ)),
    "`kvstore`, synced": ("write", ["kvstore"]),
    "Reads of `kvstore`": ("read", ["kvstore"]),
}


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


def pairs():
    """Yield the keys in rotation, each time with a value that no key has had."""
    for number in count():
        yield f"key/{number % KEYS}", b"%256d" % number


def fill():
    """Yield the pairs that create the keys, in lists of `FILL`."""
    for first in range(0, KEYS, FILL):
        yield [(f"key/{number}", COMMAND) for number in range(first, first + FILL)]


def workload(system):
    """Return Shoal's application, its commands, and a function that counts its changes."""
    if system != "kvstore":
        return Rows(), (msgpack.packb([pair]) for pair in pairs()), attrgetter("value")

    def changes(replica):
        return sum(entry.version for entry in replica.store.range("key/").entries)

    return kv.Replica(), (kv.encode_command(kv.Put(*pair)) for pair in pairs()), changes


# --- Shoal


def dict_requests(server, commands):
    async def create(part):
        assert await server.submit(msgpack.packb(part)) == b"ok"

    async def write():
        assert await server.submit(next(commands)) == b"ok"

    return {"create": create, "write": write}


def store_requests(server, commands):
    async def create(part):
        command = kv.Txn(then=tuple(kv.Put(key, value) for key, value in part))
        assert kv.decode_result(await server.submit(kv.encode_command(command)))

    async def write():
        assert type(kv.decode_result(await server.submit(next(commands)))) is kv.PutOk

    async def read():
        query = kv.encode_command(kv.Get(f"key/{next(numbers) % KEYS}"))
        assert kv.decode_result(await server.query(query)).record

    numbers = count()
    return {"create": create, "write": write, "read": read}


async def measure_shoal(requests, loads):
    """Return the figures, and the number of writes that were acknowledged."""

    async def measure(job, callers, seconds):
        async def call():
            now = time.monotonic()
            while (begun := now) < start + seconds:
                await request()
                latencies.append((now := time.monotonic()) - begun)

        request, latencies, start = requests[job], [], time.monotonic()
        await asyncio.gather(*(call() for _ in range(callers)))
        done[job] += len(latencies)
        return summary(latencies, start)

    results, done = [], defaultdict(int)
    for job, callers, seconds in loads:
        await measure(job, callers, WARM_UP)
        figures = await measure(job, callers, seconds)
        results.append((job, callers, *figures))
    return results, done["write"]


async def shoal_server(system, own, places, directory, loads):
    application, commands, changes = workload(system)
    storage = MemoryStorage() if system == "dict-in-memory" else LogDirectory(directory)
    addresses = {place: ("127.0.0.1", int(place.rpartition(":")[2])) for place in places}
    transport = TcpTransport(addresses, plaintext=True)
    server = RaftDriver(application, own, storage, initial=places, send=transport.send)
    requests = (store_requests if system == "kvstore" else dict_requests)(server, commands)
    async with transport.run(server), server:
        while not has_input():
            if server.leader == own and is_first_leader(directory):
                await asyncio.gather(*map(requests["create"], fill()))
                results, writes = await measure_shoal(requests, loads)
                tell([results, KEYS + writes])
            await asyncio.sleep(0.1)
        while True:
            tell(await server.read(changes, stale=True))
            await asyncio.to_thread(input)


# --- PySyncObj


def pysyncobj_server(system, own, places, directory, loads):
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated  # noqa: PLC0415

    class Replicated(SyncObj):
        def __init__(self, *arguments):
            super().__init__(*arguments)
            self.rows, self.changes = {}, 0

        @replicated
        def put(self, key, value):
            self.changes += self.rows.get(key) != value
            self.rows[key] = value
            return b"ok"

        @replicated
        def create(self, part):
            self.rows.update(part)
            self.changes += len(part)

    def measure(callers, seconds):
        def send(now):
            server.put(*next(puts), callback=partial(on_result, now))

        def on_result(begun, result, error):
            now = time.monotonic()
            if error != FAIL_REASON.SUCCESS or result != b"ok":
                errors.append(error)
            latencies.append(now - begun)
            if not errors and now < start + seconds:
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
    config = SyncObjConf(**files, connectionRetryTime=0.1, **PYSYNCOBJ[system])
    server = Replicated(own, [place for place in places if place != own], config)
    puts, results, writes = pairs(), [], []
    # PySyncObj has no pre-vote, so a server that connects late would depose the leader.
    while not all(map(server.isNodeConnected, server.otherNodes)):
        time.sleep(0.1)
    time.sleep(config.raftMaxTimeout)
    while not has_input():
        if server._isLeader() and is_first_leader(directory):
            for part in fill():
                server.create(part, sync=True, timeout=STALL_TIMEOUT)
            for job, callers, seconds in loads:
                measure(callers, WARM_UP)
                results.append((job, callers, *measure(callers, seconds)))
            tell([results, KEYS + sum(writes)])
        time.sleep(0.1)
    while True:
        tell(server.changes)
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


def serve(system, *arguments):
    if system in PYSYNCOBJ:
        pysyncobj_server(system, *arguments)
    else:
        asyncio.run(shoal_server(system, *arguments))


def run_cluster(system, loads, path=ROOT):
    """Return the job, the callers, the rate and the latency for each of the `loads`.

    A load is a job ("write" or "read"), a number of callers and the seconds. `path` is the
    servers' `PYTHONPATH`.
    """

    def answer(servers):
        ready, _, _ = select.select([server.stdout for server in servers], [], [], RUN_TIMEOUT)
        if not (line := ready and ready[0].readline()):
            sys.exit(f"{system} gave no result:\n{errors.read_text()}")
        return json.loads(line)

    def changes_of(server):
        server.stdin.write(b"\n")
        return answer([server])

    places = [free_place() for _ in range(3)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        servers, errors = [], Path(folder, "errors")
        for number, own in enumerate(places):
            arguments = [system, own, places, f"{folder}/{number}", loads]
            server = subprocess.Popen(
                [sys.executable, "-P", __file__, json.dumps(arguments)],
                bufsize=0,
                env=os.environ | {"PYTHONPATH": str(path)},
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
                    sys.exit(f"{system} has made {changes} changes for {writes} writes")
                time.sleep(0.1)
        return results


def run_round(system, loads):
    """Return `run_cluster`'s results. If PySyncObj fails, say so, and give it a second cluster."""
    try:
        return run_cluster(system, loads)
    except SystemExit as failure:
        if system not in PYSYNCOBJ:
            raise
        print(f"A round is repeated: {failure}", file=sys.stderr)
    return run_cluster(system, loads)


def table(is_quick):
    def cell(job, systems, number):
        medians = [[*map(median, zip(*found[it, job, number], strict=True))] for it in systems]
        return "{} ({} ms)".format(*map(rounded, max(medians)))

    rounds, seconds, callers = (1, 0.1, [4]) if is_quick else (3, 1.5, [1, 16, 512])
    loads, found = defaultdict(list), defaultdict(list)
    for job, systems in COLUMNS.values():
        for system in systems:
            loads[system] += [(job, number, seconds) for number in callers]
    for system in [*loads] * rounds:
        for job, number, *figures in run_round(system, loads[system]):
            found[system, job, number].append(figures)
    yield "Callers", *COLUMNS
    for number in callers:
        yield str(number), *(cell(*column, number) for column in COLUMNS.values())


if __name__ == "__main__":
    serve(*json.loads(sys.argv[1]))
