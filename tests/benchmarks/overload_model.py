"""The servers and the callers of `bench_overload`, which `bench_release` runs on releases too.

The servers are real `RaftDriver`s with default settings, but take no snapshots. Only the event
loop, the clock and the driver's threads are replaced. Each server has one uplink, one disk and one
application thread.
"""

import asyncio
import gc
import logging
import math
import random
import time
from asyncio import sleep
from collections import Counter, defaultdict, deque
from importlib import import_module
from itertools import count, cycle

import kvstore as kv
import shoal
from raft.sessions import Attempt, CommandFailed, RemoteClient
from raft.statemachine import MemoryStorage, Settings
from shoal.drivers import RaftClient, RaftDriver, RequestError, raft_client
from shoal.drivers.raft_driver import driver, runner

RENEWAL = kv.encode_command(kv.SessionRenew(("session",)))
TICK = 0.05  # Arrivals within this time reach a server together.


class Loop(asyncio.BaseEventLoop):
    """Jumps to the next timer. `spent` is the time that the running job of a thread has used."""

    def __init__(self):
        super().__init__()
        self.now = self.spent = 0.0
        self._selector, self._clock_resolution = self, 1e-9

    def select(self, timeout):
        self.now += max(timeout, 1e-8)
        return []

    def time(self):
        return self.now

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass


LOOP, NUMBERS = Loop(), count()
DRAW, RNG = random.Random(), random.Random()  # for the load, and for the servers
now = LOOP.time


def simulate(scenario, seed):
    """Return the result of a coroutine function. This takes over the process's clock for good."""
    time.monotonic = lambda: LOOP.now + LOOP.spent
    time.clock_gettime = lambda _: LOOP.now
    runner.Worker, driver.Random = Worker, new_random
    # `bench_release` also runs this on earlier releases, where the module is in another package.
    driver_backend = import_module("..driver_backend", shoal.DriverCoordinator.__module__)
    driver_backend.SystemRandom = raft_client.Random = new_random
    Callers.seed = seed
    RNG.seed(seed)
    DRAW.seed(seed)
    gc.disable()
    logging.disable(logging.CRITICAL)
    LOOP.set_exception_handler(lambda loop, context: None)  # for the calls that nobody awaits
    return LOOP.run_until_complete(scenario())


def new_random():
    return random.Random(RNG.random())


class Worker:
    """Stands in for a thread: a job's result arrives after the time that the job has spent."""

    def __init__(self, name, mailbox, on_error):
        self.post, self.jobs, self.busy_since, self.is_running = mailbox.post, deque(), None, False

    def run(self, job, then):
        self.jobs.append((job, then))
        if not self.is_running:
            self.is_running = True
            LOOP.call_soon(self.start)

    def stop(self, last):
        self.jobs.clear()
        self.run(last, None)

    def start(self):
        if not self.jobs:
            self.is_running = False
            return
        job, then = self.jobs.popleft()
        self.busy_since, result = now(), job()
        seconds, LOOP.spent = LOOP.spent, 0.0
        if then is not None:
            LOOP.call_later(seconds, self.end, then, result)

    def end(self, then, result):
        self.busy_since = None
        self.post(then, result)
        self.start()


class Application:
    """A command that starts with `=` states its own cost in microseconds."""

    def __init__(self, cost):
        self.cost, self.pause = cost, 0.0

    def apply(self, index, command):
        LOOP.spent += self.pause + (int(command[1:9]) / 1e6 if command[:1] == b"=" else self.cost)
        self.pause = 0.0
        return b"ok"

    def query(self, query):
        LOOP.spent += int(query[1:9]) / 1e6 if query[:1] == b"=" else self.cost
        return b"ok"

    def snapshot(self):
        return b"state"

    def restore(self, data):
        pass


class Store(kv.Replica):
    """A renewal takes `renewal_cost`, and any other command `cost`."""

    def __init__(self, cost, renewal_cost=None):
        super().__init__()
        self.cost, self.renewal_cost = cost, cost if renewal_cost is None else renewal_cost

    def apply(self, index, command, now):
        LOOP.spent += self.renewal_cost if command.startswith(RENEWAL[:3]) else self.cost
        return super().apply(index, command, now)


class Disk(MemoryStorage):
    sync, stalled_until = 0.001, 0.0

    def write(self, persists):
        LOOP.spent += max(0.0, self.stalled_until - now()) + self.sync
        super().write(persists)


