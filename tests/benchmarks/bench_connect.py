"""`shoal.connect` compared with PyPI's `etcd3` and `aetcd`, on one real etcd.

    python -m tests.benchmarks.bench_connect [ROUNDS]

Each client runs in its own process, and the clients take turns. The table has the median operations
per second, and the client's CPU time per operation. `etcd3` runs on protobuf's pure-Python
implementation, because its generated code does not load otherwise.
"""

import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

#: Each workload's operation and number of concurrent callers.
WORKLOADS = [("put", 1), ("get", 1), ("put", 16), ("get", 16), ("lock", 4)]

SECONDS = 0.5

VALUE = bytes(100)


def measured(run):
    began, cpu = time.perf_counter(), time.process_time()
    count = run(began + SECONDS)
    return count / (time.perf_counter() - began), (time.process_time() - cpu) / count


def in_threads(operations):
    def repeat(operation, end):
        count = 0
        while time.perf_counter() < end:
            operation()
            count += 1
        return count

    def workload(name, callers):
        with ThreadPoolExecutor(callers) as pool:
            return measured(
                lambda end: sum(pool.map(repeat, [operations[name]] * callers, [end] * callers))
            )

    return workload


def in_tasks(loop, operations):
    async def repeat(operation, end):
        count = 0
        while time.perf_counter() < end:
            await operation()
            count += 1
        return count

    async def together(name, callers, end):
        return sum(await asyncio.gather(*(repeat(operations[name], end) for _ in range(callers))))

    return lambda name, callers: measured(
        lambda end: loop.run_until_complete(together(name, callers, end))
    )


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

    put, get = lambda: client.put("key", VALUE), lambda: client.get("key")
    return in_threads({"put": put, "get": get, "lock": lock})


def async_client(side, host, port):
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    if side == "aetcd":
        import aetcd  # noqa: PLC0415

        client, key, name = aetcd.Client(host, port), b"key", side.encode()
        loop.run_until_complete(client.connect())
    else:
        import shoal  # noqa: PLC0415

        client, key, name = shoal.connect(f"etcd://{host}:{port}"), "key", side
        loop.run_until_complete(client.start())

    async def lock():
        async with client.lock(name, ttl=30):
            pass

    put, get = lambda: client.put(key, VALUE), lambda: client.get(key)
    return in_tasks(loop, {"put": put, "get": get, "lock": lock})


SIDES = {
    "shoal": async_client,
    "aetcd": async_client,
    "shoal.sync": blocking_client,
    "etcd3": blocking_client,
}


def serve(side, host, port):
    """Run each workload that standard input names, and print its result."""
    workload = SIDES[side](side, host, int(port))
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
    from tests.shoal.ports import free_address  # noqa: PLC0415

    with tempfile.TemporaryDirectory() as directory:
        address, processes = free_address(), {}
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
                for _ in range(int(rounds)):
                    for side, process in processes.items():
                        print(json.dumps(workload), file=process.stdin)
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
