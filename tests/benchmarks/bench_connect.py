"""`shoal.connect` compared with PyPI's `etcd3` and `aetcd`, on one real etcd.

    python -m tests.benchmarks.bench_connect [ROUNDS]

Each library runs in its own process, and they take turns. The table has the median operations
per second, and the client's CPU time per operation. `etcd3` runs on protobuf's pure-Python
implementation, because its generated code does not load otherwise. Its lock raises `TypeError`
with current releases of `tenacity`, so first run `pip install 'tenacity<7'`.
"""

import asyncio
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

#: Each workload's operation and number of concurrent callers.
#: The callers share one client, except for "lock, own clients".
WORKLOADS = [
    ("put", 1),
    ("get", 1),
    ("put", 16),
    ("get", 16),
    ("lock", 4),
    ("lock, own clients", 4),
]

#: Seconds for each client in one round.
SECONDS = 0.5

VALUE = bytes(100)


def measured(run, seconds):
    began, cpu = time.perf_counter(), time.process_time()
    count = run(began + seconds)
    return count / (time.perf_counter() - began), (time.process_time() - cpu) / count


def selector(connect):
    """Return a function that returns the operation of each caller; `connect` adds a client."""
    clients = [connect()]

    def select(name, callers):
        if name in clients[0]:
            return [clients[0][name]] * callers
        clients.extend(connect() for _ in range(callers - len(clients)))
        return [each["lock"] for each in clients[:callers]]

    return select


def in_threads(connect):
    select = selector(connect)

    def repeat(operation, end):
        count = 0
        while time.perf_counter() < end:
            operation()
            count += 1
        return count

    def workload(name, callers, seconds):
        operations = select(name, callers)
        with ThreadPoolExecutor(callers) as pool:
            return measured(lambda end: sum(pool.map(repeat, operations, [end] * callers)), seconds)

    return workload


def in_tasks(connect):
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    select = selector(lambda: loop.run_until_complete(connect()))

    async def repeat(operation, end):
        count = 0
        while time.perf_counter() < end:
            await operation()
            count += 1
        return count

    async def together(operations, end):
        return sum(await asyncio.gather(*(repeat(each, end) for each in operations)))

    def workload(name, callers, seconds):
        operations = select(name, callers)
        return measured(lambda end: loop.run_until_complete(together(operations, end)), seconds)

    return workload


def blocking_client(side, host, port):
    if side == "etcd3":
        import etcd3  # noqa: PLC0415

        client = etcd3.client(host, port)
    else:
        import shoal.sync  # noqa: PLC0415

        client = shoal.sync.connect(f"etcd://{host}:{port}")
        client.start()

    def lock():
        with client.lock(side, ttl=30):
            pass

    return {"put": lambda: client.put("key", VALUE), "get": lambda: client.get("key"), "lock": lock}


async def async_client(side, host, port):
    if side == "aetcd":
        import aetcd  # noqa: PLC0415

        client, key, name = aetcd.Client(host, port), b"key", side.encode()
        await client.connect()
    else:
        import shoal  # noqa: PLC0415

        client, key, name = shoal.connect(f"etcd://{host}:{port}"), "key", side
        await client.start()

    async def lock():
        async with client.lock(name, ttl=30):
            pass

    return {"put": lambda: client.put(key, VALUE), "get": lambda: client.get(key), "lock": lock}


SIDES = {
    "shoal": (in_tasks, async_client),
    "aetcd": (in_tasks, async_client),
    "shoal.sync": (in_threads, blocking_client),
    "etcd3": (in_threads, blocking_client),
}


def serve(side, host, port):
    """Run each workload that standard input names, and print its result."""
    runner, connect = SIDES[side]
    workload = runner(lambda: connect(side, host, int(port)))
    print("ready", flush=True)
    for line in sys.stdin:
        try:
            result = workload(*json.loads(line))
        except Exception as error:  # noqa: BLE001 - a failure of a client is a result
            result = repr(error)
        print(json.dumps(result), flush=True)


def start(side, address):
    pure = {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"} if side == "etcd3" else {}
    command = [sys.executable, __file__, side, *map(str, address)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    process = subprocess.Popen(command, env=os.environ | pure, **pipes)
    assert process.stdout.readline() == "ready\n"
    return process


def cell(results):
    if errors := [each for each in results if isinstance(each, str)]:
        return errors[0][:70]
    rate, cpu = (statistics.median(each) for each in zip(*results, strict=True))
    return f"{rate:,.0f} ({cpu * 1e6:,.0f} µs)"


def main(rounds=5):
    from tests.support.ports import free_address  # noqa: PLC0415

    with tempfile.TemporaryDirectory() as directory:
        address, processes, order = free_address(), {}, random.Random(0)
        url, peer = (f"http://{host}:{port}" for host, port in (address, free_address()))
        flags = [f"--{name}-client-urls={url}" for name in ("listen", "advertise")]
        command = ["etcd", f"--data-dir={directory}/data", f"--listen-peer-urls={peer}", *flags]
        etcd = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        try:
            for side in SIDES:
                processes[side] = start(side, address)
            print("| operation | callers |", " | ".join(SIDES), "|")
            for workload in WORKLOADS:
                results = {side: [] for side in SIDES}
                # Short turns even out the host's noise. A lock's last waiters would distort them.
                turns = 1 if workload[0].startswith("lock") else 5
                for _ in range(int(rounds) * turns):
                    for side, process in order.sample(list(processes.items()), len(SIDES)):
                        print(json.dumps([*workload, SECONDS / turns]), file=process.stdin)
                        results[side].append(json.loads(process.stdout.readline()))
                cells = [*map(str, workload), *map(cell, results.values())]
                print("|", " | ".join(cells), "|", flush=True)
            print(f"load average: {os.getloadavg()[0]:.1f}")
        finally:
            for process in processes.values():
                process.kill()
            etcd.kill()
            etcd.wait()


if __name__ == "__main__":
    (serve if len(sys.argv) == 4 else main)(*sys.argv[1:])
