"""Measure the store's throughput, memory use and longest pause.

Run `python -m tests.benchmarks.bench_kvstore`; add `--million` to also measure a million keys.
Rates use this process's CPU time in the best of several rounds. Use an idle host, because results
on a busy host vary by a factor of two. Commands are constructed beforehand, keys are shuffled, and
values are 64 bytes long. History and the prefix index are enabled, with the default limit of 10,000
changes. A plain `dict` and a `SortedDict` with the same keys and values give upper bounds.

Targets with 100,000 keys, per second: 400,000 updates, 300,000 creations, 2,000,000 gets and
200,000 listings of five keys. With 10,000 prefix watches, the target is 85 % of the update rate.
Targets with a million keys: 200,000 updates per second, 550 bytes of overhead per key, and no
command longer than 20 ms while a snapshot is streamed. Expiring 10,000 sessions with three keys
each should cause no pause longer than 20 ms.

For comparison, other storage engines reach these rates per second on one thread with 100,000 keys:
go-memdb 40,000 puts, etcd's mvcc 136,000 puts, and ZooKeeper's DataTree 183,000 creations and
547,000 updates.
"""

from __future__ import annotations

import argparse
import gc
import os
import sys
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random

from sortedcontainers import SortedDict

from kvstore.commands import Command, Delete, Get, Lock, Put, SessionOpen, Tick, Txn, Unlock
from kvstore.snapshots.snapshot import SnapshotWriter
from kvstore.store import Store
from kvstore.watches.values import WatchSpec
from kvstore.watches.watches import Watches

VALUE, OTHER = b"x" * 64, b"y" * 64
LIST = 5
WATCHES = 10_000
SESSIONS = 10_000


def names(count: int) -> list[str]:
    """Return keys, five in each directory, three levels deep, in shuffled order."""
    keys = [
        f"service/web-{place // 1000:03d}/node-{place // LIST % 200:03d}/check-{place % LIST}"
        for place in range(count)
    ]
    Random(1).shuffle(keys)
    return keys


def cpu(work: Callable[[], object]) -> float:
    """Return the CPU seconds that `work()` takes."""
    begin = time.process_time()
    work()
    return time.process_time() - begin


def apply_all(store: Store, commands: Sequence[Command]) -> None:
    apply = store.apply
    for command in commands:
        apply(command)


def each(read: Callable[[str], object], texts: Sequence[str]) -> None:
    for text in texts:
        read(text)


def write(table: dict[str, bytes], keys: Sequence[str], value: bytes) -> None:
    for key in keys:
        table[key] = value


def publish_all(store: Store, hub: Watches, commands: Sequence[Command]) -> None:
    apply, publish = store.apply, hub.publish
    for command in commands:
        publish(apply(command))


def report(name: str, count: int, seconds: Sequence[float], target: int | None = None) -> None:
    rate = count / min(seconds)
    aim = "" if target is None else f"   target {target:>9,}"
    print(f"  {name:38} {rate:>12,.0f} a second{aim}")


# --- throughput


