"""Idle cost, write rate, restart and failover of three `GroupsDriver` processes with many groups.

Every host has a replica of every group, default timeouts, a `LogDirectory`, and a `TcpTransport`.
The callers run in the hosts' processes, write 256 bytes to a counter, and repeat a failed write.

Creation lasts until the hosts have created the groups in turn, which spreads the leaders, and have
written once to each. After 5 s, memory and CPU time are measured for 10 s; the highest host's are
reported. 512 callers on one host then write to random groups for 6 s, after a warm-up. All hosts
are killed and restarted, and then one is killed. Each of these lasts until 128 callers on one host
have written to every group. In the end, the counters must hold every acknowledged write.

    python -m tests.benchmarks.bench_groups SPEED

This estimates a restart on slower hosts, in the virtual time of `tests/support/groups_model.py`. A
host's clock advances by its processor time, divided by `SPEED`: 0.25 is a quarter of a core.
"""

import argparse
import asyncio
import gc
import json
import logging
import os
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from random import Random
from subprocess import PIPE

from shoal.disk import LogDirectory
from shoal.drivers import GroupsDriver, RequestError, TcpTransport
from tests.benchmarks.tables import rounded
from tests.support.groups_model import Model, Timed
from tests.support.ports import free_port

HOSTS = ["a", "b", "c"]
COMMAND = bytes(256)
GROUPS, CALLERS = 1000, 512
PROGRAM = "import sys, tests.benchmarks.bench_groups as it; it.asyncio.run(it.serve(sys.argv[1]))"


class Total:
    value = 0

    def apply(self, index, command):
        self.value += len(command)
        return b"ok"

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


async def for_each(groups, function):
    async def work():
        for group in remaining:
            await function(group)

    remaining = iter(groups)
    await asyncio.gather(*(work() for _ in range(128)))


class Jobs:
    """What the benchmark asks of one host's process."""

    def __init__(self, host):
        self.host, self.rng = host, Random(host.name)

    async def create(self, groups):
        await for_each(groups, lambda group: self.host.create(group, HOSTS))

    async def ready(self):
        await self.host.ready()

    async def write_to_all(self, groups):
        await for_each(groups, self.write)

    async def write(self, group):
        while True:
            with suppress(RequestError):
                return await self.host.submit(group, COMMAND)
            await asyncio.sleep(0.05)

    async def count_writes(self, groups):
        async def read(group):
            while group not in totals:
                with suppress(RequestError):
                    totals[group] = await self.host.read(group, lambda total: total.value)
                await asyncio.sleep(0.05)

        totals = {}
        await for_each(groups, read)
        return sum(totals.values()) // len(COMMAND)

    async def usage(self, seconds):
        """Return the resident MiB, and the share of a core."""
        before = time.process_time()
        await asyncio.sleep(seconds)
        pages = int(Path("/proc/self/statm").read_text().split()[1])  # noqa: ASYNC240
        return pages * os.sysconf("SC_PAGESIZE") / 2**20, (time.process_time() - before) / seconds

    async def rate(self, groups, seconds):
        """Return the number of writes, and their seconds."""

        async def call():
            writes = 0
            while time.monotonic() < start + seconds:
                await self.write(self.rng.choice(groups))
                writes += 1
            return writes

        start = time.monotonic()
        writes = sum(await asyncio.gather(*(call() for _ in range(CALLERS))))
        return writes, time.monotonic() - start


async def serve(arguments):
    name, ports, folder = json.loads(arguments)
    logging.basicConfig(level=logging.ERROR)
    addresses = {each: ("127.0.0.1", port) for each, port in ports.items()}
    transport = TcpTransport(addresses, plaintext=True)
    host = GroupsDriver(
        lambda _: Total(), name, LogDirectory(f"{folder}/{name}"), send=transport.send
    )
    async with transport.run(host), host:
        jobs = Jobs(host)
        while line := await asyncio.to_thread(sys.stdin.readline):
            job, *arguments = json.loads(line)
            print(json.dumps(await getattr(jobs, job)(*arguments)), flush=True)


async def ask(process, *job):
    process.stdin.write(json.dumps(job).encode() + b"\n")
    return json.loads(await asyncio.wait_for(process.stdout.readline(), 120))


async def ask_all(processes, *job):
    return await asyncio.gather(*(ask(each, *job) for each in processes))


class Processes(list):
    """The three hosts."""

    def __init__(self, folder):
        self.arguments = {name: free_port() for name in HOSTS}, folder

    async def start(self):
        for name in HOSTS:
            command = sys.executable, "-c", PROGRAM, json.dumps([name, *self.arguments])
            self.append(await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE))

    async def kill(self):
        for process in self:
            with suppress(ProcessLookupError):
                process.kill()
        while self:
            await self.pop().wait()


async def measure(hosts, groups, seconds):
    """Return the figures by their titles. The waits and loads are multiples of `seconds`."""

    async def until_all_serve(title, start):
        await ask(hosts[1], "write_to_all", groups)
        figures[f"seconds {title}"] = time.monotonic() - start

    figures = {}
    await hosts.start()
    await ask_all(hosts, "ready")
    start = time.monotonic()
    for number, host in enumerate(hosts):
        await ask(host, "create", groups[number :: len(hosts)])
    await until_all_serve("to create the groups and write to each", start)

    await asyncio.sleep(5 * seconds)
    memory, cpu = map(max, zip(*await ask_all(hosts, "usage", 10 * seconds), strict=True))
    figures["MiB of an idle host"], figures["CPU time of an idle host, %"] = memory, 100 * cpu

    warming, _ = await ask(hosts[1], "rate", groups, 2 * seconds)
    writes, elapsed = await ask(hosts[1], "rate", groups, 6 * seconds)
    figures[f"writes per second, from {CALLERS} callers to random groups"] = writes / elapsed

    await asyncio.sleep(2 * seconds)
    await hosts.kill()
    start = time.monotonic()
    await hosts.start()
    await until_all_serve("from a restart of all hosts until each group has written", start)

    await ask_all(hosts, "ready")
    await asyncio.sleep(5 * seconds)
    hosts[0].kill()
    await until_all_serve("from the crash of one host until each has written", time.monotonic())

    found = await ask(hosts[1], "count_writes", groups)
    assert found >= 3 * len(groups) + warming + writes, f"the groups hold only {found} writes"
    return figures


def names(count):
    return [f"g{number}" for number in range(count)]


def table(is_quick):
    async def run(hosts):
        try:
            return await measure(hosts, *((names(6), 0.05) if is_quick else (names(GROUPS), 1)))
        finally:
            await hosts.kill()

    yield "Measurement", "Result"
    with tempfile.TemporaryDirectory() as folder:
        for title, figure in asyncio.run(run(Processes(folder))).items():
            yield title, rounded(figure)


def main():
    parser = argparse.ArgumentParser(description="Estimate a restart on slower hosts.")
    parser.add_argument("speed", type=float, help="a host's share of a core")
    parser.add_argument("--groups", type=int, default=GROUPS)
    options = parser.parse_args()
    logging.basicConfig(level=logging.ERROR)
    gc.disable()  # A collection would charge one host for the objects of all three.
    with Model(names(options.groups), Timed) as model:
        for restarted in HOSTS, HOSTS[:1]:
            model.restart(restarted, options.speed)
            seconds = model.until_ready(120)
            print(f"ready {seconds:.1f} s after a restart of {len(restarted)} of 3 hosts")
            model.run(2)


if __name__ == "__main__":
    main()
