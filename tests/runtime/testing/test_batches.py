"""Batches of writes stay linearizable under leader changes, lost responses and cancellations."""

import asyncio
import random
import re
import time
from collections import Counter
from contextlib import suppress
from itertools import count

import pytest

import shoal
from kvstore.testing import Read, Recorder, Registers, Write, check
from raft import Role
from shoal.runtime.node.client import batch
from shoal.runtime.node.client.batch import Batch
from shoal.testing.runner.decorator import Failed
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.simulation

KINDS = ("response", "reset", "process", "cut", "pause", "sync power", "loss")
END = 12


class Workload:
    """Bursts of puts, reads and increments on three servers and a client."""

    def __init__(self):
        self.history = Recorder()
        self.numbers = count()
        self.revisions = set()
        self.outcomes = {}

    async def main(self, name, address, *others):
        server = {"directory": name, "expect": 3} if name != "n4" else {}
        async with shoal.Node(name, bind=address, join=others, **server) as node:
            while time.monotonic() - self.start < END:
                await self.burst(node)
                await asyncio.sleep(random.uniform(0, 1.5))
            await asyncio.Future()

    async def burst(self, node):
        work = (self.put, self.put, self.increment, self.increment, self.increment, self.get)
        tasks = [asyncio.create_task(each(node)) for each in random.sample(work, len(work))]
        await asyncio.sleep(random.choice((0, 0.001, 0.003, 0.05)))
        store = node.machine.store
        if store is not None and store.raft.role is Role.LEADER and random.random() < 0.3:
            node._core.server.service.hand_over()
        if random.random() < 0.5:
            random.choice(tasks).cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if result is not None and not isinstance(result, TimeoutError | asyncio.CancelledError):
                raise result

    def register(self):
        return f"register/{int(time.monotonic() / 2)}"

    async def put(self, node):
        key, value = self.register(), b"%d" % next(self.numbers)
        operation = self.history.called(value, Write(value, key))
        entry = await node.put(key, value)
        self.history.returned(operation, None)
        assert (entry.key, entry.value) == (key, value), "a response was misdelivered"
        assert entry.mod_revision not in self.revisions, "two writes have one revision"
        self.revisions.add(entry.mod_revision)

    async def get(self, node):
        key = self.register()
        operation = self.history.called(next(self.numbers), Read(key))
        entry = await node.get(key)
        self.history.returned(operation, entry and entry.value)

    async def increment(self, node):
        key = f"once/{next(self.numbers)}"
        self.outcomes[key] = {None, b"1"}
        try:
            assert await node.increment(key) == 1, "a write was applied twice"
        except shoal.NoAnswer:
            self.outcomes[key] = {None}
        else:
            self.outcomes[key] = {b"1"}

    async def verify(self, _):
        async with shoal.connect("shoal://n1") as store:
            found = {entry.key: entry.value for entry in await store.list("once/")}
        for key, allowed in self.outcomes.items():
            assert found.get(key) in allowed, "a write was lost or applied twice"
        assert check(Registers(), self.history.operations), "the history is not linearizable"


def run(seed):
    rng, workload = random.Random(seed), Workload()
    faults = [
        Fault(at, rng.choice(KINDS), f"n{rng.randint(1, 3)}", rng.uniform(0.5, 3))
        for at in range(3, END, 2)
    ]

    async def main(name, address, *others):
        workload.start = getattr(workload, "start", time.monotonic())
        with suppress(shoal.NotRunning):
            await workload.main(name, address, *others)

    simulate(main, *faults, hosts=4, seed=seed, seconds=END + 16, then=workload.verify)


def test_batches_are_linearizable_and_applied_once(seed, monkeypatch):
    seen = Counter()
    for name in ("withdraw", "_resume", "_complete"):
        method = getattr(Batch, name)
        monkeypatch.setattr(
            Batch,
            name,
            lambda *args, name=name, method=method: seen.update([name]) or method(*args),
        )
    run(seed)

    assert len(seen) == 3, f"the run lacked a cancellation or a retry in a batch: {seen}"


def retry_under_a_new_serial_number(monkeypatch):
    prepare = batch._BatchWrite.prepare
    monkeypatch.setattr(batch._BatchWrite, "prepare", lambda it: it.release() or prepare(it))


def close_the_gap_of_a_cancelled_write(monkeypatch):
    encode = batch.encode_batch
    monkeypatch.setattr(batch, "encode_batch", lambda parts: encode(list(filter(None, parts))))


def run_several():
    for seed in range(10):
        print("seed", seed)
        run(seed)


@pytest.mark.parametrize(
    ("plant", "symptom"),
    [
        (retry_under_a_new_serial_number, "applied twice"),
        (close_the_gap_of_a_cancelled_write, "misdelivered|applied twice"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, symptom):
    plant(monkeypatch)
    with pytest.raises(Failed) as failed:
        run_several()

    assert re.search(symptom, str(failed.value.__cause__))
