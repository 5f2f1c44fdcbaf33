"""The clients of the soak test. They record what was acknowledged, so that a loss is noticed."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from random import Random

import shoal
from tests.soak.server import Ledger

KEYS = [f"large/{number}" for number in range(8)]
VALUE_BYTES, JOB_BYTES, BACKLOG_MAX = 500_000, 100_000, 20

#: The errors that a client may see while servers fail.
OUTAGE = (shoal.NoAnswer, shoal.OutcomeUnknown, shoal.LockLost, shoal.LockTimeout)


def payload(number, size):
    return number.to_bytes(8, "big") + Random(number).randbytes(size - 8)


def number_of(value, size):
    number = int.from_bytes(value[:8], "big")
    assert value == payload(number, size), f"value {number} is corrupt"
    return number


@dataclass
class Record:
    """What the clients have sent, and what the cluster has acknowledged."""

    sent: Counter = field(default_factory=Counter)  # by key, and for "ledger" and "jobs"
    acknowledged: Counter = field(default_factory=Counter)
    jobs: set = field(default_factory=set)
    taken: set = field(default_factory=set)
    fencing: int = 0


class Load:
    def __init__(self, cluster, seed):
        self.record, self.counts = Record(), Counter()
        self.is_stopping = False
        self._cluster, self._rng = cluster, Random(seed)
        self._holds = []
        self._ticks, self._seen, self._watched = [], set(), []

    def copy(self):
        return deepcopy(self.record)

    async def run(self):
        """Churn until `is_stopping`, and then check what the watch has seen."""
        steps = [
            *(self._overwrite, self._produce, self._consume, self._consume, self._call, self._tick),
            *(self._lock, self._lock, self._visit),
        ]
        async with shoal.connect(self._cluster.url) as client, asyncio.TaskGroup() as group:
            watching = group.create_task(self._watch(client))
            await asyncio.gather(*map(self._repeat, steps))
            last = (await client.put("tick", b"")).mod_revision
            while not self._watched or self._watched[-1][1] < last:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            watching.cancel()
        watched = {at for at in self._ticks if any(a <= at <= b for a, b in self._watched)}
        assert watched, "the watch saw nothing"
        assert watched <= self._seen, f"the watch missed {sorted(watched - self._seen)}"

    async def _repeat(self, step):
        async with shoal.connect(self._cluster.url) as client:
            while not self.is_stopping:
                try:
                    await step(client)
                    self.counts[step.__name__[1:]] += 1
                except OUTAGE as error:
                    self.counts[type(error).__name__] += 1
                await asyncio.sleep(self._rng.uniform(0, 0.04))

    async def _overwrite(self, client):
        key = self._rng.choice(KEYS)
        self.record.sent[key] += 1
        await client.put(key, payload(self.record.sent[key], VALUE_BYTES))
        self.record.acknowledged[key] = self.record.sent[key]

    async def _produce(self, client):
        record = self.record
        while len(record.jobs - record.taken) > BACKLOG_MAX and not self.is_stopping:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        record.sent["jobs"] += 1
        await client.queue("jobs").put(payload(record.sent["jobs"], JOB_BYTES))
        record.jobs.add(record.sent["jobs"])

    async def _consume(self, client):
        async with client.queue("jobs").take(timeout=2) as job:
            self.record.taken.add(number_of(job.value, JOB_BYTES))

    async def _call(self, client):
        record = self.record
        record.sent["ledger"] += 1
        balance = await client.replicated("ledger", Ledger).call(Ledger.add, 1)
        assert record.acknowledged["ledger"] < balance <= record.sent["ledger"]
        record.acknowledged["ledger"] = balance

    async def _lock(self, client):
        async with client.lock("lock", timeout=10) as hold:
            assert not any(other.is_held for other in self._holds), "two clients hold the lock"
            assert hold.fencing > self.record.fencing, "a fencing token went back"
            self._holds, self.record.fencing = [hold], hold.fencing
            await asyncio.sleep(0.02)

    async def _tick(self, client):
        self._ticks.append((await client.put("tick", b"")).mod_revision)

    async def _watch(self, client):
        while True:
            span = None
            with suppress(shoal.WatchLost, *OUTAGE):
                async for event in client.watch("tick"):
                    if span is None:
                        self._watched.append(span := [event.revision, 0])
                    assert event.revision > span[1], "the watch repeated an event"
                    span[1] = event.revision
                    self._seen.add(event.revision)
            self.counts["watch restarts"] += 1

    async def _visit(self, _):
        """A short-lived client, with a session and a key of its own."""
        name = f"visitor/{self.counts['visit']}"
        async with shoal.connect(self._cluster.url) as client, client.lock(name, timeout=10):
            await client.put(f"{name}/key", b"x", ttl=5)
        await asyncio.sleep(0.1)


async def verify(url, before, after):
    """Check that a cluster has all that `before` acknowledged, and only what `after` had sent."""
    async with shoal.connect(url, timeout=60) as client:
        for key in KEYS:
            entry = await client.get(key)
            found = 0 if entry is None else number_of(entry.value, VALUE_BYTES)
            assert before.acknowledged[key] <= found <= after.sent[key], f"{key} has write {found}"
        balance = await client.replicated("ledger", Ledger).call(Ledger.add, 0)
        assert 0 < before.acknowledged["ledger"] <= balance <= after.sent["ledger"], balance
        queue, waiting = client.queue("jobs"), set()
        while await queue.size():
            with suppress(shoal.LockTimeout):  # a dead worker's claim has not expired yet
                async with queue.take(timeout=1) as job:
                    waiting.add(number_of(job.value, JOB_BYTES))
        assert before.jobs, "no job was added"
        assert not (lost := before.jobs - after.taken - waiting), f"lost jobs: {sorted(lost)}"
        async with client.lock("lock", timeout=60) as hold:
            return hold.fencing
