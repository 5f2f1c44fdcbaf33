"""The longest time for which a `RaftDriver` completes no command during a snapshot.

    python -m tests.benchmarks.snapshot_pause [KEYS]

One server has a `kvstore.Replica` with values of 100 bytes. One caller writes every 5 ms, until the
first snapshot is durable. Each pause is given in wall-clock time and in the process's CPU time.
"""

from __future__ import annotations

import asyncio
import gc
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import kvstore as kv
from raft.statemachine import Settings
from raft.wal import StreamingStorage
from shoal.disk import Directory, LogDirectory
from shoal.drivers import RaftDriver


class Exclusive(kv.Replica):
    concurrent_snapshots = False


async def measure(replica: kv.Replica, storage: Any) -> str:
    settings = Settings(snapshot_entries=200, request_timeout=120)
    put = kv.encode_command(kv.Put("key", b"value"))
    replica.state_digest()  # Only the first digest reads every key.
    gc.collect()
    driver = RaftDriver(replica, "a", storage, send=print, initial=["a"], settings=settings)
    async with driver as server:
        await server.submit(put)
        wall, cpu, afterwards = 0.0, 0.0, 0
        while afterwards < 10:  # These commands are written after the snapshot.
            afterwards += bool(server.status().snapshot_index)
            start, start_cpu = time.monotonic(), time.process_time()
            await asyncio.sleep(0.005)
            await server.submit(put)
            wall = max(wall, time.monotonic() - start)
            cpu = max(cpu, time.process_time() - start_cpu)
    return f"{1000 * wall:.0f} ms ({1000 * cpu:.0f} ms of CPU time)"


def main(keys: int = 500_000) -> None:
    store = kv.Store()
    for number in range(keys):
        store.apply(kv.Put(f"key{number}", bytes(100)))
    chunks = list(kv.SnapshotWriter(store.view()))
    del store
    for make, is_streamed in (kv.Replica, True), (kv.Replica, False), (Exclusive, False):
        (replica := make()).restore_chunks(chunks)
        with tempfile.TemporaryDirectory() as folder:
            storage: Any = LogDirectory(Path(folder, "log"))
            if is_streamed:
                storage = StreamingStorage(storage, Directory(Path(folder, "snapshots")))
            pause = asyncio.run(measure(replica, storage))
        print(f"{make.__name__} on {type(storage).__name__}: {pause}", flush=True)


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
