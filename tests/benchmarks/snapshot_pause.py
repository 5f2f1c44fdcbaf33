"""The longest time for which a `RaftDriver` completes no command during a snapshot.

One server has a `kvstore.Replica` with values of 100 bytes. One caller writes every 5 ms, until the
first snapshot is durable. The store must then have each write.
"""

from __future__ import annotations

import asyncio
import gc
import tempfile
import time
from pathlib import Path
from typing import Any

import kvstore as kv
from raft.statemachine import Settings
from raft.wal import StreamingStorage
from shoal.disk import Directory, LogDirectory
from shoal.drivers import RaftDriver
from tests.benchmarks.tables import rounded


class Exclusive(kv.Replica):
    concurrent_snapshots = False


async def measure(replica: kv.Replica, storage: Any) -> float:
    settings = Settings(snapshot_entries=200, request_timeout=120)
    increment = kv.encode_command(kv.Increment("count"))
    replica.state_digest()  # Only the first digest reads every key.
    gc.collect()
    driver = RaftDriver(replica, "a", storage, send=print, initial=["a"], settings=settings)
    async with driver as server:
        await server.submit(increment)
        pauses, afterwards = [], 0
        while afterwards < 10:  # These commands are written after the snapshot.
            afterwards += bool(server.status().snapshot_index)
            start = time.monotonic()
            await asyncio.sleep(0.005)
            await server.submit(increment)
            pauses.append(time.monotonic() - start)
    assert int(replica.store.get("count").value) == 1 + len(pauses)
    return max(pauses)


def table(is_quick):
    yield "Snapshots", "Storage", "Milliseconds"
    store = kv.Store()
    for number in range(1000 if is_quick else 500_000):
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
        kind = "concurrent" if make.concurrent_snapshots else "not concurrent"
        yield kind, f"`{type(storage).__name__}`", rounded(1000 * pause)
