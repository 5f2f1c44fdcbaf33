"""`RaftDriver`s with `initial` under early deaths of the leader, power cuts and emptied disks.

No acknowledged write may be lost, and a majority with intact disks must serve.
"""

import asyncio
import json
from contextlib import suppress
from copy import deepcopy
from random import Random

import pytest

from raft.server.elections import Elections
from shoal.drivers import RequestError
from tests.support.raft_drivers import Servers, virtual

pytestmark = pytest.mark.slow

ROUNDS = 5
IS_BLANK = Elections.is_blank.fget


class Ledger:
    def __init__(self):
        self.rows = []

    def apply(self, index, command):
        self.rows.append(command.decode())
        return b""

    def snapshot(self):
        return json.dumps(self.rows).encode()

    def restore(self, data):
        self.rows = json.loads(data)


class Chaos(Servers):
    """One cluster, from its first start. Only a minority of the disks is emptied."""

    def __init__(self, seed):
        self.seed, self.rng = seed, Random(seed)
        self.names = list(self.rng.choice(["abc", "abc", "abcde"]))
        super().__init__(Ledger, initial=self.names)
        self.emptied, self.acknowledged = set(), []

    def leaders(self):
        return [name for name in self.tasks if self[name].leader == name]

    async def cut_power(self, names):
        """Stop the servers at one instant, without a handover or a last write."""
        disks = {name: deepcopy(self.disks[name]) for name in names}
        self.cut.update(names)
        await asyncio.gather(*map(self.stop, names))
        self.cut.difference_update(names)
        self.disks.update(disks)

    async def restart(self, name):
        is_listed = name not in self.emptied or self.rng.random() < 0.5
        await self.start(name, initial=self.names if is_listed else ())

    def intact(self):
        """Return the running servers that have kept a leader's entry, or their first vote."""
        logs = {name: self.disks[name].load() for name in self.tasks.keys() - self.emptied}
        return sorted(
            name
            for name, log in logs.items()
            if self[name].status().last_term > 1
            or (log.hard_state.term == 2 and log.hard_state.voted_for)
        )

    async def write(self, name, attempts):
        for _ in range(attempts):
            row = str(self.rng.getrandbits(64))
            with suppress(RequestError):
                await self[name].submit(row.encode())
                self.acknowledged.append(row)
                return True
        return False

    async def strike(self):
        rng, running = self.rng, sorted(self.tasks)
        victims = rng.choice([self.leaders(), self.leaders(), running, [rng.choice(running)]])
        await self.cut_power(victims)
        chance = 0.1 if running == self.names else 0.9  # A server that is down has missed writes.
        if victims and len(self.emptied) < len(self.names) // 2 and rng.random() < chance:
            self.emptied.add(name := rng.choice(victims))
            del self.disks[name]

    async def recover(self):
        """Restart some of the servers. One that kept running may be slow to connect to them."""
        rng, survivors = self.rng, sorted(self.tasks)
        down = [name for name in self.names if name not in survivors]
        if survivors and rng.random() < 0.8:
            self.cut.add(rng.choice(survivors))
        least = max(0, len(self.names) // 2 + 1 - len(survivors))
        for name in rng.sample(down, rng.choice([least, len(down)])):
            await self.restart(name)
        await asyncio.sleep(4 if self.cut else 0)
        self.cut.clear()

    async def check(self):
        intact = self.intact()
        if 2 * len(intact) <= len(self.names):
            await self.write(min(self.tasks), 1)
            return
        assert await self.write(intact[0], 4), f"seed {self.seed}: {intact} do not serve"
        rows = await self[intact[0]].read(lambda ledger: set(ledger.rows))
        assert rows >= {*self.acknowledged}, f"seed {self.seed}: a write is lost"

    async def play(self):
        for name in self.names:
            await self.start(name)
        while not self.leaders():  # noqa: ASYNC110
            await asyncio.sleep(self.latency / 2)
        await asyncio.sleep(self.rng.choice([0, 0.0015, 0.003, 0.01, 3]))
        for _ in range(ROUNDS):
            await self.strike()
            await self.recover()
            await self.check()
        for name in self.names:
            if name not in self.tasks:
                await self.restart(name)
        await self.check()


async def play(seeds):
    for seed in seeds:
        async with Chaos(seed) as chaos:
            await chaos.play()


@pytest.mark.simulation
def test_no_write_is_lost_and_an_intact_majority_serves(seed):
    @virtual
    async def run(cluster):
        await play(range(4 * seed, 4 * seed + 4))

    run()


def never(elections):
    return False


def by_the_commit_index(elections):
    """Also a server with a leader's entry, if it has not stored that the entry is committed."""
    return elections._core.commit_term <= 1


def only_with_initial(elections):
    return elections._core.log.last_index > 0 and IS_BLANK(elections)


@pytest.mark.simulation
@pytest.mark.parametrize(
    ("is_blank", "failure"),
    [
        (never, "a write is lost"),
        (by_the_commit_index, "do not serve"),
        (only_with_initial, "a write is lost"),
    ],
)
@virtual
async def test_the_chaos_finds_a_wrong_rule(cluster, monkeypatch, is_blank, failure):
    monkeypatch.setattr(Elections, "is_blank", property(is_blank))

    with pytest.raises(AssertionError, match=failure):
        await play(range(100))
