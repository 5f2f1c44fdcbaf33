"""What the snapshots of a store cost while it runs, and what a crash just before one costs.

    python -m tests.benchmarks.snapshot_cost [KEYS]

One `InlineStateMachine` on a `LogDirectory` has a `kvstore.Replica` with values of 100 bytes, and
every put changes a value. The last interval between two snapshots is measured. Another process then
restarts from the log as it was just before the second. To compare with another release, run this
file with that release first on `PYTHONPATH`.
"""

from __future__ import annotations

import resource
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from random import Random

import kvstore as kv
from raft.statemachine import InlineStateMachine
from shoal.disk import LogDirectory

BATCH = 200


def start(folder: str) -> InlineStateMachine[kv.Replica]:
    storage, rng = LogDirectory(folder), Random(0)
    server = InlineStateMachine(kv.Replica(), "a", storage=storage, initial=["a"], rng=rng, now=0)
    for now in range(5):
        server.pump(now, send=print)
    return server


def write(folder: str, keys: int) -> int:
    """Fill the store, measure an interval, and stop just before the next one ends."""
    server, puts, disk, memory = start(folder), 0, 0, 0
    marks: list[tuple[int, float]] = []  # the puts and the CPU time at each snapshot
    while len(marks) < 3 or puts < 2 * marks[2][0] - marks[1][0] - 5 * BATCH:
        snapshot = server.raft.snapshot
        for number in range(puts, puts := puts + BATCH):
            server.submit(kv.encode_command(kv.Put(f"key/{number % keys}", b"%100d" % number)), 5)
        assert len(server.pump(5, send=print)) == BATCH
        if server.raft.snapshot is not snapshot and puts >= keys:
            marks.append((puts, time.process_time()))
        disk = max(disk, sum(file.stat().st_size for file in Path(folder).iterdir()))
        memory = max(memory, server.raft.log_size)
    assert len(marks) == 3
    count, seconds = marks[2][0] - marks[1][0], marks[2][1] - marks[1][1]
    print(f"puts between snapshots: {count}; CPU time for each: {seconds / count * 1e6:.0f} us")
    print(f"snapshot bytes for each put: {server.raft.snapshot.size / count:.0f}")
    print(f"largest directory: {disk / 2**20:.0f} MiB; log in memory: {memory / 2**20:.1f} MiB")
    server.storage.close()
    return puts - 1


def restart(folder: str, keys: int, last: int) -> None:
    began = time.process_time()
    store = start(folder).application.store
    seconds, peak = time.process_time() - began, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    assert store.get(f"key/{last % keys}").value == b"%100d" % last
    print(f"restart: {seconds:.1f} s of CPU time, {peak / 1024:.0f} MiB resident (on Linux)")


def main(keys: str = "100000", step: str = "", folder: str = "") -> None:
    """Run each step in a new process, because a child inherits its parent's peak memory."""
    if step == "write":
        Path(folder, "last").write_text(str(write(f"{folder}/log", int(keys))))
    elif step == "restart":
        restart(f"{folder}/log", int(keys), int(Path(folder, "last").read_text()))
    else:
        with tempfile.TemporaryDirectory() as made:
            for each in "write", "restart":
                subprocess.run([sys.executable, __file__, keys, each, made], check=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