class Throughput:
    """Measures each operation and records its CPU seconds in each round."""

    def __init__(self, keys: list[str]) -> None:
        self.keys = keys
        self.creates: list[Command] = [Put(key, VALUE) for key in keys]
        self.updates: list[list[Command]] = [
            [Put(key, value) for key in keys] for value in (OTHER, VALUE)
        ]
        self.seconds: dict[str, list[float]] = {}

    def note(self, name: str, work: Callable[[], object]) -> None:
        self.seconds.setdefault(name, []).append(cpu(work))

    def round(self) -> None:
        """Measure every operation once."""
        keys, lists = self.keys, directories(self.keys)
        store = Store()
        self.note("create", lambda: apply_all(store, self.creates))
        self.note("update", lambda: apply_all(store, self.updates[0]))
        self.note("get", lambda: each(store.get, keys))
        reads: list[Command] = [Get(key) for key in keys]
        self.note("get as a command", lambda: apply_all(store, reads))
        self.note("list", lambda: each(store.range, lists))
        self.note("count", lambda: each(store.count, lists))
        swaps: list[Command] = [
            Txn((), tuple(Put(key, VALUE) for key in keys[place : place + LIST]))
            for place in range(0, len(keys) // 4, LIST)
        ]
        self.note("transaction", lambda: apply_all(store, swaps))
        store.apply(SessionOpen("s"))
        pairs: list[Command] = []
        for key in keys[: len(keys) // 4]:
            pairs += (Lock(key, "s"), Unlock(key, "s"))
        self.note("lock and unlock", lambda: apply_all(store, pairs))
        deletes: list[Command] = [Delete(key) for key in keys]
        self.note("delete", lambda: apply_all(store, deletes))
        self.peers(keys, lists)

    def peers(self, keys: list[str], lists: list[str]) -> None:
        """Measure the upper bounds: mappings without history, index, results or validation."""
        plain: dict[str, bytes] = {}
        ordered: SortedDict[str, bytes] = SortedDict()
        for name, table in (("dict", plain), ("SortedDict", ordered)):
            self.note(f"{name} create", partial(write, table, keys, VALUE))
            self.note(f"{name} update", partial(write, table, keys, OTHER))
            self.note(f"{name} get", partial(each, table.__getitem__, keys))

        def scan(one: str) -> object:
            found = ordered.irange(one, one[:-1] + "0", (True, False))
            return [(key, ordered[key]) for key in found]

        self.note("SortedDict list", lambda: each(scan, lists))

    def tell(self) -> None:
        keys, lists = len(self.keys), len(directories(self.keys))
        told = {
            "create": (keys, 300_000),
            "update": (keys, 400_000),
            "get": (keys, 2_000_000),
            "get as a command": (keys, None),
            "list": (lists, 200_000),
            "count": (lists, None),
            "transaction": (keys // 4 // LIST, None),
            "lock and unlock": (keys // 4, None),
            "delete": (keys, None),
        }
        for name, seconds in self.seconds.items():
            count, target = told.get(name, (lists if "list" in name else keys, None))
            report(name, count, seconds, target)


def directories(keys: list[str]) -> list[str]:
    """Return the parent directory of each of the first 20,000 keys."""
    return [key[: key.rfind("/") + 1] for key in keys[:20_000]]


# --- watches


def watched(keys: list[str], rounds: int) -> None:
    """Print the update rate with and without prefix watches.

    Either no watch matches the updated keys, or exactly one watch matches each update.
    `Watches.ready` is called either once at the end, so that all changes accumulate, or after every
    1,000 updates, as a driver would call it.
    """
    watches = sorted({key[: key.rfind("/") + 1] for key in keys})[:WATCHES]
    below = set(watches)
    chosen = [key for key in keys if key[: key.rfind("/") + 1] in below]
    updates: list[list[Command]] = [[Put(key, value) for key in chosen] for value in (OTHER, VALUE)]
    many = f"update, {len(watches):,} prefix watches"
    # Case name -> the string prepended to each watched prefix (None for no watches), and the number
    # of updates between two calls of `ready`.
    cases: dict[str, tuple[str | None, int]] = {
        "update without watches": (None, len(chosen)),
        f"{many} elsewhere": ("elsewhere/", len(chosen)),
        many: ("", len(chosen)),
        "  checked every 1,000 updates": ("", 1000),
    }
    hubs = {}
    for name, (before, _) in cases.items():
        store = Store()
        apply_all(store, [Put(key, VALUE) for key in keys])
        hub = Watches(store)
        for prefix in watches if before is not None else ():
            hub.watch(WatchSpec(prefix=(before or "") + prefix), 0.0)
        hubs[name] = store, hub
    silent: dict[str, list[float]] = {name: [] for name in cases}
    polled: dict[str, list[float]] = {name: [] for name in cases}
    for _ in range(rounds):
        for commands in updates:
            for name, (_, step) in cases.items():
                store, hub = hubs[name]
                applying = polling = 0.0
                for first in range(0, len(commands), step):
                    part = commands[first : first + step]
                    applying += cpu(partial(publish_all, store, hub, part)) + cpu(hub.ready)
                    polling += cpu(partial(drain, hub))
                silent[name].append(applying)
                polled[name].append(applying + polling)
    bare = min(silent["update without watches"])
    for name in cases:
        report(name, len(chosen), silent[name])
        print(f"  {'':38} {bare / min(silent[name]):>12.0%}            target       85%")
    report("  and every event polled", len(chosen), polled["  checked every 1,000 updates"])


def drain(hub: Watches) -> None:
    """Poll every ready watch until it has no more events."""
    for watch in hub.ready():
        while (batch := hub.poll(watch)) is not None:
            assert not getattr(batch, "final", False), batch


# --- memory and pauses


def resident() -> int:
    """Return this process's resident memory in bytes."""
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def weigh(keys: list[str]) -> Store:
    """Return a store that contains `keys`, and print its memory overhead per key."""
    values = [b"%064d" % place for place in range(len(keys))]
    gc.collect()
    before = resident()
    store = Store()
    apply = store.apply
    for key, value in zip(keys, values, strict=True):
        apply(Put(key, value))
    gc.collect()
    size = (resident() - before) / len(keys)
    print(f"  {'overhead per key, in bytes':38} {size:>12.0f}            target       550")
    return store


def longest(store: Store, commands: Sequence[Command], between: Callable[[], object]) -> float:
    """Return the CPU seconds of the longest command; `between` is called after every hundred."""
    worst = 0.0
    for place, command in enumerate(commands):
        worst = max(worst, cpu(partial(store.apply, command)))
        if place % 100 == 99:
            between()
    return worst


def pauses(store: Store, keys: list[str]) -> None:
    """Print the time to begin a snapshot, and the longest command while the snapshot streams."""
    commands: list[Command] = [Put(key, OTHER) for key in keys[:200_000]]
    commands[::10] = [Delete(key) for key in keys[:200_000:10]]
    commands[5::10] = [Put(f"{key}-new", OTHER) for key in keys[5:200_000:10]]
    # The commands belong to the benchmark, so exclude them from garbage collection.
    gc.collect()
    gc.freeze()
    begins = []
    for _ in range(20):
        begin = time.perf_counter()
        view = store.view()
        begins.append(time.perf_counter() - begin)
        view.close()
    print(f"  {'a snapshot begins in':38} {min(begins) * 1e6:>12.0f} us         target        50")
    writer = SnapshotWriter(store.view())
    size = [0]

    def piece() -> None:
        size[0] += len(next(writer, b""))

    worst = longest(store, commands, piece)
    writer.close()
    told = f"{worst * 1e3:>12.1f} ms         target        20"
    print(f"  {'longest command while it streams':38} {told}  ({size[0] / 1e6:.0f} MB)")


def expiry() -> None:
    """Print the duration of the longest `Tick` while 10,000 sessions expire."""
    store = Store()
    for number in range(SESSIONS):
        store.apply(SessionOpen(f"s{number}", 10_000), now=0)
        for place in range(3):
            store.apply(Put(f"node/{number}/{place}", VALUE, owner=f"s{number}"))
    ticks, worst, total = 0, 0.0, 0.0
    while store.stats.sessions:
        took = cpu(partial(store.apply, Tick(), now=10_000))
        ticks, worst, total = ticks + 1, max(worst, took), total + took
    told = f"{worst * 1e3:>12.1f} ms         target        20"
    print(f"  {'longest tick of an expiry storm':38} {told}  ({ticks} ticks, {total:.2f} s)")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--million", action="store_true")
    arguments = parser.parse_args()
    print(f"CPython {sys.version.split()[0]}, {arguments.keys:,} keys, best of {arguments.rounds}")
    keys = names(arguments.keys)
    throughput = Throughput(keys)
    gc.collect()
    gc.freeze()
    for _ in range(arguments.rounds):
        throughput.round()
    throughput.tell()
    watched(keys, arguments.rounds)
    expiry()
    if arguments.million:
        del throughput
        gc.unfreeze()
        print("1,000,000 keys")
        keys = names(1_000_000)
        store = weigh(keys)
        updates: list[Command] = [Put(key, OTHER) for key in keys[:300_000]]
        gc.freeze()
        report("update", len(updates), [cpu(lambda: apply_all(store, updates))], 200_000)
        pauses(store, keys)


if __name__ == "__main__":
    main()
