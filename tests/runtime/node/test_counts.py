"""The log entries, Raft messages, syncs and calls of a write, a lock and a job, in virtual time."""

import asyncio
from collections import Counter
from itertools import count

import pytest

import shoal
from raft import Config, SendMessage
from shoal.runtime.node.server.log_writer import LogWriter
from shoal.runtime.node.server.server import StoreServer
from tests.support.profiling import profiled
from tests.support.simulated_store import URL, with_servers

pytestmark = pytest.mark.slow

ROUNDS = 3
NUMBERS = count()

#: Heartbeats add at most four messages to a measurement.
QUIET = Config(election_timeout=2.0, heartbeat_interval=0.5)


async def put(store):
    await store.put("key", b"%d" % next(NUMBERS))


async def lock(store):
    async with store.lock("lock", ttl=3600):
        pass


async def job(store):
    queue = store.queue("queue", ttl=3600)
    await queue.put(b"job")
    async with queue.take():
        pass


#: The log entries for one operation by each of so many concurrent callers.
ENTRIES = {(put, 1): 1, (lock, 1): 2, (job, 1): 3, (put, 64): 1, (job, 16): 3}


def test_the_work_of_three_servers_for_each_operation(monkeypatch):
    counts, found = Counter(), {}
    take = StoreServer.take

    def counted_take(self, output):
        counts["messages"] += type(output) is SendMessage
        take(self, output)

    monkeypatch.setattr(StoreServer, "take", counted_take)
    monkeypatch.setattr(LogWriter, "_synced", lambda *_: counts.update(["syncs"]))

    async def story(cluster, nodes):
        raft = next(iter(nodes.values())).machine.store.raft

        async def measure(store, operation, callers):
            await asyncio.gather(*(operation(store) for _ in range(callers)))  # opens sessions
            await asyncio.sleep(0.05)
            counts.clear()
            first = raft.last_index
            for _ in range(ROUNDS):
                await asyncio.gather(*(operation(store) for _ in range(callers)))
            await asyncio.sleep(0.05)
            totals = raft.last_index - first, counts["messages"], counts["syncs"]
            return tuple(total / ROUNDS for total in totals)

        async with shoal.connect(URL) as client:
            leader, follower, _ = nodes.values()
            for where, store in {"leader": leader, "follower": follower, "client": client}.items():
                for operation, callers in ENTRIES:
                    found[where, operation, callers] = await measure(store, operation, callers)

    with_servers(story, consensus=QUIET)

    for (where, operation, callers), (entries, messages, syncs) in found.items():
        case = f"{callers} x {operation.__name__} on a {where}"
        assert entries == ENTRIES[operation, callers], case
        assert 3 * entries <= syncs <= 3 * entries + 1, case
        # For each follower: the entry, its acknowledgement, and at times the commit index.
        assert 4 * entries <= messages < 7 * entries + 1, case


@pytest.mark.parametrize(("callers", "calls_max"), [(1, 874), (64, 170)])
def test_the_function_calls_of_three_servers_for_a_put(callers, calls_max):
    counts = []

    def note(frame, event, _):
        if event == "call":
            package, *rest = frame.f_globals.get("__name__", "").split(".")
            counts[-1] += package in {"shoal", "raft", "kvstore"} and "testing" not in rest

    async def story(cluster, nodes):
        leader = next(iter(nodes.values()))
        for _ in range(6):
            counts.append(0)
            with profiled(note):
                await asyncio.gather(*(put(leader) for _ in range(callers)))
                await asyncio.sleep(0.02)  # the followers apply the entry

    with_servers(story, consensus=QUIET)

    # Some rounds include heartbeats or gossip.
    assert calls_max / 2 < min(counts) / callers <= calls_max