class Cluster:
    """`delay` is a link's one-way latency. `all` lists the servers, the first leader first."""

    def __init__(self, cost=0.02, *, size=3, bits=1e9, delay=0.0003, sync=0.001, timeout=10.0,
                 application=Application):  # fmt: skip
        self.cost, self.bits, self.delay, self.application = cost, bits, delay, application
        self.names = list("abcde"[:size])
        # A snapshot needs two real threads.
        self.settings = Settings(
            request_timeout=timeout, snapshot_entries=1 << 30, snapshot_bytes=1 << 40
        )
        self.disks = {name: Disk() for name in self.names}
        self.servers, self.apps, self.free, self.down = {}, {}, defaultdict(float), set()
        self.set_sync(sync)

    def __await__(self):
        return self.start().__await__()

    async def start(self):
        for name in self.names:
            await self.boot(name)
        for server in self.servers.values():
            await server.ready()
        for server in self.servers.values():
            await server.submit(command() if self.application is Application else put())
        self.all = sorted(self.servers.values(), key=lambda each: each.name != each.leader)
        self.leader, self.follower = self.all[:1], self.all[1:2]
        return self

    async def boot(self, name):
        self.apps[name] = self.application(self.cost)
        self.servers[name] = server = RaftDriver(
            self.apps[name], name, self.disks[name], initial=self.names, settings=self.settings,
            send=lambda to, data: self.send(name, to, data),
        )  # fmt: skip
        self.down.discard(name)
        await server.__aenter__()

    def send(self, source, to, data):
        if source not in self.down and to not in self.down:
            self.free[source] = max(now(), self.free[source]) + 8 * (len(data) + 60) / self.bits
            LOOP.call_at(self.free[source] + self.delay, lambda: self.servers[to].receive(data))

    async def restart(self, server, seconds):
        """Crash a server, and return its new driver after `seconds`."""
        server._runner.stop()
        await sleep(seconds)
        await self.boot(server.name)
        return self.servers[server.name]

    async def catch_up(self, server, limit=70):
        """Return the seconds until `server` has applied all but 2 s of what the leader has."""
        start, leader = now(), self.leader[0]
        while now() - start < limit:
            await sleep(2)
            if server.status().applied_index > leader.status().applied_index - 2 / self.cost:
                return now() - start
        return math.inf

    def set_sync(self, seconds, servers=None):
        for name in [each.name for each in servers] if servers else self.names:
            self.disks[name].sync = seconds

    def stall(self, seconds):
        for disk in self.disks.values():
            disk.stalled_until = now() + seconds


class Remote:
    """A `RemoteClient` with an awaitable `submit`. Its one address may rotate over `balanced`."""

    def __init__(self, cluster, balanced=()):
        self.cluster, self.timer = cluster, None
        self.client = RemoteClient(["balancer"] if balanced else cluster.names, rng=new_random())
        self.balancer = cycle(balanced)

    async def submit(self, data):
        future = LOOP.create_future()
        number = self.client.submit(data, now(), context=future)
        self.pump()
        try:
            return (await future).result()
        except asyncio.CancelledError:
            self.client.cancel(number, now())
            self.pump()
            raise

    async def carry(self, attempt):
        server = self.cluster.servers.get(attempt.server) or next(self.balancer)
        reply = await server.execute(attempt.data)
        await sleep(2 * self.cluster.delay)
        self.client.receive(attempt, reply, now())
        self.pump()

    def on_timer(self):
        self.timer = None
        self.client.handle_timeout(now())
        self.pump()

    def pump(self):
        while (output := self.client.poll()) is not None:
            if isinstance(output, Attempt):
                LOOP.create_task(self.carry(output))
            elif not output.context.done():
                output.context.set_result(output)
        due = self.client.next_timeout()
        if due is not None and (self.timer is None or due < self.timer.when()):
            if self.timer:
                self.timer.cancel()
            self.timer = LOOP.call_at(max(due, now()), self.on_timer)


def raft_clients(cluster, balanced=(), **options):
    """Return 20 `RaftClient`s. Unlike `Remote`, they cancel calls, which a server sees at once."""

    async def call(name, data):
        reply = await (cluster.servers.get(name) or next(balancer)).execute(data)
        await sleep(2 * cluster.delay)
        return reply

    balancer, names = cycle(balanced), ["balancer"] if balanced else cluster.names
    return [RaftClient(names, call, **options) for _ in range(20)]


class Refused(Exception):
    code = "refused"


class LockService:
    """Its `submit` locks, reads, writes and releases, unless `limit` requests are in progress."""

    def __init__(self, store, limit):
        self.store = store
        self.limit = limit
        self.active = 0

    async def submit(self, key):
        if self.active >= self.limit:
            raise Refused
        self.active += 1
        try:
            async with self.store.lock(f"locks/{key}") as hold:
                await self.store.get(key)
                write = shoal.txn.put(key, b"x")
                if not await self.store.transact(write, when=[shoal.txn.holding(hold)]):
                    raise Refused
        except shoal.ShoalError as error:
            raise Refused from error
        finally:
            self.active -= 1


