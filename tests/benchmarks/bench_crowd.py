"""A crowd of clients through a fault, in virtual time.

Three `RaftDriver`s each have an event loop and a clock of their own. They never compact the crowd's
log, a sync takes 1 ms, and `apply` no time. As with an HTTP server, a message between them waits
for the turns of both loops. Each `RaftClient` writes every 5 s, and at once after a failure. A call
blocks its server's loop, even if it was cancelled. That time follows from `load`, a share of the
capacity of the servers that survive the fault, so few clients with slow calls can stand for many
with quick ones. A balancer picks a running server at random.

Times count from the end of the fault.

    recovery      seconds until the writes of every second reach 90 % of the usual number, for 15 s
    longest wait  the most seconds that a client needed for one write, including the fault
"""

import asyncio
import gc
import logging
import multiprocessing
import time
from asyncio import get_running_loop, sleep
from collections import Counter, deque
from contextlib import suppress
from functools import partial
from math import inf
from random import Random

from raft.sessions import SESSIONS_MAX, CommandFailed
from raft.statemachine import MemoryStorage, Settings
from shoal.drivers import RaftClient, RaftDriver, raft_client
from shoal.drivers.raft_driver import driver, runner, snapshots
from tests.support.groups_model import Core, spend

NAMES, DELAY, SYNC = ("a", "b", "c"), 0.0005, 0.001
#: The turns of a loop that sending or receiving a message takes, about as on aiohttp.
TURNS = 3
#: Clients that are due within this time call together.
TICK = 0.01
#: Seconds for which the rate must hold, and after which a run counts as never recovering.
STEADY, LIMIT = 15, 45

#: By name, the description and the number of servers that survive.
FAULTS = {
    "pause": ("The leader pauses for 3 s while a follower is down.", 2),
    "partition": ("All servers are cut off from each other for 10 s.", 3),
    "restart": ("All servers are down for 5 s.", 3),
    "silence": ("All calls are lost for 5 s.", 3),
}


def now():
    return get_running_loop().time()


def after_turns(count, function):
    if count:
        get_running_loop().call_soon(after_turns, count - 1, function)
    else:
        function()


class Worker:
    """Stands in for a thread. A snapshot is written well after `take_snapshot` has run."""

    def __init__(self, name, mailbox, on_error):
        self.post, self.jobs, self.busy_since = mailbox.post, deque(), None
        self.seconds = {"disk": SYNC, "application": 0, "snapshot": 0.1}[name.rpartition("-")[2]]

    def run(self, job, then):
        self.jobs.append((job, then))
        if len(self.jobs) == 1:
            get_running_loop().call_later(self.seconds, self.finish)

    def finish(self):
        job, then = self.jobs[0]
        self.post(then, job())
        self.jobs.popleft()
        if self.jobs:
            get_running_loop().call_later(self.seconds, self.finish)


def take_snapshot(attempt):
    """Serialize in one step, because no thread asks for more. A new session limit causes this."""
    attempt._step(lambda: [*attempt._open(), *iter(attempt._snapshot.read, None), None])


class Ledger:
    def __init__(self):
        self.applied = Counter()

    def apply(self, index, command):
        self.applied[command] += 1
        return command

    def snapshot(self):
        return b"state"

    def restore(self, data):
        pass


