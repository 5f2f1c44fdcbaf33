"""Idle cost, failover, restarts, write rate and overload of three `GroupsDriver`s, on Linux.

    python -m tests.benchmarks.bench_groups [PART...] [--groups 1000] [--rounds 3] [--speed 1]
    python -m tests.benchmarks.bench_groups many --old 1.6.0

Every host has a replica of every group, default timeouts, a `LogDirectory`, and a `TcpTransport`.
The callers run in the hosts' processes, and write 256 bytes to a counter.
Except under overload, they repeat a write that has failed.

idle: The hosts create the groups in turn, which spreads the leaders, and write once to each. After
5 s, memory and CPU time are measured for 10 s; the highest host's are reported. One host is then
killed. Failover lasts until 128 callers on a survivor have written to every group. With
`--creators 1`, the killed host has created and leads every group.

many: Creation lasts until the hosts have created the groups, as for idle, and written to each. All
hosts are then killed. From the start of the new processes, loading lasts until each has entered its
`async with` block, and the restart until 128 callers on one host have written to every group. 512
callers on that host then write to random groups for 6 s, after a warm-up of 2 s. CPU time is the
sum of the hosts'. Each round also runs the releases or commits in `--old`, in rotating order.
They need `TcpTransport`, so 1.6.0 is the oldest.

rate: 512 callers on one host write to 16 groups, each to a random group after its last result. That
host leads all groups, or a third of them. Each round also runs `bench_service`'s `RaftDriver`.

overload: `apply` blocks for a fixed time, whose inverse is the capacity. Calls for 16 groups arrive
at random at all hosts, at twice that rate. Callers wait 2 s, and do not retry. Goodput is the rate
of timely results for the calls of seconds 5 to 12, relative to the capacity.

The other parts run in the virtual time of `tests/support/groups_model.py`, where each host has a
core of its own, a frame takes 0.5 ms and a write 2 ms.

loads: Each of `LOADS`, as for overload. Only `apply` takes time, so the results are repeatable.

hot: One of 16 groups gets three times the capacity of 50 requests a second. The other groups get
ten commands of 1 ms a second, at the host a, whose failures and latency are reported.

limit: The seconds until all hosts are ready after all have restarted, and after one has. A host's
clock advances by its processor time, divided by `--speed`. With `--digest`, the application has a
`state_digest` and uses the cluster's time.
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
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from random import Random
from statistics import median
from subprocess import PIPE

import shoal
from shoal.disk import LogDirectory
from shoal.drivers import GroupsDriver, RequestError, TcpTransport
from tests.benchmarks.bench_service import COMMAND, ROOT, WARM_UP, Total, run_cluster, summary
from tests.support.groups_model import Model, Timed, goodput
from tests.support.ports import free_port

HOSTS = ["a", "b", "c"]
BUSY_GROUPS = [f"g{number}" for number in range(16)]
CALLERS, SECONDS = 512, 2
PATIENCE, SETTLING, OVERLOAD = 2, 5, 12  # seconds
COSTS = 0.001, 0.005, 0.02  # the seconds that `apply` takes
#: The seconds that a write takes, and a function of the model that returns the calls.
LOADS = {
    "twice the capacity, 5 ms": (0.002, lambda model: model.arrivals(400, OVERLOAD, 0.005)),
    "twice, 20 ms": (0.002, lambda model: model.arrivals(100, OVERLOAD, 0.02)),
    "twice, 20 ms, writes of 0.1 s": (0.1, lambda model: model.arrivals(100, OVERLOAD, 0.02)),
    "twice, 2 ms and 50 ms": (
        0.002,
        lambda model: model.arrivals(100, OVERLOAD, 0.002) + model.arrivals(36, OVERLOAD, 0.05),
    ),
    "70 %, 20 ms": (0.002, lambda model: model.arrivals(35, OVERLOAD, 0.02)),
    "70 %, 20 ms, writes of 0.1 s": (0.1, lambda model: model.arrivals(35, OVERLOAD, 0.02)),
    "70 %, 10 ms, one command of 0.6 s": (
        0.002,
        lambda model: [*model.arrivals(70, OVERLOAD, 0.01), (2, "a", "g0", 0.6)],
    ),
}


class SlowTotal(Total):
    def __init__(self, cost):
        self.cost = cost

    def apply(self, index, command):
        time.sleep(self.cost)  # Three hosts that computed would need three cores.
        return super().apply(index, command)


class Digested(Timed):
    time_from_version = 1

    def apply(self, index, command, version=None, now=None):
        return super().apply(index, command)

    def state_digest(self):
        return self.snapshot()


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

    async def led(self):
        await self.host.ready()
        return sum(each.leader == self.host.name for each in self.host.status().groups.values())

    async def write_to_all(self, groups):
        await for_each(groups, self.write)

    async def write(self, group):
        """Repeat a write until it succeeds, and return the number of failures."""
        failures = 0
        while True:
            with suppress(RequestError):
                await self.host.submit(group, COMMAND)
                return failures
            failures += 1
            await asyncio.sleep(0.05)

    async def usage(self, seconds):
        """Return the resident MiB, and the share of a core."""
        before = time.process_time()
        await asyncio.sleep(seconds)
        pages = int(Path("/proc/self/statm").read_text().split()[1])  # noqa: ASYNC240
        return pages * os.sysconf("SC_PAGESIZE") / 2**20, (time.process_time() - before) / seconds

    async def source(self):
        return str(Path(shoal.__file__).parents[1])

    async def cpu_time(self):
        return time.process_time()

    async def rate(self, groups, seconds):
        """Return the writes per second, their p99 in ms, and the successes and failures."""

        async def call():
            now = time.monotonic()
            while (begun := now) < start + seconds:
                failures.append(await self.write(self.rng.choice(groups)))
                latencies.append((now := time.monotonic()) - begun)

        latencies, failures, start = [], [], time.monotonic()
        await asyncio.gather(*(call() for _ in range(CALLERS)))
        return *summary(latencies, start), len(latencies), sum(failures)

    async def goodput(self, rate):
        async def call(arrival):
            with suppress(RequestError, TimeoutError):
                async with asyncio.timeout_at(arrival + PATIENCE):
                    await self.host.submit(self.rng.choice(BUSY_GROUPS), COMMAND)
                return start + SETTLING <= arrival and time.monotonic() <= arrival + PATIENCE
            return False

        calls, arrival = [], (start := time.monotonic())
        while (arrival := arrival + self.rng.expovariate(rate)) < start + OVERLOAD:
            if (delay := arrival - time.monotonic()) > 0:  # A blocked loop does not delay arrivals.
                await asyncio.sleep(delay)
            calls.append(asyncio.create_task(call(arrival)))
        return sum(await asyncio.gather(*calls)) / (OVERLOAD - SETTLING)


async def serve(name, ports, folder, cost):
    def make(group):
        return SlowTotal(cost) if cost else Total()

    logging.basicConfig(level=logging.ERROR)
    addresses = {each: ("127.0.0.1", port) for each, port in ports.items()}
    transport = TcpTransport(addresses, plaintext=True)
    host = GroupsDriver(make, name, LogDirectory(f"{folder}/{name}"), send=transport.send)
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
    """The three hosts, which run the packages in the folder `source`."""

    def __init__(self, folder, cost, source):
        self.arguments = {name: free_port() for name in HOSTS}, folder, cost
        self.source = str(source)

    async def start(self):
        environment = os.environ | {"PYTHONPATH": f"{self.source}{os.pathsep}{ROOT}"}
        options = {"stdin": PIPE, "stdout": PIPE, "env": environment}
        for name in HOSTS:
            arguments = json.dumps([name, *self.arguments])
            command = sys.executable, "-P", "-m", __spec__.name, "serve", arguments
            self.append(await asyncio.create_subprocess_exec(*command, **options))
        if (found := set(await ask_all(self, "source"))) != {self.source}:
            raise ImportError(f"the hosts run the packages in {found}, not in {self.source}")

    async def create(self, groups, creators):
        for number, process in enumerate(self[:creators]):
            await ask(process, "create", groups[number::creators])
        await ask(self[0], "write_to_all", groups)

    async def cpu_time(self):
        return sum(await ask_all(self, "cpu_time"))

    async def kill(self):
        for process in self:
            with suppress(ProcessLookupError):
                process.kill()
        while self:
            await self.pop().wait()


@asynccontextmanager
async def cluster(groups, creators, cost=0, source=ROOT):
    """Yield the hosts' processes, of which the first `creators` have created the groups."""
    with tempfile.TemporaryDirectory() as folder:
        processes = Processes(folder, cost, source)
        try:
            await processes.start()
            await ask_all(processes, "led")
            await processes.create(groups, creators)
            await ask_all(processes, "led")
            yield processes
        finally:
            await processes.kill()


