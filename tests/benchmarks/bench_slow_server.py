"""One faulty server and a client's rate.

Three `RaftDriver`s with default settings run in virtual time. Every link takes 10 ms each way, and
a sync 1 ms. One `RaftClient` has 16 connections to each name, and 24 callers. They pause for 0.1 to
0.3 s after a command, and wake at multiples of 50 ms. The client lists all three servers and has
last used the faulty one, or it knows only a balancer. That starts a readiness check each second,
and excludes a server after two failed checks. It closes no connection. It rotates the requests; on
the route "least", it picks the server with the fewest unanswered ones. A cancelled call closes its
connection. With `handshake`, new connections are set up one after the other.

A row has the rates of the fault's first 10 s and of the next 10 s, as shares of the healthy rate,
and the number of commands that failed. Each figure is the worst of five seeds.
"""

import asyncio
import multiprocessing
from asyncio import sleep
from collections import Counter, defaultdict
from functools import partial
from itertools import count

from raft.sessions import CommandFailed
from shoal.drivers import RaftClient
from tests.benchmarks.overload_model import (
    DRAW,
    LOOP,
    TICK,
    Cluster,
    command,
    now,
    simulate,
)

DELAY, HEALTHY, PERIOD = 0.01, 3, 10
BALANCERS = "balancer", "least"


class Service(Cluster):
    """A cluster with the network and the balancer that its client sees."""

    def __init__(self, connections, handshake):
        super().__init__(0.0, delay=DELAY)
        self.mute, self.frozen, self.dead, self.distant = set(), set(), set(), set()
        self.pools = defaultdict(partial(asyncio.Semaphore, connections))
        self.handshake, self.idle, self.opened, self.busy_until = handshake, Counter(), 0, 0.0
        self.failed_checks, self.turns = dict.fromkeys(self.names, 0), count()
        self.unanswered = Counter()

    def send(self, source, to, data):
        if self.distant & {source, to}:
            LOOP.call_later(0.15, super().send, source, to, data)
        elif source not in self.mute:
            super().send(source, to, data)

    async def check(self, name):
        is_ready = name not in self.frozen and not self.servers[name].why_not_ready()
        await sleep(1 if name in self.frozen else 0)  # the check's timeout
        self.failed_checks[name] = 0 if is_ready else self.failed_checks[name] + 1

    async def balance(self):
        await sleep(DRAW.random())
        while True:
            for name in self.names:
                LOOP.create_task(self.check(name))
            await sleep(1)

    async def call(self, name, data):
        async with self.pools[name]:
            await self.connect(name)
            await sleep(DELAY)
            try:
                return await (self.relay if name in BALANCERS else self.serve)(name, data)
            finally:
                if not asyncio.current_task().cancelling():
                    await sleep(DELAY)
                    self.idle[name] += 1

    async def connect(self, name):
        if self.idle[name]:
            self.idle[name] -= 1
        elif self.handshake:
            self.opened += 1
            self.busy_until = max(now(), self.busy_until) + self.handshake
            await until(self.busy_until)

    async def relay(self, balancer, data):
        if not (ready := [name for name in self.names if self.failed_checks[name] < 2]):
            raise OSError("HTTP 503")
        if balancer == "least":
            fewest = min(self.unanswered[name] for name in ready)
            ready = [name for name in ready if self.unanswered[name] == fewest]
        name = ready[next(self.turns) % len(ready)]
        self.unanswered[name] += 1
        try:
            return await self.serve(name, data)
        except ConnectionError:
            raise OSError("HTTP 502") from None
        finally:
            self.unanswered[name] -= 1

    async def serve(self, name, data):
        if name in self.dead:
            raise ConnectionRefusedError
        reply = None if name in self.frozen else await self.servers[name].execute(data)
        if name in self.frozen:
            await LOOP.create_future()
        if name in self.dead:
            raise ConnectionResetError
        return reply

    def crash(self, name):
        self.dead.add(name)
        self.down.add(name)
        self.servers[name]._runner.stop()
        self.servers[name]._is_open = False

    def freeze(self, name):
        self.frozen.add(name)
        self.down.add(name)