class Service:
    """The servers and the network. `outside` is the loop of the clients, which take no time."""

    def __init__(self, seed, clients):
        self.rng, self.outside = Random(seed), Core(0.0)
        self.cores, self.servers, self.ledgers, self.kept = {}, {}, {}, []
        self.disks = {name: MemoryStorage() for name in NAMES}
        self.cut_off, self.is_silent = set(), False
        self.cost = 0.0  # of a call
        limits = {"sessions_max": clients} if clients > SESSIONS_MAX else {}
        self.settings = Settings(snapshot_entries=1 << 30, snapshot_bytes=1 << 40, **limits)

    def run(self, coroutine):
        """Return the coroutine's result. This takes over the process's clock for good."""
        time.monotonic, runner.Worker, snapshots._Attempt.begin = now, Worker, take_snapshot
        driver.Random = raft_client.Random = lambda: Random(self.rng.random())
        gc.disable()
        logging.disable(logging.CRITICAL)
        task = self.outside.create_task(coroutine)
        while not task.done():
            core = min((self.outside, *self.cores.values()), key=Core.due)
            core.iterate()
            if core.errors:
                raise core.errors[0]
        return task.result()

    async def start(self):
        """Return the leader's name, and those of the followers."""
        for name in NAMES:
            self.boot(name)
        await sleep(4)
        (leader,) = {server.leader for server in self.servers.values()}
        return leader, *(name for name in NAMES if name != leader)

    def boot(self, name):
        async def serve():
            send, disk = partial(self.send, name), self.disks[name]
            server = RaftDriver(
                ledger, name, disk, send=send, initial=NAMES, settings=self.settings
            )
            self.servers[name] = await server.__aenter__()

        self.ledgers[name] = ledger = Ledger()
        self.cores[name] = core = Core(now())
        self.kept += core, (task := core.create_task(serve()))
        task.add_done_callback(asyncio.Task.result)

    def crash(self, name):
        del self.cores[name]
        self.kept.append(self.servers.pop(name))

    def pause(self, name, seconds):
        self.cores[name].now = max(self.cores[name].now, now()) + seconds

    def send(self, source, to, data):
        def transmit():
            if to in self.servers and not self.cut_off & {source, to}:
                receive = partial(self.servers[to].receive, data)
                self.cores[to].call_at(now() + DELAY, after_turns, TURNS - 1, receive)

        after_turns(TURNS, transmit)

    async def call(self, name, data):
        async def handle():
            spend(self.cost)
            reply = await server.execute(data)
            self.outside.call_at(now() + DELAY, lambda: future.done() or future.set_result(reply))

        if name == "balancer":
            name = self.rng.choice(sorted(self.servers) or NAMES)
        if (server := self.servers.get(name)) is None:
            await sleep(2 * DELAY)
            raise ConnectionRefusedError
        core, future = self.cores[name], self.outside.create_future()
        if not self.is_silent:
            core.call_at(now() + DELAY, lambda: core.create_task(handle()))
        return await future

    async def strike(self, fault, leader):
        """Cause a fault, and return at its end."""
        match fault:
            case "pause":
                self.pause(leader, 3)
                await sleep(3)
            case "partition":
                self.cut_off.update(NAMES)
                await sleep(10)
                self.cut_off.clear()
            case "restart":
                for name in NAMES:
                    self.crash(name)
                await sleep(5)
                for name in NAMES:
                    self.boot(name)
            case "silence":
                self.is_silent = True
                await sleep(5)
                self.is_silent = False


class Crowd:
    """Clients that write periodically. `writes` has the client, start and end of each write."""

    def __init__(self, service, periods, route):
        self.service, self.writes, self.waiting, self.acknowledged = service, [], {}, []
        self.names = NAMES if route == "listed" else [route]
        service.kept += [
            asyncio.create_task(self.write(number, period, period * number / len(periods)))
            for number, period in enumerate(periods)
        ]

    async def write(self, number, period, phase):
        client = RaftClient(self.names, self.service.call)
        while True:
            await sleep((phase // TICK * TICK - now()) % period)
            self.waiting[number] = now()
            while number in self.waiting:
                with suppress(CommandFailed):
                    command = b"%d %f" % (number, now())
                    assert await client.submit(command) == command
                    self.acknowledged.append(command)
                    self.writes.append((number, self.waiting.pop(number), now()))

    def check(self):
        applied = max((each.applied for each in self.service.ledgers.values()), key=len)
        assert set(applied.values()) == {1}, "a command ran twice"
        assert all(command in applied for command in self.acknowledged), "a write was lost"


async def crowd(service, fault, route, clients, load, period):
    """Return the recovery and the longest wait."""
    roles = await service.start()
    if fault == "pause":
        service.crash(roles[1])
    callers = Crowd(service, [period] * clients, route)
    await sleep(period + 0.5)  # The clients register at no cost.
    service.cost = load * FAULTS[fault][1] * period / clients
    await sleep(1.5)
    assert len({number for number, _, _ in callers.writes}) == clients
    await service.strike(fault, roles[0])
    recovery = 0
    for second in range(1, LIMIT + STEADY + 1):
        before = len(callers.writes)
        await sleep(1)
        if len(callers.writes) - before < 0.9 * clients / period:
            recovery = second
        if recovery > LIMIT or second - recovery >= STEADY:
            break
    if recovery <= LIMIT:  # Otherwise, restarted servers may not have replayed their logs.
        callers.check()
    waits = [end - start for _, start, end in callers.writes]
    waits += [now() - start for start in callers.waiting.values()]
    return inf if recovery > LIMIT else recovery, max(waits)


def run(fault, clients, seed):
    service = Service(seed, clients)
    return service.run(crowd(service, fault, "listed", clients, 0.3, 5.0))


def measure(*arguments):
    """Call `run` in a child process, which starts from the same state every time."""
    with multiprocessing.get_context("fork").Pool(1) as pool:
        return pool.apply(run, arguments)


def table(is_quick):
    yield "Fault", "Clients", "Recovery, seconds", "Longest wait, seconds"
    rows = ("pause", 10_000, [11]), ("restart", 10_000, [11]), ("silence", 300, [21, 22])
    for fault, size, seeds in rows:
        clients = 50 if is_quick else size
        runs = [measure(fault, clients, seed) for seed in seeds]
        recovery, wait = map(max, zip(*runs, strict=True))
        seconds = f"over {LIMIT}" if recovery == inf else str(recovery)
        yield FAULTS[fault][0], f"{clients:,}", seconds, f"{wait:.0f}"
