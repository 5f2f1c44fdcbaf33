"""Compare a three-server Shoal cluster with a three-server etcd cluster on this host.

    python -m tests.benchmarks.bench_node
    python -m tests.benchmarks.bench_node --jobs writes:1

Requires the Debian package `etcd-server` and PyPI's `grpcio`. Both systems use their default
settings, store their logs on the same file system, and sync before responding to a write. One
client sends the given number of concurrent requests over one connection to the leader. Shoal's
client is `shoal.Node`. etcd's client uses gRPC with manually encoded messages. The systems
alternate within each round. All keys are created first, and each read must find its key. The table
shows the median request rate and the median CPU time per request, summed over the three servers.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from itertools import count, islice
from pathlib import Path
from statistics import median
from typing import Any, TypeAlias
from urllib.request import Request, urlopen

import grpc
from attrs import frozen

from shoal import Node
from tests.interop.agents import text
from tests.support.ports import free_address

JOBS = "writes:1,writes:16,writes:64,reads:1,reads:16,reads:64"

KEYS = 10_000

#: Timeout in seconds for a cluster to start responding.
TIMEOUT = 60.0

NUMBERS = count()

Call: TypeAlias = Callable[[int], Awaitable[object]]

#: "writes" or "reads", and the number of concurrent requests.
Job: TypeAlias = tuple[str, int]


@contextmanager
def running(commands: list[list[str]], folder: Path) -> Iterator[list[int]]:
    """Start the processes with their output redirected to files, and yield their process IDs."""
    processes: list[subprocess.Popen[bytes]] = []
    try:
        for number, command in enumerate(commands):
            with (folder / f"{number}.log").open("wb") as log:
                processes.append(subprocess.Popen(command, stdout=log, stderr=log))
        yield [process.pid for process in processes]
    finally:
        for process in processes:
            process.kill()
            process.wait()


def key_of(number: int) -> str:
    """Return the key for request `number`. Requests cycle through `KEYS` keys."""
    return f"key/{number % KEYS:06}"


def value_of(number: int) -> bytes:
    """Return a 100-byte value that is unique to request `number`."""
    return b"%0100d" % number


# --- etcd


def start_etcd(folder: Path) -> tuple[list[list[str]], list[str]]:
    """Return the command lines and client URLs of three etcd servers."""
    names = ["e1", "e2", "e3"]
    clients = [f"http://{text(free_address())}" for _ in names]
    peers = [f"http://{text(free_address())}" for _ in names]
    cluster = ",".join(f"{name}={peer}" for name, peer in zip(names, peers, strict=True))
    etcd = shutil.which("etcd")
    assert etcd is not None, "install the Debian package etcd-server"
    commands = [
        [
            *(etcd, f"--name={name}", f"--data-dir={folder / name}", "--log-level=error"),
            *(f"--listen-client-urls={client}", f"--advertise-client-urls={client}"),
            *(f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"),
            f"--initial-cluster={cluster}",
        ]
        for name, client, peer in zip(names, clients, peers, strict=True)
    ]
    return commands, clients


def etcd_status(url: str) -> dict[str, Any]:
    """Return an etcd server's status response."""
    with urlopen(Request(f"{url}/v3/maintenance/status", b"{}"), timeout=2) as answer:
        return dict(json.load(answer))


async def find_etcd_leader(urls: list[str]) -> str:
    """Wait for an etcd leader, and return its host and port."""
    until = time.monotonic() + TIMEOUT
    while time.monotonic() < until:
        for url in urls:
            try:
                status = await asyncio.to_thread(etcd_status, url)
            except OSError:
                continue
            if status.get("leader") == status["header"]["member_id"]:
                return url.removeprefix("http://")
        await asyncio.sleep(0.2)
    raise TimeoutError("etcd has no leader")


def field(number: int, data: bytes) -> bytes:
    """Encode a protobuf `bytes` field. `data` must be shorter than 128 bytes."""
    return bytes((number << 3 | 2, len(data))) + data


def etcd_calls(channel: grpc.aio.Channel) -> tuple[Call, Call]:
    """Return a function that writes a key and a function that reads a key."""
    put = channel.unary_unary("/etcdserverpb.KV/Put")
    get = channel.unary_unary("/etcdserverpb.KV/Range")

    async def read(at: int) -> None:
        key = field(1, key_of(at).encode())  # A `KeyValue` in the response has the same field.
        assert key in await get(key), key

    return lambda at: put(field(1, key_of(at).encode()) + field(2, value_of(at))), read


# --- Shoal


