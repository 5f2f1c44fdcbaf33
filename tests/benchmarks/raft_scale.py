"""A follower receives a snapshot that is larger than the memory of either process.

python -m tests.benchmarks.raft_scale [MIB]      512 MiB; needs four times that on disk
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
from raft.wal import StreamingStorage
from shoal.disk import Directory, LogDirectory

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


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        found = catch_up(Path(directory), int(sys.argv[1]) if sys.argv[1:] else 512)
    print(f"leader   {found[0]}\nfollower {found[1]}")
