"""Measure how CPU time and memory grow when a workload grows from n / 10 to n items.

`python -m tests.benchmarks.bench_growth` prints the manual's table. Pass words from row names to
select rows. Each measurement runs in a separate process and calls the store, state machine or queue
directly, without sockets. The last column is far above 10 if the time per item grows with the
number of items.
"""

from __future__ import annotations

import argparse
import gc
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

from kvstore.acl.access import AclMode
from kvstore.acl.rules import Level, Policy, Rule, Token
from kvstore.commands import (
    Configure,
    Count,
    DeleteRange,
    Get,
    Lock,
    Put,
    Range,
    SessionClose,
    SessionOpen,
    SessionRenew,
    SetPolicy,
    SetToken,
    Tick,
)
from kvstore.config import Config as StoreConfig
from kvstore.durations import Milliseconds
from kvstore.results import GetOk, RangeOk
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store
from kvstore.watches.values import UNRESTRICTED, WaitDone, WatchBatch, WatchSpec
from kvstore.watches.watches import Watches
from memberlist import Config, Memberlist, Node
from memberlist.wire.codec import encode_alive
from memberlist.wire.streams import encode_push_pull
from tests.benchmarks import growth_of_consul

#: The function to measure. Its input is prepared beforehand, and it is called once.
Job = Callable[[], object]

PEER = ("10.0.0.1", 7946)


# --- the store


def filled(count: int) -> Store:
    """Return a store in which each key has a value of its own, of 64 bytes."""
    store = Store()
    for number in range(count):
        assert store.apply(Put(f"app/{number // 100}/{number}", b"%064d" % number)).result
    return store


def keys_written(count: int) -> Job:
    return lambda: filled(count)


def keys_read(count: int) -> Job:
    """Read each key individually, then read all keys by their common prefix."""
    store = filled(count)

    def work() -> None:
        for number in range(count):
            store.get(f"app/{number // 100}/{number}")
        assert len(store.range("app/").records) == count

    return work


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


def watches(count: int) -> Job:
    """Watch `count` keys, and change each key once."""
    store = Store()
    hub = Watches(store)

    def work() -> Watches:
        ids = [hub.watch(WatchSpec(key=f"key{number}"), 0.0) for number in range(count)]
        for number in range(count):
            hub.publish(store.apply(Put(f"key{number}", b"x")))
            assert hub.ready() == (ids[number],)
            assert hub.poll(ids[number]) is not None
        return hub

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


def filtered_pages(count: int) -> Job:
    """List `count` keys in pages of 100, with a token that may not read one directory."""
    store = filled(count)
    rules = Rule("key", "", Level.READ, prefix=True), Rule("key", "app/5/", Level.DENY, prefix=True)
    store.apply(SetToken(Token("mirror", rules=rules)))
    guard(store)

    def work() -> None:
        listed, after = 0, None
        while after or not listed:
            page = store.query(Range("app/", limit=100, after=after), actor="mirror")
            assert isinstance(page, RangeOk)
            listed, after = listed + len(page.records), page.next
        assert listed == count - 100

    return work


def blocked_queries(count: int) -> Job:
    """Start one blocking query for each of `count` keys, then write each key."""
    store = Store()
    hub = Watches(store)

    def work() -> Watches:
        ids = [hub.wait(Get(f"key{number}"), 0, 0.0, timeout=300.0) for number in range(count)]
        for number in range(count):
            hub.publish(store.apply(Put(f"key{number}", b"x")))
            assert hub.ready() == (ids[number],)
            assert isinstance(hub.poll(ids[number]), WaitDone)
        return hub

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


def keys_of_a_session(count: int) -> Job:
    """Lock `count` keys with one session, then close the session."""

    def work() -> Store:
        store = Store(StoreConfig(session_keys_max=count))
        store.apply(SessionOpen("s"))
        for number in range(count):
            assert store.apply(Lock(f"key{number}", "s")).result
        assert len(store.apply(SessionClose("s")).changes) == count
        return store

    return work