def start_shoal(folder: Path) -> tuple[list[list[str]], list[str]]:
    """Return the command lines and addresses of three Shoal servers."""
    addresses = [text(free_address()) for _ in range(3)]
    commands = [
        [
            *(sys.executable, "-m", "shoal", "serve", "--expect", "3", "--bind", address),
            *("--name", f"n{number}", "--directory", str(folder / f"n{number}")),
            *("--join", addresses[0]),
        ]
        for number, address in enumerate(addresses)
    ]
    return commands, addresses


def shoal_calls(node: Node) -> tuple[Call, Call]:
    """Return a function that writes a key and a function that reads a key."""

    async def read(at: int) -> None:
        assert await node.get(key_of(at)) is not None, key_of(at)

    return lambda at: node.put(key_of(at), value_of(at)), read


# --- measuring


@frozen
class Side:
    """One of the two clusters under comparison.

    Attributes:

        calls: The request functions, under the keys "writes" and "reads".
        processes: The servers' process IDs.
    """

    calls: dict[str, Call]
    processes: list[int]

    def used(self) -> float:
        """Return the total CPU seconds that the servers have used."""
        ticks = 0
        for process in self.processes:
            fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")


async def rate(call: Call, clients: int, seconds: float) -> float:
    """Return the completed calls per second with `clients` concurrent callers."""
    done = 0
    began = time.perf_counter()
    until = began + seconds

    async def ask() -> None:
        nonlocal done
        while time.perf_counter() < until:
            await call(next(NUMBERS))
            done += 1

    await asyncio.gather(*(ask() for _ in range(clients)))
    return done / (time.perf_counter() - began)


async def measure(jobs: list[Job], rounds: int, seconds: float, folder: Path) -> None:
    """Start both clusters, measure them alternately, and print the medians."""
    ours, theirs = folder / "shoal", folder / "etcd"
    ours.mkdir()
    theirs.mkdir()
    our_commands, addresses = start_shoal(ours)
    their_commands, urls = start_etcd(theirs)
    with running(our_commands, ours) as our_ids, running(their_commands, theirs) as their_ids:
        leader = await find_etcd_leader(urls)
        async with (
            Node("bench", bind="127.0.0.1:0", join=addresses, timeout=TIMEOUT) as node,
            grpc.aio.insecure_channel(leader) as channel,
        ):
            kinds = "writes", "reads"
            sides = {
                "shoal": Side(dict(zip(kinds, shoal_calls(node), strict=True)), our_ids),
                "etcd": Side(dict(zip(kinds, etcd_calls(channel), strict=True)), their_ids),
            }
            for side in sides.values():
                for _ in range(0, KEYS, 100):
                    await asyncio.gather(*map(side.calls["writes"], islice(NUMBERS, 100)))
                for call in side.calls.values():
                    await rate(call, 16, seconds)
            await take_turns(sides, jobs, rounds, seconds)


async def take_turns(sides: dict[str, Side], jobs: list[Job], rounds: int, seconds: float) -> None:
    """Measure each side in each round, and print a line for each kind of load."""
    print(f"{'a second':22}{'shoal':>8}{'etcd':>8}{'ratio':>8}   CPU us per call: shoal, etcd")
    for kind, clients in jobs:
        rates: dict[str, list[float]] = {name: [] for name in sides}
        costs: dict[str, list[float]] = {name: [] for name in sides}
        for turn in range(rounds):
            for name in sorted(sides, reverse=turn % 2 == 0):
                side = sides[name]
                before = side.used()
                rates[name].append(await rate(side.calls[kind], clients, seconds))
                costs[name].append((side.used() - before) / seconds / rates[name][-1] * 1e6)
        ratio = median(rates["shoal"]) / median(rates["etcd"])
        figures = "".join(f"{median(rates[name]):8,.0f}" for name in sides)
        cost = ", ".join(f"{median(costs[name]):,.0f}" for name in sides)
        label = f"{kind}, {clients} client{'s' * (clients > 1)}"
        print(f"{label:22}{figures}{ratio:8.2f}   {cost}", flush=True)


def main() -> None:
    """Parse the command line and run the benchmark."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=1.0, help="duration of each measurement")
    parser.add_argument("--jobs", default=JOBS, help="KIND:CLIENTS,... (default: %(default)s)")
    options = parser.parse_args()
    jobs = [(job.split(":")[0], int(job.split(":")[1])) for job in options.jobs.split(",")]
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(measure(jobs, options.rounds, options.seconds, Path(folder)))


if __name__ == "__main__":
    main()