async def idle(options):
    groups = [f"g{number}" for number in range(options.groups)]
    async with cluster(groups, options.creators) as hosts:
        await asyncio.sleep(5)
        memory, cpu = map(max, zip(*await ask_all(hosts, "usage", 10), strict=True))
        led, start = await ask(hosts[0], "led"), time.monotonic()
        hosts[0].kill()
        await ask(hosts[1], "write_to_all", groups)
        print(
            f"{len(groups):,} idle groups: {memory:.0f} MiB and {cpu:.2%} of a core; all serve"
            f" {time.monotonic() - start:.1f} s after the death of the leader of {led:,}"
        )


async def figures_of_many(groups, creators, source):
    figures = {}
    async with cluster([], creators, source=source) as hosts:
        start, used = time.monotonic(), await hosts.cpu_time()
        await hosts.create(groups, creators)
        figures["creation, s"] = time.monotonic() - start
        figures["creation, CPU s"] = await hosts.cpu_time() - used
        await ask_all(hosts, "led")
        await asyncio.sleep(2)
        await hosts.kill()

        start = time.monotonic()
        await hosts.start()
        figures["loading, s"] = time.monotonic() - start
        figures["loading, CPU s"] = await hosts.cpu_time()
        await ask(hosts[0], "write_to_all", groups)
        figures["restart, s"] = time.monotonic() - start

        await ask_all(hosts, "led")
        await ask(hosts[0], "rate", groups, SECONDS)
        used = await hosts.cpu_time()
        per_second, latency, writes, failures = await ask(hosts[0], "rate", groups, 3 * SECONDS)
        figures["writes a second"], figures["a write's p99, ms"] = per_second, latency
        figures["a write's CPU ms"] = 1000 * (await hosts.cpu_time() - used) / writes
        figures["failed attempts"] = failures
    return figures


