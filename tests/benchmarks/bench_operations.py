"""The CPU time of each operation of a `DriverCoordinator`, in a small and in a large store.

One server runs in this process, with its log in memory and values of 100 bytes. The callers are 64
tasks on its event loop, or 8 threads that use `shoal.sync`. No two of them contend for a lock. A
cell has the process's CPU microseconds for one operation, as the median of three rounds. The
server takes no snapshots, whose time would be charged to whichever operation was running.

Each result is checked. The store must also have made each operation's changes, and must have as
many keys as before, so that every hold has ended and every job has finished.
"""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from itertools import count
from statistics import median
from typing import NamedTuple

import kvstore as kv
import shoal.sync
from raft.statemachine import MemoryStorage, Settings
from shoal import txn
from shoal.drivers import RaftDriver
from tests.benchmarks.tables import rounded

TASKS, THREADS = 64, 8
NUMBERS = count(1)


class Operation(NamedTuple):
    """A call, a block, or one after the other. Each is a function of a coordinator and a number.

    Attributes:
        changes: The least number of revisions that the operation adds.
        call: Its result must be true.
        block: Returns a context manager.
    """

    changes: int
    call: Callable | None = None
    block: Callable | None = None
    is_right: Callable = bool

    async def on_task(self, store, numbers):
        for number in numbers:
            if self.call:
                assert self.is_right(await self.call(store, number))
            if self.block:
                async with self.block(store, number) as entered:
                    assert entered is not None

    def on_thread(self, store, numbers):
        for number in numbers:
            if self.call:
                assert self.is_right(self.call(store, number))
            if self.block:
                with self.block(store, number) as entered:
                    assert entered is not None


def key(number):
    return f"k/{number % 1000:07}"


def value():
    return b"%100d" % next(NUMBERS)


OPERATIONS = {
    "`get`": Operation(0, lambda store, n: store.get(key(n))),
    "`list` of 100 keys": Operation(
        0, lambda store, n: store.list(f"k/{n % 10:05}"), is_right=lambda found: len(found) == 100
    ),
    "`put`": Operation(1, lambda store, n: store.put(key(n), value())),
    "`increment`": Operation(1, lambda store, _: store.increment("counter")),
    "`transact` with a condition and a put": Operation(
        1, lambda store, n: store.transact(txn.put(key(n), value()), when=[txn.missing("absent")])
    ),
    "a lock and its release": Operation(
        2, block=lambda store, n: store.lock(f"lock/{n % TASKS}", ttl=60)
    ),
    "a permit and its release": Operation(
        2, block=lambda store, n: store.semaphore(f"permit/{n % TASKS}", 2, ttl=60)
    ),
    "a registration and its end": Operation(
        2, block=lambda store, n: store.register(f"web/{n % TASKS}", value(), ttl=60)
    ),
    "a queue's job: put, take and finish": Operation(
        3,
        lambda store, _: store.queue("jobs").put(value()),
        lambda store, _: store.queue("jobs").take(),
    ),
}


def measure(keys, calls, rounds):
    """Return the microseconds of each operation, for tasks and for threads."""

    @asynccontextmanager
    async def serve():
        async with server, shoal.DriverCoordinator(server, limits=shoal.StoreLimits()) as store:
            for first in range(0, keys, 100):
                numbers = range(first, first + 100)
                assert await store.transact(*(txn.put(f"k/{n:07}", value()) for n in numbers))
            on_loop.append(store)
            yield store

    def shares(callers):
        return [range(first, calls, callers) for first in range(callers)]

    async def gather(operation):
        await asyncio.gather(*(operation.on_task(on_loop[0], it) for it in shares(TASKS)))

    def on_tasks(operation):
        blocking.call(gather, operation)

    def on_threads(operation):
        list(pool.map(lambda it: operation.on_thread(blocking, it), shares(THREADS)))

    def state():
        return blocking.call(server.read, lambda it: (it.store.revision, it.store.count("")))

    def microseconds(run, operation):
        (revision, size), start = state(), time.process_time()
        run(operation)
        seconds, (new_revision, new_size) = time.process_time() - start, state()
        assert new_revision - revision >= operation.changes * calls, "changes are missing"
        assert new_size == size, "keys are left over"
        return 1e6 * seconds / calls

    settings = Settings(snapshot_entries=1 << 30, snapshot_bytes=1 << 40)
    server = RaftDriver(
        kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"], settings=settings
    )
    on_loop, figures = [], {}
    with shoal.sync.DriverCoordinator(serve()) as blocking, ThreadPoolExecutor(THREADS) as pool:
        for name, operation in OPERATIONS.items():
            operation.on_thread(blocking, range(TASKS))  # a warm-up, which creates the counter
            figures[name] = [
                median(microseconds(run, operation) for _ in range(rounds))
                for run in (on_tasks, on_threads)
            ]
    return figures


def table(is_quick):
    sizes, calls, rounds = ((1000, 2000), 64, 1) if is_quick else ((1000, 300_000), 1280, 3)
    yield "Operation", "asyncio, small", "asyncio, large", "Threads, small", "Threads, large"
    small, large = (measure(keys, calls, rounds) for keys in sizes)
    for name in OPERATIONS:
        yield name, *(rounded(store[name][way]) for way in (0, 1) for store in (small, large))
