"""Compare the CPU time of a command in `raft.statemachine` and PySyncObj.

Each library runs three servers in one process, keeps its log in memory, and passes messages as
objects. The caller submits 16-byte commands one by one, and waits for the results after each batch.
All three servers apply every command. The libraries alternate; the table has each one's lowest
mean, garbage collection included.

Shoal has its default settings; `peers/raft_pysyncobj.py` describes PySyncObj's. Only Shoal
deduplicates retried commands, and only PySyncObj pickles them.
"""

import argparse
import time
from collections import deque
from importlib import import_module
from importlib.util import find_spec
from random import Random

from raft import Persist, SendMessage
from raft.statemachine import InlineStateMachine, RequestCompleted
from tests.benchmarks.raft_builds import BATCHES

NAMES = ("n1", "n2", "n3")
COMMANDS = 4096


class Counter:
    applied = 0

    def apply(self, index, command):
        self.applied += 1
        return b""

    def snapshot(self):
        return b"%d" % self.applied

    def restore(self, data):
        self.applied = int(data)


def settle(servers, first):
    """Deliver messages until none remain; return the number of completed commands."""
    completed, due = 0, deque([first])
    while due:
        server = servers[due.popleft()]
        while (output := server.poll()) is not None:
            if type(output) is SendMessage:
                servers[output.message.to].receive(output.message, 0.0)
                due.append(output.message.to)
            elif type(output) is Persist:
                server.persisted(output.seq, 0.0)
            elif type(output) is RequestCompleted:
                completed += 1
    return completed


def measure(batch, at):
    """Return the CPU microseconds per command that is submitted to `at`; n1 is the leader."""
    counters = {name: Counter() for name in NAMES}
    servers = {
        name: InlineStateMachine(counter, name, rng=Random(name), now=0.0, initial=NAMES)
        for name, counter in counters.items()
    }
    for name in NAMES:
        settle(servers, name)
    servers["n1"].campaign(0.0)
    settle(servers, "n1")
    begun = time.process_time()
    for _ in range(COMMANDS // batch):
        for _ in range(batch):
            servers[at].submit(bytes(16), 0.0)
        assert settle(servers, at) == batch
    spent = time.process_time() - begun
    assert {counter.applied for counter in counters.values()} == {COMMANDS}
    return spent / COMMANDS * 1e6


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    rounds = parser.parse_args().rounds
    jobs = {
        "leader": lambda: [measure(batch, "n1") for batch in BATCHES],
        "follower": lambda: [measure(batch, "n2") for batch in BATCHES],
    }
    if find_spec("pysyncobj"):
        peer = import_module("tests.benchmarks.peers.raft_pysyncobj")
        jobs["PySyncObj"] = lambda: [1e6 / peer.measure(batch, 1) for batch in BATCHES]
    else:
        print("PySyncObj is not installed")
    results = [{name: job() for name, job in jobs.items()} for _ in range(rounds)]
    print("CPU us per command", *(f"{name:>15}" for name in jobs))
    for at, batch in enumerate(BATCHES):
        lowest = (min(result[name][at] for result in results) for name in jobs)
        print(f"{batch:8} at a time", *(f"{each:15.1f}" for each in lowest))


if __name__ == "__main__":
    main()