async def many(options):
    from tests.support.releases import unpack  # noqa: PLC0415  # The hosts would import pytest.

    groups = [f"g{number}" for number in range(options.groups)]
    with ExitStack() as stack:
        sources = {"checkout": ROOT}
        for old in options.old:
            sources[old] = unpack(Path(stack.enter_context(tempfile.TemporaryDirectory())), old)
            if not (sources[old] / "shoal/drivers/tcp_transport").is_dir():
                sys.exit(f"--old needs 1.6.0 or later: {old} has no `TcpTransport`")
        order, rounds = list(sources), {name: [] for name in sources}
        for _ in range(options.rounds):
            for name in order:
                rounds[name].append(await figures_of_many(groups, options.creators, sources[name]))
            order.append(order.pop(0))
    print(f"| {len(groups):,} groups: median (range) |", " | ".join(rounds), "|")
    for figure in rounds["checkout"][0]:
        columns = ([each[figure] for each in results] for results in rounds.values())
        print(f"| {figure} |", " | ".join(map(median_and_range, columns)), "|")


def median_and_range(values):
    form = ",.0f" if median(values) >= 100 else ".2f"
    return f"{median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


async def rate(options):
    layouts = {"16 groups, led by the callers' host": 1, "16 groups, leaders spread": 3}
    rounds = {name: [] for name in ("one RaftDriver", *layouts)}
    for _ in range(options.rounds):
        rounds["one RaftDriver"].append(
            run_cluster("counter", [("write", CALLERS, SECONDS)])[0][2:]
        )
        for name, creators in layouts.items():
            async with cluster(BUSY_GROUPS, creators) as hosts:
                await ask(hosts[0], "rate", BUSY_GROUPS, WARM_UP)
                rounds[name].append(await ask(hosts[0], "rate", BUSY_GROUPS, SECONDS))
    base = median(each for each, *_ in rounds["one RaftDriver"])
    for name, results in rounds.items():
        rates, latencies, *_ = zip(*results, strict=True)
        print(
            f"{name}: {median(rates):,.0f} writes a second ({min(rates):,.0f} to"
            f" {max(rates):,.0f}), p99 {median(latencies):.0f} ms, ratio {median(rates) / base:.2f}"
        )