def queries_for_a_prefix(count: int) -> Job:
    """Start `count` blocking queries on one prefix, and complete all of them with one write."""
    store = Store()
    hub = Watches(store)

    def work() -> Watches:
        ids = [hub.wait(Count("app/"), 0, 0.0, timeout=300.0) for _ in range(count)]
        hub.publish(store.apply(Put("app/a", b"x")))
        assert hub.ready() == tuple(ids)
        assert all(isinstance(hub.poll(id_), WaitDone) for id_ in ids)
        return hub

    return work


def deleted_tree(count: int) -> Job:
    """Delete all keys under a prefix with one command."""
    store = filled(count)
    return lambda: store.apply(DeleteRange("app/"))


# --- members


def members(count: int) -> Job:
    """Merge `count` members from one push/pull, then receive a newer alive message for each."""

    def record(number: int, incarnation: int) -> Node:
        address = (f"10.{number >> 16}.{number >> 8 & 255}.{number & 255}", 7946)
        return Node(f"n{number}", address, b"", bytes((1, 5, 2, 0, 0, 0)), incarnation)

    state = encode_push_pull(False, [record(number, 1) for number in range(count)], b"")
    news = [encode_alive(record(number, 2)) for number in range(count)]

    def work() -> Memberlist:
        machine = Memberlist("me", ("10.99.0.1", 7946), Config.lan(), rng=Random(1), now=0.0)
        machine.stream_received(machine.stream_accepted(PEER, 0.0), state, 0.0)
        for second, packet in enumerate(news):
            machine.receive_datagram(packet, PEER, second / 1000)
            while machine.poll() is not None:
                pass
        assert len(machine.members) == count + 1
        return machine

    return work


#: Row name -> the function that prepares the job, and the smaller size.
ROWS: dict[str, tuple[Callable[[int], Job], int]] = {
    "write n keys": (keys_written, 100_000),
    "read n keys, singly and as one range": (keys_read, 100_000),
    "write and restore a snapshot of n keys": (snapshot, 100_000),
    "watch n keys, and change each key once": (watches, 10_000),
    "deliver a deletion of 1,000 keys to n watches": (watchers_of_a_deletion, 1000),
    "resume n watches that missed n changes": (resumed_watches, 10_000),
    "read twice with each of n tokens": (tokens, 10_000),
    "list n keys in pages, with a token's deny rule": (filtered_pages, 10_000),
    "start and complete n blocking queries": (blocked_queries, 10_000),
    "run n blocking queries on one prefix": (queries_for_a_prefix, 10_000),
    "delete n keys with one command": (deleted_tree, 10_000),
    "open and expire n sessions, each with a key": (sessions, 10_000),
    "lock n keys with one session": (keys_of_a_session, 10_000),
    **growth_of_consul.ROWS,
    "add n gossip members, and change each member": (members, 1000),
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


def measured(name: str, count: int, repeats: int) -> tuple[float, float]:
    """Return the minimum time and minimum memory of `repeats` runs in separate processes."""
    words = [sys.executable, "-m", __spec__.name, "--one", name, str(count)]
    found = [json.loads(subprocess.check_output(words)) for _ in range(repeats)]
    return min(each[0] for each in found), min(each[1] for each in found)


def rows(chosen: list[str], repeats: int) -> Iterator[str]:
    """Yield the table, line by line."""
    yield "| job | n | s | MiB | time ratio |"
    yield "|---|---|---|---|---|"
    for name, (_, count) in ROWS.items():
        if chosen and not any(word in name for word in chosen):
            continue
        small, large = (measured(name, size, repeats) for size in (count, 10 * count))
        figures = f"{large[0]:.2f} | {large[1]:.0f}"
        yield f"| {name} | {10 * count:,} | {figures} | {large[0] / small[0]:.0f} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", help="words of the rows to measure (default: all)")
    parser.add_argument("--repeats", type=int, default=1)
    parser.add_argument("--one", nargs=2, metavar=("ROW", "N"), help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.one:
        print(json.dumps(measure(options.one[0], int(options.one[1]))))
        return
    for line in rows(options.rows, options.repeats):
        print(line, flush=True)


if __name__ == "__main__":
    main()
