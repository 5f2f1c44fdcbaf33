"""Views and watches that share polls and confirmations, under random faults of the servers."""

import asyncio
import time
from contextlib import AsyncExitStack, suppress
from functools import partial
from math import inf
from random import Random

import pytest

import shoal
from shoal.testing.runner.decorator import play
from shoal.testing.sim import toolkit

PREFIXES = "a/", "a/x", "b/", "c"
KEYS = "a/x1", "a/x2", "a/y", "b/only", "c1", "d"


class Scenario:
    """Each value begins with the number of its write."""

    def __init__(self, writer, rng):
        self.writer, self.rng = writer, rng
        self.views, self.acknowledged = [], []  # (time, key, number, revision) for each put

    async def write(self):
        for number in range(1_000_000):
            await asyncio.sleep(self.rng.expovariate(2))
            key, size = self.rng.choice([*KEYS, "bulk"]), self.rng.choice([8] * 15 + [70_000])
            value = number.to_bytes(4) + bytes(110_000 if key == "bulk" else size)
            with suppress(TimeoutError, shoal.OutcomeUnknown):
                entry = await self.writer.put(key, value)
                self.acknowledged.append((time.monotonic(), key, number, entry.mod_revision))

    async def judge(self):
        while True:
            await asyncio.sleep(0.25)
            due = {key: n for at, key, n, _ in self.acknowledged if at < time.monotonic() - 5}
            for prefix, view in self.views:
                for key, number in due.items():
                    if key.startswith(prefix) and view.is_current:
                        assert int.from_bytes(view[key][:4]) >= number, f"{key} is old"


async def follow(store, after, events):
    """Return the revision up to which the watch must have every change."""
    try:
        async for event in store.watch_all("a/", after=after):
            events.append(event.revision)
    except shoal.WatchLost:
        return events[-1] if events else after


@pytest.mark.simulation
def test_a_current_view_has_each_old_write_and_a_watch_skips_none(seed, monkeypatch):
    short = shoal.StoreLimits(history_size=100_000)  # One bulk write displaces it.
    monkeypatch.setattr(
        toolkit, "DriverCoordinator", partial(shoal.DriverCoordinator, limits=short)
    )

    async def test(cluster):
        cluster._verify = lambda: None  # The test is its own program.
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            enter, rng = stack.enter_async_context, Random(seed)
            connect = partial(shoal.connect, "https://store:7103", tls=("a", "b", "c"))
            writer, *stores = [await enter(connect()) for _ in range(5)]
            scenario, servers = Scenario(writer, rng), cluster._world.stores["https"]
            first, seen = (await writer.put("first", b"")).mod_revision, [[] for _ in stores]
            scenario.views = [(it, await enter(s.view(it))) for s in stores for it in PREFIXES]
            watches = [*map(tasks.create_task, map(follow, stores, [first] * 4, seen))]
            writing, judging = map(tasks.create_task, (scenario.write(), scenario.judge()))

            for _ in range(5):
                await asyncio.sleep(rng.uniform(1, 4))
                effect, seconds = rng.choice(["kill", "pause", "partition"]), rng.uniform(1, 9)
                for name in rng.sample(servers.names, rng.choice([1, 1, 3])):
                    servers.strike(effect, name, seconds)
                await asyncio.sleep(seconds)
            await asyncio.sleep(5)
            writing.cancel()
            await asyncio.sleep(11)

            for prefix, view in scenario.views:
                assert view.is_current
                assert dict(view) == {it.key: it.value for it in await writer.list(prefix)}
            puts = [it[3] for it in scenario.acknowledged if it[1].startswith("a/")]
            for watch, events in zip(watches, seen, strict=True):
                end = watch.result() if watch.done() else inf
                assert events == sorted(set(events))
                assert {each for each in puts if each <= end} <= set(events)
            for task in (*watches, judging):
                task.cancel()

    play(test, seed, ["n1"], planned=[])
