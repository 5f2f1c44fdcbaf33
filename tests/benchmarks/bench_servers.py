"""Compare Shoal's etcd, ZooKeeper and Consul servers with upstream, using the usual Go clients.

Each side has three servers that sync every write. Both sides are warmed up, and are then measured
alternately, with values of 256 bytes. A rate is the mean of three rounds. Clients are spread over
the servers, and the first server rotates with each round, so a single client meets the leader once.
No request may fail, and a key must have the value that was last written to it.

    put     write a new value to a key
    get     read a key: linearizable in etcd, local in ZooKeeper, the default mode in Consul;
            nothing is written meanwhile
    lock    acquire and release one lock that all clients share
    health  list the 20 passing instances of a service (Consul only)
    churn   the same, while a check of another service changes 100 times a second
"""

import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean

from tests.benchmarks.clusters import GO_PATH, ORIGINALS, cluster
from tests.benchmarks.tables import rounded

JOBS = {
    "etcd": [("put", 1), ("put", 32), ("get", 32), ("lock", 8)],
    "ZooKeeper": [("put", 1), ("put", 32), ("get", 32), ("lock", 8)],
    "Consul": [("get", 32), ("health", 32), ("churn", 32)],
}
START_TIMEOUT = 90
#: The warm-up of Java's compiler, in multiples of a measurement.
JVM_WARM_UP = 15


def build_load(folder):
    """Build the load generator and return its path."""
    variables = {"GO111MODULE": "off", "GOPATH": GO_PATH, "CGO_ENABLED": "0"}
    source = Path(__file__).parent / "peers/load.go"
    line = ["go", "build", "-o", folder / "load", source]
    subprocess.run(line, env=os.environ | variables, check=True)
    return folder / "load"


@dataclass
class Side:
    """A running cluster, and the load generator's settings for the cluster."""

    load: Path
    system: str
    addresses: list

    def measure(self, job, clients, seconds, first=0, grace=60):
        addresses = ",".join(self.addresses[first:] + self.addresses[:first])
        line = [self.load, self.system, job, addresses, clients, seconds]
        done = subprocess.run(
            list(map(str, line)),
            capture_output=True,
            text=True,
            timeout=seconds + grace,
            check=False,
        )
        if done.returncode:
            raise RuntimeError(f"{job} failed on {addresses}: {done.stderr}")
        return float(done.stdout)

    def wait_until_ready(self):
        deadline = time.monotonic() + START_TIMEOUT
        while True:
            try:
                return self.measure("put", len(self.addresses), 0.05, grace=5)
            except (RuntimeError, subprocess.TimeoutExpired):
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.3)


def compare(title, load, folder, seconds, rounds):
    system = title.lower()
    commands = [sys.executable, "-m", "shoal", system], ORIGINALS[system]
    with ExitStack() as stack:
        sides = [
            Side(load, system, stack.enter_context(cluster(system, command, subnet, folder)))
            for subnet, command in enumerate(commands, 71)
        ]
        for side, command in zip(sides, commands, strict=True):
            side.wait_until_ready()
            for job in ("put", "get"):
                side.measure(job, 32, seconds * (JVM_WARM_UP if command[0] == "java" else 1))
        for job, clients in JOBS[title]:
            rates = [[it.measure(job, clients, seconds, n) for it in sides] for n in range(rounds)]
            ours, theirs = map(fmean, zip(*rates, strict=True))
            yield title, job, str(clients), rounded(ours), rounded(theirs), f"{ours / theirs:.1f}"


def table(is_quick):
    yield "Upstream", "Job", "Clients", "Shoal, per second", "Upstream, per second", "Ratio"
    with tempfile.TemporaryDirectory() as name:
        load = build_load(Path(name))
        for title in JOBS:
            (folder := Path(name, title)).mkdir()
            yield from compare(title, load, folder, *((0.1, 1) if is_quick else (1.0, 3)))
