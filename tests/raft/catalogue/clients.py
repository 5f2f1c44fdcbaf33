"""Clients that take turns with a lease. Their test checks that no two of them hold it at once."""

import json
from contextlib import suppress
from functools import partial
from itertools import combinations

from attrs import evolve

from raft.testing import Cluster
from raft.testing.strategies import CallFailed, StartClient, clients, play
from tests.raft.catalogue.registry import bug, correct, for_scenarios

TTL = 5.0


class Lease:
    time_from_version = 1
    holder, end = None, 0.0

    def apply(self, index, command, now):
        action, name = command.decode().split()
        if name != self.holder and now < self.end:
            return b"taken"
        self.holder, self.end = name, now + TTL if action == "acquire" else now
        return b"ok"

    def snapshot(self):
        return json.dumps([self.holder, self.end]).encode()

    def restore(self, data):
        self.holder, self.end = json.loads(data)

    state_digest = snapshot


def exclusive(kind, scenario):
    cluster, holders = Cluster(Lease, seed=1), []

    async def run(client):
        holders.append(holder := kind(client, len(holders), lambda: cluster.now))
        await holder.run()

    play([evolve(s, function=run) if type(s) is StartClient else s for s in scenario], cluster)
    for one, other in combinations(holders, 2):
        assert all(
            min(ours[1], theirs[1]) <= max(ours[0], theirs[0])
            for ours in one.periods
            for theirs in other.periods
        ), f"clients {one.number} and {other.number} held the lease at once"


@correct(for_scenarios(clients(print))(exclusive))
class Holder:
    """Asks for the lease once a second, keeps it for three renewals, and then releases it."""

    def __init__(self, client, number, true_time):
        self.client, self.number, self.true_time = client, number, true_time
        self.periods = []

    async def run(self):
        submit = partial(self.client.call, "submit")
        for _ in range(10):
            sent = self.client.now
            with suppress(CallFailed):
                if await submit(b"acquire %d" % self.number) == b"ok":
                    self.hold(self.start(sent) + 0.99 * TTL - self.client.now)
                elif self.periods:
                    break
            if len(self.periods) > 3:
                break
            await self.client.sleep(1.0)
        self.periods = [(begin, min(end, self.true_time())) for begin, end in self.periods]
        await submit(b"release %d" % self.number)

    def start(self, sent):
        return sent

    def hold(self, seconds):
        self.periods.append((self.true_time(), self.true_time() + seconds))


@bug()
class CountsFromResponse(Holder):
    def start(self, sent):
        return self.client.now