def command(size=100, cost=None):
    prefix = b"" if cost is None else b"=%08d" % (cost * 1e6)
    return (prefix + b" %d" % next(NUMBERS)).ljust(size)


def put(size=100):
    return kv.encode_command(kv.Put("key", command(size)))


class Callers:
    """A call has `tries` attempts with the same bytes, and leaves each after `patience` seconds.

    Unless `cancels` is true, the server does not learn that the caller has left.
    """

    seed = 1

    def __init__(self, targets, make=command, *, method="submit", patience=None, tries=1,
                 cancels=True):  # fmt: skip
        self.targets, self.make, self.method = cycle(targets), make, method
        self.patience, self.tries, self.cancels = patience, tries, cancels
        self.calls = []  # [start, end, outcome]
        self.rng = random.Random(f"{self.seed} {method} {patience}")

    async def call(self):
        self.calls.append(record := [now(), math.inf, "pending"])
        request, data = getattr(next(self.targets), self.method), self.make()
        for attempt in range(self.tries):
            if attempt:
                await sleep(0.1)
            try:
                async with asyncio.timeout(self.patience):
                    await (request(data) if self.cancels else asyncio.shield(request(data)))
                outcome = "ok"
                break
            except (RequestError, CommandFailed, Refused) as error:
                outcome = str(error.code)
            except TimeoutError:
                outcome = "left"
        record[1:] = now(), outcome

    def burst(self, number):
        for _ in range(number):
            LOOP.create_task(self.call())

    def offer(self, rate, seconds):
        """Return the task of an open-loop load. `rate` may be a function of the elapsed time."""

        async def arrive():
            start, due = now(), self.rng.expovariate(1)
            for tick in range(round(seconds / TICK)):
                due -= TICK * (rate(tick * TICK) if callable(rate) else rate)
                while due < 0:
                    due += self.rng.expovariate(1)
                    self.burst(1)
                await sleep(start + (tick + 1) * TICK - now())

        return LOOP.create_task(arrive())

    def loop(self, number, seconds, pause=0.1):
        """Start `number` callers that each make one call at a time."""

        async def repeat(end):
            while now() < end:
                await self.call()
                await sleep(pause)

        for _ in range(number):
            LOOP.create_task(repeat(now() + seconds))

    async def settle(self):
        await sleep(TICK)
        while any(outcome == "pending" for _, _, outcome in self.calls):  # noqa: ASYNC110
            await sleep(0.5)

    def p99(self, since=0.0):
        times = sorted(b - a for a, b, outcome in self.calls if outcome == "ok" and b >= since)
        return times[int(0.99 * (len(times) - 1))] if times else None

    def goodput(self, start, end):
        return sum(start <= b < end and c == "ok" for _, b, c in self.calls) / (end - start)

    async def healthy(self, since=0.0):
        await self.settle()
        outcomes = Counter(outcome for start, _, outcome in self.calls if start >= since)
        total = outcomes.total()
        return {"good": outcomes.pop("ok", 0) / total, "failed": outcomes, "p99": self.p99(since)}

    async def recovery(self, rate, prompt=1.0, limit=45):
        """Offer `rate` until the calls of three seconds have all succeeded within `prompt`."""
        start, load = now(), self.offer(rate, limit + 10)
        while now() - start < limit + 3 + prompt:
            await sleep(1)
            judged = now() - prompt
            bad = [a for a, b, c in self.calls if a < judged and (c != "ok" or b - a > prompt)]
            if judged - (last := max([start, *bad])) >= 3:
                load.cancel()
                return last - start
        return math.inf

    async def overload(self, capacity, factor, seconds=40, prompt=1.0):
        await self.offer(capacity / 2, 2)
        start = now()
        await self.offer(capacity * factor, seconds)
        result = {"good": self.goodput(start + 10, now()) / capacity, "p99": self.p99(start + 10)}
        return result | {"recovery": await self.recovery(capacity / 2, prompt)}


async def hold_locks(servers, load, ttl=10):
    """Hold a lock at each server, and return the least share of `load` for which one was held."""
    held_at = {}

    async def hold(server):
        async with shoal.DriverCoordinator(server) as store, store.lock(server.name, ttl=ttl):
            while True:
                held_at[server.name] = now()
                await sleep(0.5)

    holders = [LOOP.create_task(hold(server)) for server in servers]
    await sleep(3)
    start = now()
    await load()
    if not (lost := sum(holder.done() for holder in holders)):
        return {"good": 1.0}
    return {"good": (min(held_at.values()) - start) / (now() - start), "failed": {"lost": lost}}
