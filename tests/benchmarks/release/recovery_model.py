"""The callers, pools, balancer and servers around the client of `recovery`.

Calls wait for a connection in order, and a cancelled call closes its connection. `Model`'s servers
have a real session table, but no limit on their capacity. Its batches do not merge again after a
fault, as they do on an event loop, so confirm a loss of speed with `Real`.
"""

import asyncio
from collections import Counter, defaultdict, deque
from heapq import heappop, heappush
from itertools import count
from math import ceil, inf
from random import Random
from types import SimpleNamespace
from typing import NamedTuple
from zlib import crc32

from msgpack import packb

from raft.sessions import (
    Attempt,
    CommandFailed,
    Duplicate,
    Execute,
    RemoteClient,
    Sessions,
    encode_reply,
)
from raft.sessions.batches import Batcher, Call, join_replies, split_requests
from raft.sessions.replies import SLOW_SERVER
from raft.sessions.requests import without_mark
from shoal.drivers import RaftClient
from tests.benchmarks import overload_model

#: When the fault starts, and the seconds from its end to the tail of the run.
START, GRACE = 12, 30
TIMEOUT = TimeoutError()


class Result(NamedTuple):
    outcomes: list  # of each command: its end, duration, payload and outcome
    calls: list  # the times at which they reached a server
    applied: Counter
    opened: int  # connections
    end: float


