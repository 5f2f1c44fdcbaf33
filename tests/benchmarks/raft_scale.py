"""Raft at scale: many idle groups, and a snapshot that is larger than the processes' memory.

python -m tests.benchmarks.raft_scale groups [COUNT]      10,000 groups on three simulated hosts
python -m tests.benchmarks.raft_scale logs                the memory of 200 groups' logs
python -m tests.benchmarks.raft_scale snapshot [MIB]      2,048 MiB; needs four times that on disk
"""

import multiprocessing
import os
import resource
import sqlite3
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from zlib import crc32

from raft import Config
from raft.statemachine import InlineStateMachine, RequestCompleted, Settings, pump
from raft.wal import GroupStorage, StreamingStorage
from shoal.disk import Directory, LogDirectory
from tests.raft.group_hosts import Hosts
from tests.raft.groups.support import Lone

MIB = 1 << 20


class Database:
    """A SQLite database. Each command inserts one mebibyte of rows that depend on its index."""

    def __init__(self, path):
        self.path = path
        self.db = sqlite3.connect(path)
        self.db.executescript(
            "CREATE TABLE IF NOT EXISTS rows (value BLOB);"
            "CREATE TABLE IF NOT EXISTS checkpoint (id PRIMARY KEY, value BLOB)"
        )

    def apply(self, index, command):
        rng = Random(index)
        rows = [(rng.randbytes(MIB // 16),) for _ in range(16)]
        self.db.executemany("INSERT INTO rows VALUES (?)", rows)

    def checksum(self):
        checksum = 0
        for (value,) in self.db.execute("SELECT value FROM rows ORDER BY rowid"):
            checksum = crc32(value, checksum)
        return checksum

    def save_checkpoint(self, checkpoint):
        self.db.execute("REPLACE INTO checkpoint VALUES (0, ?)", [checkpoint])
        self.db.commit()

    def load_checkpoint(self):
        return self.db.execute("SELECT max(value) FROM checkpoint").fetchone()[0]

    def snapshot_chunks(self):
        with self.path.open("rb") as file:
            while chunk := file.read(MIB):
                yield chunk

    def restore_chunks(self, chunks):
        incoming = self.path.with_suffix(".incoming")
        with incoming.open("wb") as file:
            file.writelines(chunks)
            file.flush()
            os.fsync(file.fileno())
        self.db.close()
        incoming.replace(self.path)
        self.db = sqlite3.connect(self.path)


def peak_memory():
    """Return this process's peak resident memory in MiB, excluding memory used before `exec`."""
    status = Path("/proc/self/status")
    if status.exists():
        return int(status.read_text().partition("VmHWM:")[2].split()[0]) / 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / MIB  # macOS reports bytes


def serve(name, folder, size, peer, results):
    """Run leader `a`, which fills its database and then adds `b`, or run follower `b`."""
    storage = StreamingStorage(LogDirectory(folder / "log"), Directory(folder / "snapshots"))
    database = Database(folder / "state.db")
    server = InlineStateMachine(
        database,
        name,
        Config(trailing_entries=0),
        rng=Random(),
        now=time.monotonic(),
        stored=storage.stored,
        snapshots=storage.snapshots,
        settings=Settings(membership_timeout=3600.0),
        initial=["a"] if name == "a" else (),
        snapshot_due=lambda entries, _size, _last: entries >= size,
    )

    def step():
        peer.poll(0.01)
        while peer.poll():
            server.receive(peer.recv_bytes(), time.monotonic())
        return pump(server, time.monotonic(), lambda _, data: peer.send_bytes(data), storage)

    def request(method, argument):
        method(argument, time.monotonic())
        while not (outcomes := step()):
            pass
        assert isinstance(outcomes[0], RequestCompleted), outcomes

    if name == "a":
        for _ in range(size):
            request(server.submit, b"")
        began = time.monotonic()
        request(server.add_server, "b")
    else:
        began = time.monotonic()
        while "b" not in server.raft.configuration.voters:
            step()
    seconds = time.monotonic() - began
    results.send(
        {
            "checksum": database.checksum(),
            "database MiB": database.path.stat().st_size / MIB,
            "peak MiB": peak_memory(),
            "installed": server.raft.stats.snapshots_installed,
            "seconds": seconds,
        }
    )
    while True:  # until the other server has finished too
        step()


def catch_up(folder, size, timeout=3600.0):
    """Run a leader and a new follower in separate processes, and return their results."""
    context = multiprocessing.get_context("spawn")
    processes, pipes = [], []
    try:
        for name, peer in zip("ab", context.Pipe(), strict=True):
            ours, theirs = context.Pipe()
            arguments = (name, folder / name, size, peer, theirs)
            processes.append(context.Process(target=serve, args=arguments))
            processes[-1].start()
            theirs.close()
            pipes.append(ours)
        assert all(pipe.poll(timeout) for pipe in pipes), "the follower did not catch up"
        return [pipe.recv() for pipe in pipes]
    finally:
        for process in processes:
            process.kill()
        for process in processes:
            process.join()


def groups(count):
    hosts = Hosts(count)

    def report(what, seconds):
        began = time.process_time()
        counts = hosts.run(seconds)
        print(f"{what:32} {dict(counts)} in {time.process_time() - began:.1f} s of CPU")

    report("elections, until all sleep", 15.0)
    report("idle for an hour", 3600.0)
    for name in hosts.names:
        hosts.leader(name).propose(b"x", hosts.now)
    report("one write to each group", 0.0)
    report("until all sleep", 15.0)
    hosts.kill("c")
    for each in hosts.groups.values():
        each.unreachable("c", hosts.now)
    report("one host dies, until all sleep", 30.0)
    report("idle for an hour, one host dead", 3600.0)


class Byte:
    def apply(self, index, command):
        pass

    def snapshot(self):
        return b"x"

    def restore(self, data):
        pass


def logs(directory):
    """Submit 500 commands of 4 KiB to each of 200 groups that have one byte of state."""

    def make(_group, server, stored, now):
        config = Config(quiescence=True)
        return InlineStateMachine(Byte(), server, config, rng=Random(1), now=now, stored=stored)

    host = Lone(storage=GroupStorage(LogDirectory(directory)), make=make)
    for number in range(200):
        host.groups.create(f"group {number}", ["a"], 0.0)
    for now in range(5):
        host.pump(now)
    before = peak_memory()
    for _ in range(100):
        for name in list(host.groups) * 5:
            host.groups[name].submit(bytes(4096), 5.0)
        host.pump(5.0)
    size = sum(host.groups[name].raft.log_size for name in host.groups) / MIB
    print(f"logs {size:.0f} MiB; peak resident memory grew by {peak_memory() - before:.0f} MiB")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["logs"]:
            with tempfile.TemporaryDirectory() as directory:
                logs(Path(directory))
        case ["groups", *count]:
            groups(int(count[0]) if count else 10_000)
        case ["snapshot", *size]:
            with tempfile.TemporaryDirectory() as directory:
                found = catch_up(Path(directory), int(size[0]) if size else 2048)
            print(f"leader   {found[0]}\nfollower {found[1]}")
        case _:
            sys.exit(__doc__)
