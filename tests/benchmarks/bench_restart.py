"""Measure the CPU time of three servers whose leader restarts under many clients.

    PYTHONPATH=CHECKOUT python tests/benchmarks/bench_restart.py [--clients N] [--kill] [--encrypt]

The servers and clients run the code in CHECKOUT, which may be an earlier release. Each client
holds one registration. It reads `/proc`, so it needs Linux.
"""

import argparse
import asyncio
import base64
import logging
import multiprocessing
import os
import re
import resource
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import shoal
import shoal.runtime.remote.shoal
import shoal.sync
from tests.benchmarks.processor_time import used
from tests.support.ports import free_place, free_port

KEY = base64.b64encode(bytes(32)).decode()
PROCESSES = 4


def run_clients(url, numbers, options, pipe):
    """Register the clients, and then answer each message with their counters."""
    connections = {"store": 0, "gossip": 0}

    def count(event, arguments):
        if event == "socket.connect":
            connections["gossip" if f":{arguments[1][1]}" in url else "store"] += 1

    async def run():
        stores, registrations = [], []
        for number in numbers:
            stores.append(store := shoal.connect(url, key=options.key, timeout=30))
            await store.start()
            registrations.append(store.register(f"clients/{number}", b"", ttl=options.ttl))
            await asyncio.gather(registrations[-1].__aenter__(), asyncio.sleep(0.06))
        while await asyncio.to_thread(pipe.recv):
            retries = sum(each._backend._connection.repeated for each in stores)
            pipe.send((retries, *connections.values()))

    shoal.runtime.remote.shoal.AGAIN = (
        shoal.runtime.remote.shoal.REFRESH
    )  # as in clients that started long ago
    logging.disable()
    sys.addaudithook(count)
    asyncio.run(run())


class Cluster:
    def __init__(self, stack, key):
        source = str(Path(shoal.__file__).parents[1])
        self.environment = os.environ | {"SHOAL_KEY": key or "", "PYTHONPATH": source}
        self.stack, self.folder = stack, Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.places = {f"n{number}": (free_place(), free_port()) for number in (1, 2, 3)}
        self.url = "shoal://" + ",".join(bind for bind, _ in self.places.values())
        self.log = stack.enter_context((self.folder / "log").open("a"))
        self.servers = {}
        for name in self.places:
            self.start(name)
        while self.read_log().count("the store is ready") < 3:
            assert all(each.poll() is None for each in self.servers.values()), self.read_log()
            time.sleep(0.2)

    def start(self, name):
        bind, port = self.places[name]
        flags = f"--name {name} --directory {name} --bind {bind} --store-port {port} --expect 3"
        joins = [f"--join={address}" for address, _ in self.places.values()]
        self.servers[name] = server = subprocess.Popen(
            [sys.executable, "-m", "shoal", "serve", *flags.split(), *joins],
            cwd=self.folder,
            env=self.environment,
            stdout=self.log,
            stderr=self.log,
        )
        self.stack.callback(server.wait)
        self.stack.callback(server.kill)

    def read_log(self):
        return (self.folder / "log").read_text()

    def cpu_time(self):
        """Include the servers that have exited."""
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return used(each.pid for each in self.servers.values()) + ended.ru_utime + ended.ru_stime


def measure(stack, options):
    cluster, context = Cluster(stack, options.key), multiprocessing.get_context("spawn")
    store = stack.enter_context(shoal.sync.connect(cluster.url, key=options.key, timeout=15))
    store.put("probe", b"")
    workers = {}
    for first in range(PROCESSES):
        ours, theirs = context.Pipe()
        arguments = cluster.url, range(first, options.clients, PROCESSES), options, theirs
        worker = context.Process(target=run_clients, args=arguments)
        worker.start()
        theirs.close()
        stack.callback(ours.close)
        stack.callback(worker.kill)
        workers[worker.pid] = ours

    def counters():
        for pipe in workers.values():
            pipe.send(True)
        counts = zip(*(pipe.recv() for pipe in workers.values()), strict=True)
        return cluster.cpu_time(), used(workers), *map(sum, counts)

    def report(title, before):
        text = "{}: servers {:.1f} s of CPU, clients {:.1f} s, {} retries,"
        text += " {} connections to store ports, {} to gossip ports"
        print(text.format(title, *(b - a for a, b in zip(before, counters(), strict=True))))

    def registrations():
        return {(entry.key, entry.mod_revision) for entry in store.list("clients/")}

    counters()
    time.sleep(6)  # until every client has refreshed its server list
    before = counters()
    time.sleep(5)
    report("5 s before the restart", before)

    registered, leader = registrations(), re.findall(r"(\w+) leads", cluster.read_log())[-1]
    names = sorted(cluster.servers, key=lambda name: name != leader)[: options.down]
    # All clients renew at multiples of this interval. Let the restart interrupt a renewal.
    time.sleep((-0.3 - time.monotonic()) % (options.ttl / 4))
    before, began = counters(), time.monotonic()
    for server in map(cluster.servers.get, names):
        (server.kill if options.kill else server.terminate)()
        server.wait()
    time.sleep(options.pause)
    for name in names:
        cluster.start(name)
    time.sleep(max(0, began + options.seconds - time.monotonic()))
    report(f"{options.seconds} s from the restart", before)
    try:
        print(f"{len(registered & registrations())} of {options.clients} registrations were kept")
    except shoal.NoAnswer as error:
        print(f"the store has not recovered: {error}")
    print(f"{cluster.read_log().count('dropped a message')} log lines about dropped gossip")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("--clients", type=int, default=1000)
    add("--encrypt", dest="key", action="store_const", const=KEY)
    add("--ttl", type=float, default=15, help="of the registrations")
    add("--kill", action="store_true", help="send SIGKILL, so that the leader does not hand over")
    add("--down", type=int, default=1, help="the number of servers that restart")
    add("--pause", type=float, default=2, help="seconds until they start again")
    add("--seconds", type=int, default=20, help="the length of the measurement")
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with ExitStack() as stack:
        measure(stack, parser.parse_args())


if __name__ == "__main__":
    main()
