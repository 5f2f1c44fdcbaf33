"""Measure how the store's CPU time and memory grow when a job grows from n / 10 to n items.

Each measurement runs in a separate process and calls the store directly, without sockets. The last
column is far above 10 if the time per item grows with the number of items.
"""

from __future__ import annotations

import gc
import multiprocessing
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from kvstore.acl.access import AclMode
from kvstore.acl.rules import Level, Policy, Rule, Token
from kvstore.commands import (
    Configure,
    DeleteRange,
    Get,
    Put,
    SessionOpen,
    SessionRenew,
    SetPolicy,
    SetToken,
    Tick,
)
from kvstore.config import Config as StoreConfig
from kvstore.durations import Milliseconds
from kvstore.results import GetOk
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store
from kvstore.watches.values import UNRESTRICTED, WatchBatch, WatchSpec
from kvstore.watches.watches import Watches
from tests.benchmarks.tables import rounded

#: The function to measure. Its input is prepared beforehand, and it is called once.
Job = Callable[[], object]


def filled(count: int) -> Store:
    """Return a store in which each key has a value of its own, of 64 bytes."""
    store = Store()
    for number in range(count):
        assert store.apply(Put(f"app/{number // 100}/{number}", b"%064d" % number)).result
    return store


def keys_written(count: int) -> Job:
    return lambda: filled(count)


def snapshot(count: int) -> Job:
    """Write a snapshot and restore a store from the snapshot."""
    store = filled(count)

    def work() -> Store:
        reader = SnapshotReader(Store.importer)
        for piece in SnapshotWriter(store.view()):
            reader.feed(piece)
        restored = reader.finish()
        assert restored.count("") == count
        return restored

    return work


def events_of(hub: Watches) -> int:
    """Poll all watches, and return the number of their events."""
    return sum(len(batch.events) for batch in hub.drain(0.0) if isinstance(batch, WatchBatch))


def watchers_of_a_deletion(count: int) -> Job:
    """Delete 1,000 keys with one command, and deliver the events to `count` watches."""
    store = filled(1000)
    hub = Watches(store)
    for _ in range(count):
        hub.watch(WatchSpec(prefix="app/", actor=UNRESTRICTED), 0.0)

    def work() -> Watches:
        hub.publish(store.apply(DeleteRange("app/")))
        assert events_of(hub) == 1000 * count
        return hub

    return work


def resumed_watches(count: int) -> Job:
    """Resume `count` watches that have missed `count` changes, of which each selects one."""
    store = Store(StoreConfig(history_changes=count))
    for number in range(count):
        store.apply(Put(f"hosts/{number}/job", b"x"))

    def work() -> Watches:
        hub = Watches(store)
        for number in range(count):
            hub.watch(WatchSpec(prefix=f"hosts/{number}/", from_revision=1), 0.0)
        assert events_of(hub) == count
        return hub

    return work


def guard(store: Store) -> None:
    assert store.apply(SetToken(Token("root", management=True))).result
    assert store.apply(Configure(StoreConfig(acl=AclMode.DENY))).result


def tokens(count: int) -> Job:
    """Read twice with each of `count` tokens, which add a rule to a shared policy of 500."""
    store = filled(1)
    shared = tuple(Rule("key", f"app/{number}/", Level.READ, prefix=True) for number in range(500))
    store.apply(SetPolicy(Policy("hosts", shared)))
    for number in range(count):
        own = Rule("key", f"hosts/{number}/", Level.WRITE, prefix=True)
        store.apply(SetToken(Token(f"host-{number}", policies=("hosts",), rules=(own,))))
    guard(store)

    def work() -> Store:
        for number in range(2 * count):
            result = store.query(Get("app/0/0"), actor=f"host-{number % count}")
            assert isinstance(result, GetOk)
            assert result.entry
        return store

    return work


def sessions(count: int) -> Job:
    """Open sessions that own one key each, renew the sessions, and let them expire."""

    def work() -> Store:
        store = Store()
        for number in range(count):
            assert store.apply(SessionOpen(f"s{number}", ttl=Milliseconds(10_000)), now=1).result
            assert store.apply(Put(f"key{number}", b"x", owner=f"s{number}"), now=1).result
        for number in range(count):
            store.apply(SessionRenew((f"s{number}",)), now=5000)
        while store.count(""):
            store.apply(Tick(), now=60_000)
        return store

    return work


#: Row name -> the function that prepares the job, and n.
ROWS: dict[str, tuple[Callable[[int], Job], int]] = {
    "write *n* keys, with values of 64 bytes": (keys_written, 1_000_000),
    "write and restore a snapshot of *n* keys": (snapshot, 1_000_000),
    "open and expire *n* sessions, each with a key": (sessions, 100_000),
    "deliver a deletion of 1,000 keys to *n* watches of a prefix": (watchers_of_a_deletion, 10_000),
    "resume *n* watches that missed *n* changes": (resumed_watches, 100_000),
    "read twice with each of *n* tokens": (tokens, 100_000),
}


def resident() -> float:
    """Return this process's resident memory in MiB."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * 4096 / 2**20


def measure(name: str, count: int) -> tuple[float, float]:
    """Return a job's CPU seconds, and the MiB that its result occupies in addition to its input."""
    work = ROWS[name][0](count)
    gc.collect()
    before, begun = resident(), time.process_time()
    outcome = work()
    spent = time.process_time() - begun
    gc.collect()
    taken = resident() - before
    del outcome
    return spent, taken


def measured(name: str, count: int) -> tuple[float, float]:
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(measure, (name, count))


def table(is_quick: bool) -> Iterator[tuple[str, ...]]:
    yield "Job", "*n*", "Seconds", "MiB", "Time ratio"
    for name, (_, size) in ROWS.items():
        count = size // 1000 if is_quick else size
        (small, _), (seconds, memory) = measured(name, count // 10), measured(name, count)
        yield name, f"{count:,}", rounded(seconds), f"{memory:.0f}", f"{seconds / small:.0f}"
