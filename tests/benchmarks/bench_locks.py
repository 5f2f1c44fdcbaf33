"""The speed of `node.lock` on three servers, compared with ZooKeeper. Nothing fails on a figure.

    python -m tests.benchmarks.bench_locks [--rounds N] [--seconds S] [--warm-up S]

The first row compares a free lock with a write. The second row counts the handoffs among eight
contenders, which are spread over the servers. Shoal's contenders are tasks in the servers'
processes. ZooKeeper's contenders use the Go client. Both systems sync their logs, and the rounds
alternate. Needs Debian's `zookeeper`, `golang-go` and `golang-github-samuel-go-zookeeper-dev`.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import shoal
from tests.shoal.ports import free_place, free_port

CONTENDERS = (3, 3, 2)
ZOOKEEPER = [
    *("java", "-cp", "/usr/share/java/zookeeper.jar"),
    "org.apache.zookeeper.server.quorum.QuorumPeerMain",
]


async def serve(directory, address, *others):
    """Run each job that arrives on the standard input, and print its operations per second."""
    name = Path(directory).name
    async with shoal.Node(name, directory=directory, bind=address, join=others, expect=3) as node:

        async def repeat(job, end):
            count = 0
            while time.monotonic() < end:
                if job == "write":
                    await node.put("key", b"%d" % count)
                else:
                    async with node.lock("job"):
                        pass
                count += 1
            return count

        while line := await asyncio.to_thread(sys.stdin.readline):
            job, tasks, seconds = line.split()
            began = time.monotonic()
            work = (repeat(job, began + float(seconds)) for _ in range(int(tasks)))
            print(sum(await asyncio.gather(*work)) / (time.monotonic() - began), flush=True)


def start(stack, command, **options):
    process = stack.enter_context(subprocess.Popen(command, text=True, **options))
    stack.callback(process.kill)
    return process


def start_shoal(stack, folder):
    addresses = [free_place() for _ in CONTENDERS]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    command = [sys.executable, "-m", __spec__.name, "serve"]
    return [
        start(stack, [*command, str(folder / f"n{number}"), address, *addresses], **pipes)
        for number, address in enumerate(addresses)
    ]


def start_zookeeper(stack, folder):
    ports = [free_port() for _ in CONTENDERS]
    servers = [f"server.{n}=127.0.0.1:{free_port()}:{free_port()}" for n in range(len(ports))]
    for number, port in enumerate(ports):
        home = folder / f"zookeeper{number}"
        home.mkdir()
        (home / "myid").write_text(str(number))
        settings = [f"dataDir={home}", f"clientPort={port}", "clientPortAddress=127.0.0.1"]
        settings += ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false"]
        (home / "zoo.cfg").write_text("\n".join([*settings, *servers]))
        start(stack, [*ZOOKEEPER, str(home / "zoo.cfg")], stderr=subprocess.DEVNULL)
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def build_client(folder):
    source, program = Path(__file__).with_name("peers") / "zookeeper_lock.go", folder / "load"
    settings = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode", "CGO_ENABLED": "0"}
    subprocess.run(["go", "build", "-o", program, source], env=os.environ | settings, check=True)
    return program


def run_shoal(servers, job, tasks, seconds):
    for server, count in zip(servers, tasks, strict=True):
        print(job, count, seconds, file=server.stdin, flush=True)
    return sum(float(server.stdout.readline()) for server in servers)


def run_zookeeper(load, addresses, seconds):
    command = [load, addresses, str(sum(CONTENDERS)), str(seconds)]
    return float(subprocess.check_output(command, text=True))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2.0, help="for each figure of a round")
    parser.add_argument("--warm-up", type=float, default=15.0, help="seconds for ZooKeeper's JVM")
    options = parser.parse_args()
    seconds, rounds = options.seconds, []
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        load = build_client(folder)
        servers, addresses = start_shoal(stack, folder), start_zookeeper(stack, folder)
        run_shoal(servers, "lock", CONTENDERS, 4.0)  # meanwhile, ZooKeeper elects its leader
        run_zookeeper(load, addresses, options.warm_up)
        for _ in range(options.rounds):
            writes = run_shoal(servers, "write", (1, 0, 0), seconds / 4)
            free = run_shoal(servers, "lock", (1, 0, 0), seconds / 4)
            ours = run_shoal(servers, "lock", CONTENDERS, seconds)
            rounds.append((writes / free, ours, run_zookeeper(load, addresses, seconds)))
    cost, ours, theirs = map(statistics.median, zip(*rounds, strict=True))
    print(f"a free lock takes as long as {cost:.1f} writes")
    print(f"handoffs per second: {ours:.0f}; ZooKeeper: {theirs:.0f}; ratio: {ours / theirs:.2f}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:
        asyncio.run(serve(*sys.argv[2:]))
    else:
        main()
