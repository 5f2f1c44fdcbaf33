"""Simulated runs whose programs use platform-specific system calls."""

import selectors
import socket
import time
from pathlib import Path

import shoal.sync
import shoal.testing
from shoal.runtime.serf import files
from shoal.testing.sim.fault_plan import KINDS


def select_a_socket():
    left, right = socket.socketpair()
    with left, right, selectors.DefaultSelector() as selector:
        selector.register(right, selectors.EVENT_READ)
        idle = selector.select(5)
        left.send(b"x")
        ready = selector.select(5)
        selector.unregister(right)
        print("events", len(idle), len(ready), len(selector.select(1)))
    time.sleep(1000)


@shoal.testing.faults(seeds=1)
async def check_default_selector(cluster):
    await cluster.run(select_a_socket, virtual_minutes=0.5)
    assert any("events 0 1 0" in str(line) for line in cluster.printed)


def count_durably():
    path = Path("count")
    print("starts")
    while True:
        count = int(path.read_bytes()) + 1 if path.exists() else 1
        files.replace(path, b"%d" % count)
        print("counted", socket.gethostname(), count)
        time.sleep(15)


@shoal.testing.faults(servers=1, seeds=8, without=KINDS.keys() - {"all"})
async def check_power_cuts(cluster):
    await cluster.run(count_durably, virtual_minutes=1.5)
    shoal.testing.sometimes(sum("starts" in str(line) for line in cluster.printed) > 1, "a restart")
    cluster.check_once(r"counted (\w+ \d+)")
