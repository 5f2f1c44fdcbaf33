"""Callers that keep one server of a cluster busy, over links that are queues."""

from __future__ import annotations

from heapq import heappop, heappush
from itertools import count
from math import inf
from random import Random

from raft.statemachine import InlineStateMachine, RequestCompleted, pump


class Nothing:
    def apply(self, index, command):
        return b""

    def query(self, query):
        return b""

    def snapshot(self):
        return b""

    def restore(self, data):
        pass


class Load:
    """Each caller submits its next command when the last one ends. `rate` is in bits per second.

    With `shared`, all of a server's messages share one link. `jitter` reorders messages.
    """

    def __init__(self, rate, latency, *, loss=0.0, jitter=0.0, shared=False, seed=0, ids="abc"):
        self.rate, self.latency, self.loss, self.jitter = rate, latency, loss, jitter
        self.shared, self.rng, self.now = shared, Random(seed), 0.0
        self.arrivals, self.order, self.free = [], count(), {}
        self.sent, self.completed, self.failed = (dict.fromkeys(ids, 0) for _ in range(3))
        self.command = None
        self.servers = {name: self.start(name, list(ids)) for name in ids}
        self.due = dict.fromkeys(ids, 0.0)
        self.run(6.0)
        self.leader = self.servers["a"].raft.leader
        self.follower = next(name for name in ids if name != self.leader)
        self.term = self.servers["a"].raft.term

    def start(self, name, ids):
        return InlineStateMachine(Nothing(), name, rng=Random(name), now=0.0, initial=ids)

    def call(self, name, callers, size):
        self.command = bytes(size)
        for _ in range(callers):
            self.servers[name].submit(self.command, self.now)
        self.due[name] = self.now

    @property
    def elections(self):
        return max(server.raft.term for server in self.servers.values()) - self.term

    def send(self, source, to, data):
        link = source if self.shared else (source, to)
        self.free[link] = max(self.now, self.free.get(link, 0)) + 8 * len(data) / self.rate
        self.sent[source] += len(data)
        if self.rng.random() >= self.loss:
            at = self.free[link] + self.latency + self.jitter * self.rng.random()
            heappush(self.arrivals, (at, next(self.order), to, data))

    def run(self, seconds):
        end = self.now + seconds
        while self.now < end:
            name = min(self.due, key=self.due.get)
            if self.arrivals and self.arrivals[0][0] <= self.due[name]:
                at, _, name, data = heappop(self.arrivals)
                self.now = max(self.now, at)
                self.servers[name].receive(data, self.now)
            else:
                self.now = max(self.now, self.due[name])
            self.pump(name)

    def pump(self, name):
        server = self.servers[name]
        while outcomes := pump(server, self.now, lambda *sent: self.send(name, *sent), None):
            for outcome in outcomes:
                (self.completed if type(outcome) is RequestCompleted else self.failed)[name] += 1
                if self.command is not None:
                    server.submit(self.command, self.now)
        due = server.next_timeout()
        self.due[name] = inf if due is None else due