async def overload(_options):
    for cost in COSTS:
        async with cluster(BUSY_GROUPS, 3, cost) as hosts:
            share = cost * sum(await ask_all(hosts, "goodput", 2 / cost / len(hosts)))
            print(f"apply takes {1000 * cost:g} ms: goodput {share:.0%}")


def loads(_options):
    for name, (sync, load) in LOADS.items():
        with Model(BUSY_GROUPS) as model:
            model.sync, calls = sync, load(model)
            latencies = model.offer(calls, PATIENCE)
            print(
                f"{name}: goodput {goodput(calls, latencies, SETTLING, OVERLOAD):.0%};"
                f" {latencies.count(None)} of {len(calls)} calls fail; {model.leader_changes}"
                " replicas lose their leader"
            )


def hot(_options):
    for host, method in ("a", "submit"), ("b", "submit"), ("a", "query"):
        with Model(BUSY_GROUPS) as model:
            cold = model.arrivals(10, OVERLOAD, 0.001, hosts="a", groups=BUSY_GROUPS[1:])
            flood = model.arrivals(150, OVERLOAD, 0.02, hosts=host, groups=BUSY_GROUPS[:1])
            latencies = model.offer(cold + [(*call, method) for call in flood], PATIENCE)
            served = [each for each in latencies[: len(cold)] if each is not None]
            print(
                f"a flood of `{method}` at {host}: goodput"
                f" {goodput(flood, latencies[len(cold) :], SETTLING, OVERLOAD):.0%};"
                f" {len(cold) - len(served)} of {len(cold)} other commands fail, and the median"
                f" takes {median(served):.2f} s"
            )


def limit(options):
    gc.disable()  # A collection would charge one host for the objects of all three.
    groups = [f"g{number}" for number in range(options.groups)]
    with Model(groups, Digested if options.digest else Timed) as model:
        for restarted in HOSTS, HOSTS[:1]:
            model.restart(restarted, options.speed)
            print(
                f"{len(groups):,} groups, {options.speed:g} of a core: ready"
                f" {model.until_ready(120):.1f} s after a restart of {len(restarted)} of 3 hosts",
                flush=True,
            )
            model.run(2)


def main():
    parts = {part.__name__: part for part in (idle, many, rate, overload, loads, hot, limit)}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("parts", nargs="*", default=list(parts), help=", ".join(parts))
    parser.add_argument("--groups", type=int, default=1000, help="for idle, many and limit")
    parser.add_argument(
        "--creators", type=int, choices=(1, 2, 3), default=3, help="for idle and many"
    )
    parser.add_argument("--rounds", type=int, default=3, help="for rate and many")
    parser.add_argument("--old", nargs="+", default=[], help="for many: 1.6.0 or later commits")
    parser.add_argument(
        "--speed", type=float, default=1.0, help="for limit: a host's share of a core"
    )
    parser.add_argument("--digest", action="store_true", help="for limit")
    options = parser.parse_args()
    if unknown := set(options.parts) - parts.keys():
        parser.error(f"unknown part: {min(unknown)}")
    if options.old and "many" not in options.parts:
        parser.error("--old applies only to the part `many`")
    logging.basicConfig(level=logging.ERROR)
    for name in options.parts:
        if asyncio.iscoroutine(run := parts[name](options)):
            asyncio.run(run)


if __name__ == "__main__":
    asyncio.run(serve(*json.loads(sys.argv[2]))) if sys.argv[1:2] == ["serve"] else main()