class Model:
    """Callers, a client, its pools, a balancer and three servers, of which "a" leads at first."""

    now, names = 0.0, list("abc")

    def __init__(self, case, is_faulty):
        self.case, self.is_faulty = case, is_faulty
        self.rng, self.load = Random(case.seed), Random(-case.seed - 0.5)
        self.events, self.order, self.turns, self.table = [], count(1), count(), Sessions()
        # By name, the calls that wait for a connection, and the numbers of connections.
        self.waiting, self.busy, self.idle = defaultdict(deque), Counter(), Counter()
        self.open = defaultdict(dict)  # by server, its unanswered calls
        self.victims, self.excluded, self.misses = [], [], Counter()
        self.elected_at = self.shaken_at = self.opened = 0
        self.applied, self.outcomes, self.calls = Counter(), [], []
        self.healed_at = START + case.lasts
        self.end = self.healed_at + GRACE + case.tail

    def after(self, delay, function, *arguments):
        heappush(self.events, (self.now + delay, next(self.order), function, arguments))

    def run(self):
        self.client = RemoteClient(self.begin(), rng=Random(self.case.seed))
        self.batcher, self.unsent, self.making = Batcher(), [], {}
        self.losses, self.armed = 0, inf
        while self.now < self.end:
            self.now, _, function, arguments = heappop(self.events)
            function(*arguments)
        return self.result()

    def result(self):
        return Result(self.outcomes, self.calls, self.applied, self.opened, self.end)

    def begin(self):
        """Return the client's names. It starts at the server that will fail, with a warm pool."""
        case, victim = self.case, self.names[self.case.role == "follower"]
        names = [victim if case.route == "listed" else "balancer"]
        self.idle[names[0]] = case.pool
        if case.route == "listed":
            self.after(START - 1, names.__setitem__, slice(None), self.names)
        for _ in range(case.callers or 1):
            self.wake(self.load.uniform(0, 5))
        self.after(self.rng.random(), self.check)
        if self.is_faulty:
            self.after(START, self.strike, self.names if case.role == "all" else [victim])
            self.after(self.healed_at, self.heal)
        return names

    # --- callers

    def wake(self, delay):
        """With batches, callers wake at multiples of 50 ms, so that they share calls."""
        planned = self.now + delay
        if delay and self.case.batch:
            delay = ceil(planned * 20) / 20 - self.now
        self.after(delay, self.arrive, planned)

    def arrive(self, planned):
        if not self.case.callers:
            self.wake(planned - self.now + self.load.expovariate(self.case.rate))
        self.submit(b"%d" % next(self.order))

    def finish(self, command, began, outcome):
        self.outcomes.append((self.now, self.now - began, command, outcome))
        if self.case.callers:
            self.wake(self.case.pause * self.load.uniform(0.5, 1.5))

    # --- what `RaftClient` does, without the cost of tasks

    def submit(self, command):
        request = self.client.submit(command, self.now, context=(command, self.now))
        if self.case.patience < 10:
            self.after(self.case.patience, self.cancel, request)
        self.pump()

    def cancel(self, request):
        self.client.cancel(request, self.now)
        self.pump()

    def pump(self):
        client = self.client
        if self.losses != client.losses:
            self.losses = client.losses
            for key, (call, _) in list(self.making.items()):
                if client.abandon(call.attempts):
                    self.close(self.making.pop(key)[1], None)
        while (output := client.poll()) is not None:
            if type(output) is not Attempt:
                self.finish(*output.context, output.outcome)
            elif not self.case.batch:
                self.make(Call([output]))
            else:
                if not self.unsent:
                    self.after(1e-6, self.flush)
                self.unsent.append(output)
        if (due := client.next_timeout()) is not None and due < self.armed:
            self.armed = due
            self.after(max(0, due - self.now) + 1e-9, self.on_timer, due)

    def on_timer(self, due):
        if due == self.armed:
            self.armed = inf
            self.client.handle_timeout(self.now)
            self.pump()

    def flush(self):
        for call in self.batcher.group(self.unsent, self.now):
            self.make(call)
        self.unsent = []

    def make(self, call):
        def on_reply(reply):
            del self.making[key]
            for attempt, each in self.batcher.receive(call, reply, self.now)[0]:
                self.client.receive(attempt, each, self.now)
            self.pump()

        key, wire = next(self.order), self.call(call.server, call.encode(), on_reply)
        self.making[key] = call, wire
        self.after(call.timeout, self.close, wire, TIMEOUT)

    # --- the pools, the network and the balancer

    def call(self, name, data, then):
        wire = SimpleNamespace(name=name, data=data, then=then, delay=None, server=None, task=None)
        self.waiting[name].append(wire)
        self.connect(name)
        return wire

    def connect(self, name):
        case, waiting = self.case, self.waiting[name]
        while waiting and self.busy[name] < case.pool:
            if (wire := waiting.popleft()).then:
                self.busy[name] += 1
                wire.delay = case.trip * (1 + case.jitter * (2 * self.rng.random() - 1)) / 2
                if self.idle[name] or not case.handshake or self.is_dead(name):
                    self.idle[name] -= self.idle[name] > 0
                    self.after(wire.delay, self.deliver, wire)
                else:
                    self.after(2 * min(case.trip, 0.3), self.shake, wire)

    def shake(self, wire):
        if wire.then:
            self.opened += 1
            self.shaken_at = max(self.now, self.shaken_at) + self.case.handshake
            self.after(self.shaken_at - self.now + wire.delay, self.deliver, wire)

    def close(self, wire, reply):
        """End a call. Without a reply, it is cancelled."""
        if then := wire.then:
            wire.then = None
            if wire.task:
                wire.task.cancel()
            if wire.delay is not None:
                self.open[wire.server].pop(id(wire), None)
                self.busy[wire.name] -= 1
                self.idle[wire.name] += type(reply) is bytes
                if self.waiting[wire.name]:
                    self.after(0, self.connect, wire.name)
            if reply is not None:
                then(reply)

    def check(self):
        """Two failed checks exclude a server. That of a frozen one takes a second."""
        self.after(1, self.check)
        for name in self.names:
            self.misses[name] = 0 if self.is_ready(name) else self.misses[name] + 1
        limit = 3 if self.case.fault == "freeze" else 2
        self.excluded = [name for name in self.names if self.misses[name] >= limit]

    def balance(self):
        """Return the balancer's choice, or None if no server is ready."""
        if not (ready := [each for each in self.names if each not in self.excluded]):
            return None
        if self.case.route == "random":
            return self.rng.choice(ready)
        if self.case.route == "least":
            fewest = min(len(self.open[each]) for each in ready)
            ready = [each for each in ready if len(self.open[each]) == fewest]
        return ready[next(self.turns) % len(ready)]

    def deliver(self, wire):
        if not wire.then:
            return
        is_listed = self.case.route == "listed"
        if (name := wire.name if is_listed else self.balance()) is None:
            self.after(wire.delay, self.close, wire, b"HTTP 503")
        elif self.is_dead(name):
            reply = ConnectionRefusedError() if is_listed else b"HTTP 502"
            self.after(wire.delay, self.close, wire, reply)
        else:
            wire.server, self.open[name][id(wire)] = name, wire
            self.calls.append(self.now)
            if name in self.victims and self.case.fault == "freeze":
                self.after(self.healed_at - self.now + 1e-6, self.serve, wire)
            else:
                self.serve(wire)

    def is_dead(self, name):
        return name in self.victims and self.case.fault == "crash"

    # --- the servers

    def strike(self, victims):
        self.victims = victims
        if self.case.role != "follower" and self.case.fault != "disk":
            election = 0.05 if self.case.fault == "transfer" else self.rng.uniform(1, 2)
            self.elected_at = election + (self.healed_at if self.case.role == "all" else START)
        for name in filter(self.is_dead, victims):
            self.idle[name] = 0
            for wire in list(self.open[name].values()):
                self.close(wire, ConnectionResetError())

    def heal(self):
        self.victims = []

    def is_ready(self, name):
        fault = self.case.fault if name in self.victims else None
        return fault not in ("freeze", "crash") and not (
            fault == "partition" and self.now > START + 1.5
        )

    def serve(self, wire):
        case, now, wait, refusal = self.case, self.now, max(0, self.elected_at - self.now), None
        fault = case.fault if wire.server in self.victims else None
        requests = (batch := split_requests(wire.data)) or [wire.data]
        if fault == "partition" and now > START + 1.5:
            wait, refusal = 0, "no leader"
        elif fault == "partition":
            wait = max(wait, self.healed_at - now)
        elif fault == "disk":
            is_marked = all(without_mark(each)[1] for each in requests)
            if case.role != "all" and now > START + 0.5 and is_marked:
                refusal = SLOW_SERVER
            else:  # the rest of the current sync, and the next one
                wait = (START - now) % case.sync + case.sync
        replies = [
            packb([1, crc32(each), 2, refusal, None]) if refusal else self.execute(each)
            for each in requests
        ]
        reply = join_replies(replies) if batch else replies[0]
        self.after(wait + wire.delay, self.close, wire, reply)

    def execute(self, request):
        result = self.table.apply(next(self.order), request)
        if type(result) is Execute:
            self.table.executed(result := result.payload)
            self.applied[result] += 1
        elif type(result) is Duplicate:
            result = result.response
        return encode_reply(request, SimpleNamespace(result=result), None)


