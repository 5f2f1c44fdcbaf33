"""Runs `examples/sharding/sharded_store.py` in real processes, and checks its linearizability."""

import random
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from http.client import HTTPException
from itertools import count

import pytest
import sharded_store

from kvstore.testing import UNKNOWN, Operation, Read, Registers, Write, check

SPLIT_AT = 4
KEYS = [f"key {number:02}" for number in range(3 * SPLIT_AT + 1)]  # too many for three ranges
SEED = 1
ask = partial(sharded_store.ask, retry_for=1)


def free_addresses(number):
    """Return distinct addresses that are free for TCP and UDP, below the ephemeral ports."""
    found = []
    for port in random.sample(range(20_000, 30_000), 200):
        with (
            suppress(OSError),
            socket.socket() as tcp,
            socket.socket(type=socket.SOCK_DGRAM) as udp,
        ):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            found.append(f"127.0.0.1:{port}")
    return found[:number]


class Deployment:
    """The hosts' processes, and clients that record what they see."""

    def __init__(self, directory, stack):
        addresses = free_addresses(8)
        self.addresses = dict(zip("abcd", addresses[:4], strict=True))
        self.gossip = dict(zip("abcd", addresses[4:], strict=True))
        self.directory, self.stack, self.processes = directory, stack, {}
        self.history, self.values = [], count()
        self.successes = 0

    def start(self, name, *options):
        """Start a host, which joins the running ones."""
        command = [sharded_store.__file__, name, self.addresses[name], self.gossip[name], *options]
        if seeds := [self.gossip[other] for other in self.processes]:
            command += ["--join", *seeds]
        process = subprocess.Popen(
            [sys.executable, *command, "--split-at", str(SPLIT_AT)], cwd=self.directory
        )
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        self.processes[name] = process

    def call(self, client, rng, key, *, writes):
        """Read or write through a random host; return whether the call succeeded."""
        address, value = self.addresses[rng.choice(list(self.processes))], str(next(self.values))
        request, called = Write(value, key=key) if writes else Read(key=key), time.monotonic_ns()
        try:
            status, result = ask(address, "put", key, value) if writes else ask(address, "get", key)
        except (OSError, HTTPException):
            status = "unknown"
        if status == "ok":
            self.history.append(Operation(client, request, called, time.monotonic_ns(), result))
            self.successes += 1
        elif status == "unknown":
            self.history.append(Operation(client, request, called, None, UNKNOWN))
        return status == "ok"

    def work(self, client, stop):
        """Read and write random keys until `stop` is set."""
        rng = random.Random(f"{SEED} {client}")
        while not stop.wait(0.03):
            self.call(client, rng, rng.choice(KEYS), writes=rng.random() < 0.5)

    def ranges(self):
        """Return the hosts of each range, or {} unless exactly those hosts have replicas."""
        try:
            views = {name: ask(self.addresses[name], "ranges")[1] or {} for name in self.processes}
        except OSError:
            return {}
        holders = {
            group: sorted(name for name in views if group in views[name])
            for view in views.values()
            for group in view
        }
        is_settled = all(view[group] == holders[group] for view in views.values() for group in view)
        return holders if is_settled else {}

    def wait_for(self, condition):
        """Wait until `condition` holds, and then for further successful calls."""
        deadline, goal = time.monotonic() + 180, None
        while goal is None or self.successes < goal:
            assert time.monotonic() < deadline, self.ranges()
            assert all(process.poll() is None for process in self.processes.values())
            if goal is None and condition():
                goal = self.successes + 30
            time.sleep(0.2)


@pytest.mark.slow
@pytest.mark.real_time
def test_the_store_is_linearizable_through_a_split_a_move_and_a_kill(tmp_path):
    """Clients read and write while ranges split, a host joins, and another one is killed."""
    with ExitStack() as stack:
        store, stop = Deployment(tmp_path, stack), threading.Event()
        store.start("a", "--create", "a", "b", "c")
        store.start("b")
        store.start("c")
        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(stop.set)
        clients = [pool.submit(store.work, number, stop) for number in range(3)]
        store.wait_for(lambda: len(store.ranges()) >= 4)

        store.start("d")
        store.wait_for(lambda: any("d" in hosts for hosts in store.ranges().values()))

        store.processes.pop("a").kill()
        store.wait_for(lambda: {tuple(hosts) for hosts in store.ranges().values()} == {(*"bcd",)})

        stop.set()
        for client in clients:
            client.result()
        rng, deadline = random.Random(SEED), time.monotonic() + 180
        for key in KEYS:
            while not store.call("last", rng, key, writes=False):
                assert time.monotonic() < deadline, f"{key} cannot be read"

    report = check(Registers(), store.history)
    assert report, f"seed {SEED}: {report}"