FAULTS = {
    "crashes": Service.crash,
    "is frozen": Service.freeze,
    "loses the messages that it sends": lambda service, name: service.mute.add(name),
    "takes 0.3 s for a sync": lambda service, name: setattr(service.disks[name], "sync", 0.3),
    "takes 2 s for a sync": lambda service, name: setattr(service.disks[name], "sync", 2.0),
    "takes 20 ms for `apply`": lambda service, name: setattr(service.apps[name], "cost", 0.02),
    "is 0.15 s further from its peers": lambda service, name: service.distant.add(name),
}
ROUTES = {"listed": "all addresses", "balancer": "round robin", "least": "fewest requests"}
#: A usual fault, the worst known ones, and those that decide between the two balancers.
ROWS = [
    ("leader", "crashes", "listed"),
    ("leader", "is frozen", "listed"),
    ("leader", "is frozen", "balancer"),
    ("leader", "is 0.15 s further from its peers", "listed"),
    ("leader", "is 0.15 s further from its peers", "balancer"),
    ("follower", "is 0.15 s further from its peers", "balancer"),
    ("follower", "is 0.15 s further from its peers", "least"),
    ("follower", "takes 2 s for a sync", "balancer"),
    ("follower", "takes 2 s for a sync", "least"),
]


def until(time):
    future = LOOP.create_future()
    LOOP.call_at(time, lambda: future.done() or future.set_result(None))
    return future


async def run(
    fault, role, route, *, callers=24, connections=16, pause=0.2, handshake=0.0, **options
):
    """Return the two shares, and the numbers of failed commands, new terms and new connections.

    The role "all" gives every server the fault. With the route "only", the client reaches no server
    but the faulty one.
    """

    async def write():
        while True:
            await until(round((now() + pause * DRAW.uniform(0.5, 1.5)) / TICK) * TICK)
            try:
                await client.submit(command())
                results.append(now())
            except CommandFailed as error:
                failures.append(error)

    results, failures = [], []
    service = await Service(connections, 0.0)
    victim = (service.leader if role == "leader" else service.follower)[0].name
    names = [route if route in BALANCERS else victim]
    client = RaftClient(names, service.call, **options)
    await client.submit(command())
    if route == "listed":
        names[:] = service.names
    tasks = [
        LOOP.create_task(each) for each in (service.balance(), *(write() for _ in range(callers)))
    ]
    await sleep(1 + HEALTHY)
    start, term = now(), service.all[2].status().term
    service.handshake = handshake
    for name in service.names if role == "all" else [victim]:
        FAULTS[fault](service, name)
    await sleep(2 * PERIOD)
    for task in tasks:
        task.cancel()

    def rate(begin, seconds):
        return sum(begin <= at < begin + seconds for at in results) / seconds

    healthy = rate(start - HEALTHY, HEALTHY)
    shares = [rate(begin, PERIOD) / healthy for begin in (start, start + PERIOD)]
    return *shares, len(failures), service.all[2].status().term - term, service.opened


def measure(*arguments, seed=1, **options):
    """Call `run` in a child process, which starts from the same state every time."""
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(simulate, (partial(run, *arguments, **options), seed))


def table(is_quick):
    yield "Server", "Fault", "Route", "First 10 s", "Next 10 s", "Failed commands"
    for role, fault, route in ROWS[:1] if is_quick else ROWS:
        seeds = [1] if is_quick else range(1, 6)
        runs = [measure(fault, role, route, seed=seed) for seed in seeds]
        *shares, failures, _, _ = zip(*runs, strict=True)
        cells = (f"{100 * min(each):.0f} %" for each in shares)
        yield role, fault, ROUTES[route], *cells, str(max(failures))
