"""Compare Shoal's etcd, ZooKeeper or Consul servers with upstream, using the usual Go client.

Each side has three servers that sync every write. Both sides are warmed up, and are then measured
alternately. Each cell shows Shoal's figure first. Rates are means of the rounds, and the ratio is
their quotient; the other figures are medians. "CPU" is the time that the three servers spend on one
operation. Clients are spread over the servers, and the first server rotates with each round, so a
single client meets the leader in one of three rounds.

    put     write a new value to a key
    get     read a key: linearizable in etcd, local in ZooKeeper, the default mode in Consul;
            nothing is written meanwhile
    watch   write a key and wait for the watch event
    lock    acquire and release one lock that all clients share
    health  list the 20 passing instances of a service (Consul only)
    churn   the same, while a check of another service changes 100 times a second

Needs Linux and the Debian packages golang-go, golang-etcd-server-dev,
golang-github-samuel-go-zookeeper-dev, etcd-server and zookeeper. SHOAL_CONSUL names a Consul
binary, and --fsync-ms needs strace.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean, median

from tests.benchmarks.clusters import ORIGINALS, cluster, with_slow_fsync
from tests.benchmarks.processor_time import used

JOBS = {
    "etcd": "put:1,put:32,put:256,get:1,get:32,get:256,watch:1,lock:8",
    "zookeeper": "put:1,put:32,put:128,get:1,get:32,watch:1,lock:8",
    "consul": "put:1,put:32,get:1,get:32,watch:1,lock:8,health:32,churn:32",
}
START_TIMEOUT = 90
WARM_UP = 1.0
JVM_WARM_UP = 15.0


def build_load(folder):
    """Build the load generator and return its path."""
    variables = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    source = Path(__file__).parent / "peers/load.go"
    line = ["go", "build", "-o", folder / "load", source]
    subprocess.run(line, env=os.environ | variables, check=True)
    return folder / "load"


@dataclass
class Side:
    """A running cluster, and the load generator's settings for the cluster."""

    load: Path
    system: str
    value_size: int
    addresses: list
    processes: list

    def measure(self, job, clients, seconds, first=0, grace=60):
        addresses = ",".join(self.addresses[first:] + self.addresses[:first])
        line = [self.load, self.system, job, addresses, clients, seconds, self.value_size]
        before = used(self.processes)
        done = subprocess.run(
            list(map(str, line)),
            capture_output=True,
            text=True,
            timeout=seconds + grace,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"{job} failed on {addresses}: {done.stderr}")
        result = json.loads(done.stdout)
        return result | {"cpu": (used(self.processes) - before) / result["count"] * 1e6}

    def wait_until_ready(self):
        deadline = time.monotonic() + START_TIMEOUT
        while True:
            try:
                return self.measure("put", len(self.addresses), 0.05, grace=5)
            except (RuntimeError, subprocess.TimeoutExpired):
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.3)


def row(job, clients, results):
    """Return a table row. `results` has the rounds of each side."""

    def cell(name, digits, combine=median):
        return " / ".join(f"{combine(r[name] for r in side):,.{digits}f}" for side in results)

    rates = [fmean(r["rate"] for r in side) for side in results]
    cells = [
        job,
        clients,
        cell("rate", 0, fmean),
        f"{rates[0] / rates[-1]:.2f}",
        *(cell("p50", 2), cell("p99", 1), cell("cpu", 0), cell("errors", 0, sum)),
    ]
    return f"| {' | '.join(map(str, cells))} |"


def parse_arguments(arguments):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("system", choices=JOBS)
    add("--jobs", help="JOB:CLIENTS, separated by commas (default: all jobs of the system)")
    add("--rounds", type=int, default=6, help="preferably a multiple of 3")
    add("--seconds", type=float, default=2.0, help="duration of one measurement")
    add("--value-size", type=int, default=256, help="in bytes")
    add("--fsync-ms", type=float, default=0, help="delay to add to every fsync of both sides")
    add("--against", default="original", help="'original', 'none', or another `shoal` executable")
    options = parser.parse_args(arguments)
    known = {job.partition(":")[0] for job in JOBS[options.system].split(",")}
    pairs = [job.partition(":") for job in (options.jobs or JOBS[options.system]).split(",")]
    if not all(job in known and clients.isdecimal() for job, _, clients in pairs):
        parser.error(f"--jobs takes JOB:CLIENTS, where JOB is one of {', '.join(sorted(known))}")
    options.jobs = [(job, int(clients)) for job, _, clients in pairs]
    return options


def main(arguments=None):
    options = parse_arguments(arguments)
    system = options.system
    commands = [[sys.executable, "-m", "shoal", system]]
    if options.against == "original":
        commands.append(ORIGINALS[system])
    elif options.against != "none":
        commands.append([Path(options.against).absolute(), system])

    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        load = build_load(folder)
        sides = []
        for subnet, command in enumerate(commands, 71):
            line = with_slow_fsync(command, options.fsync_ms) if options.fsync_ms else command
            servers = stack.enter_context(cluster(system, line, subnet, folder))
            sides.append(Side(load, system, options.value_size, *servers))
        for side, command in zip(sides, commands, strict=True):
            side.wait_until_ready()
            for job in ("put", "get"):
                side.measure(job, 32, JVM_WARM_UP if command[0] == "java" else WARM_UP)

        print("| job | clients | per second | ratio | p50, ms | p99, ms | CPU, µs | errors |")
        print("|---|--:|--:|--:|--:|--:|--:|--:|")
        for job, clients in options.jobs:
            rounds = [
                [side.measure(job, clients, options.seconds, number % 3) for side in sides]
                for number in range(options.rounds)
            ]
            print(row(job, clients, list(zip(*rounds, strict=True))), flush=True)


if __name__ == "__main__":
    main()