class Real(Model):
    """The same callers and network, between a `RaftClient` and three `RaftDriver`s."""

    now = property(lambda self: self.loop.time() - self.zero)

    def after(self, delay, function, *arguments):
        self.loop.call_later(delay, function, *arguments)

    def run(self):
        def apply(application, index, command):
            self.applied[command] += index not in indexes
            indexes.add(index)
            return command

        async def call(name, data):
            future = self.loop.create_future()
            wire = self.call(name, data, lambda reply: future.done() or future.set_result(reply))
            try:
                if isinstance(reply := await future, Exception):
                    raise reply
                return reply
            finally:
                self.close(wire, None)

        async def submit(command, began):
            try:
                async with asyncio.timeout(self.case.patience if self.case.patience < 10 else None):
                    self.finish(command, began, await self.client.submit(command))
            except (CommandFailed, TimeoutError) as error:
                indeterminate = getattr(error, "indeterminate", True)
                self.finish(command, began, CommandFailed(str(error), "timeout", indeterminate))

        async def main():
            self.cluster = await overload_model.Cluster(0.0)
            self.names, self.zero = [each.name for each in self.cluster.all], self.loop.time()
            self.client = RaftClient(self.begin(), call, batch=self.case.batch)
            await asyncio.sleep(self.end)
            return self.result()

        self.loop, indexes, overload_model.Application.apply = overload_model.LOOP, set(), apply
        self.submit = lambda command: self.loop.create_task(submit(command, self.now))
        return overload_model.simulate(main, self.case.seed)

    def strike(self, victims):
        super().strike(victims)
        for name in victims:
            if self.case.fault == "crash":
                self.loop.create_task(
                    self.cluster.restart(self.cluster.servers[name], self.case.lasts - 0.1)
                )
            elif self.case.fault == "transfer":
                self.cluster.servers[name]._runner.step_down()
            elif self.case.fault == "disk":
                self.cluster.disks[name].sync = self.case.sync
            else:
                self.cluster.down.add(name)

    def heal(self):
        super().heal()
        self.cluster.down.clear()
        self.cluster.set_sync(0.001)

    def is_ready(self, name):
        is_down = name in self.victims and self.case.fault in ("freeze", "crash")
        return not is_down and not self.cluster.servers[name].why_not_ready()

    def serve(self, wire):
        async def execute():
            reply = await self.cluster.servers[wire.server].execute(wire.data)
            self.after(wire.delay, self.close, wire, reply)

        wire.task = self.loop.create_task(execute())
