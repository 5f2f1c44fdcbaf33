"""`GroupsDriver`s in virtual time, each on a core of its own.

Each host has its own event loop and clock. A host's clock advances while it waits, by the seconds
that its applications spend, by the cost of the frames that it receives, and, if `speed` is given,
by the processor time of its code divided by `speed`. Only that last part is not repeatable.

`bench_release` also runs this module on the packages of earlier releases.
"""

import asyncio
import time
from collections import Counter
from contextlib import ExitStack
from math import inf
from random import Random
from unittest.mock import patch

from raft import LeaderChanged
from raft.statemachine import MemoryStorage
from shoal.drivers import GroupsDriver, RequestError
from shoal.drivers.groups_driver import driver, runner

HOSTS = ("a", "b", "c")


def spend(seconds):
    """Block the running host."""
    asyncio.get_running_loop().now += seconds


def goodput(calls, latencies, start, end):
    """Return the work of the successful calls that arrived in a period, relative to its length."""
    pairs = zip(calls, latencies, strict=True)
    costs = [cost for (at, *_, cost), each in pairs if each is not None and start <= at < end]
    return sum(costs) / (end - start)


class Timed:
    """A command or query is the number of seconds that it takes."""

    def __init__(self):
        self.count = 0

    def apply(self, index, command):
        self.count += 1
        return self.query(command)

    def query(self, query):
        spend(float(query))
        return b"ok"

    def snapshot(self):
        return b"%d" % self.count

    def restore(self, data):
        self.count = int(data)


class Core(asyncio.BaseEventLoop):
    """An event loop that runs one iteration at a time."""

    def __init__(self, now):
        super().__init__()
        self.now, self.speed, self.since = now, None, None
        self._selector, self._clock_resolution = self, 1e-9
        self.errors = []

    def call_exception_handler(self, context):
        if "exception" in context:
            self.errors.append(context["exception"])

    def time(self):
        if self.since is None:
            return self.now
        return self.now + (time.thread_time() - self.since) / self.speed

    def select(self, timeout):
        return []

    def _process_events(self, events):
        pass

    def _write_to_self(self):
        pass

    def due(self):
        if self._ready:
            return self.now
        return max(self.now, self._scheduled[0].when()) if self._scheduled else inf

    def iterate(self):
        self.now = self.due() + 1e-7
        self.since = self.speed and time.thread_time()
        self.stop()
        self.run_forever()
        self.now, self.since = self.time(), None


class Model(ExitStack):
    """Hosts that start with `groups` on a, b and c, with the leaders spread.

    Attributes:
        sync: The seconds that a write takes.
        sync_spread: The share of `sync` by which a write may be faster or slower.
        latency: The seconds that a frame takes.
        extra_latency: By host, the further seconds that a frame from or to it takes.
        frame_cost: The seconds for which a received frame blocks a host.
        byte_cost: By host, the seconds for which a received byte blocks it.
        leader_changes: The number of times that a replica has lost its leader.
        on_frame: Called with each frame that is sent.
        script: The loop of `play`, which no host can block.
    """

    def __init__(self, groups, code=Timed, *, hosts=HOSTS, seed=1, **options):
        super().__init__()
        self.groups, self.code, self.hosts, self.options = groups, code, hosts, options
        self.rng, self.now, self.leader_changes = Random(seed), 0.0, 0
        self.sync, self.latency, self.byte_cost = 0.002, 0.0005, Counter()
        self.sync_spread, self.frame_cost, self.on_frame = 0.0, 0.0, lambda data: None
        self.extra_latency = Counter()
        self.script, self.sync_rng = Core(0.0), Random(f"syncs {seed}")
        self.cores, self.drivers, self.tasks = {}, {}, []
        self.disks = {name: MemoryStorage() for name in hosts}

    def __enter__(self):
        self.enter_context(patch.object(runner, "Worker", lambda _, box, __: Disk(self, box)))
        self.enter_context(patch.object(driver, "Random", lambda: Random(self.rng.random())))
        self.callback(self.script.close)
        self.callback(lambda: [self.kill(name) for name in list(self.cores)])
        for name in self.hosts:
            self.start(name)
        self.until_ready()
        for number, name in enumerate(HOSTS):
            self.create(name, self.groups[number :: len(HOSTS)], HOSTS)
        self.until_ready()
        self.run(2)
        self.leader_changes = 0
        return self

    def __getitem__(self, name):
        return self.drivers[name]

    def start(self, name, speed=None):
        def receive(to, data):
            spend(self.frame_cost + len(data) * self.byte_cost[to])
            self[to].receive(data)

        def send(to, data):
            if to in self.cores and self.cores.get(name) is core:
                self.on_frame(data)
                latency = self.latency + self.extra_latency[name] + self.extra_latency[to]
                self.cores[to].call_at(core.time() + latency, receive, to, data)

        def on_event(event):
            output = getattr(event, "output", None)
            self.leader_changes += type(output) is LeaderChanged and output.leader is None

        core = self.cores[name] = Core(self.now)
        options = {"send": send, "on_event": on_event, **self.options}
        host = GroupsDriver(lambda _: self.code(), name, self.disks[name], **options)
        self.drivers[name], core.speed = host, speed
        self.spawn(name, host.__aenter__())
        core.iterate()

    def kill(self, name):
        """End a host without a further frame."""
        core = self.cores.pop(name)
        for task in sorted(asyncio.all_tasks(core), key=asyncio.Task.get_name):
            task.cancel()
        for _ in range(3):
            core.iterate()
        core.close()

    def create(self, name, groups, hosts):
        self.wait([self.spawn(name, self[name].create(group, hosts)) for group in groups])

    def spawn(self, name, coroutine):
        return self.cores[name].create_task(coroutine)

    def run(self, seconds, until=lambda: False):
        end = self.now + seconds
        while not until():
            core = min((*self.cores.values(), self.script), key=Core.due)
            self.now = max(self.now, min(end, core.due()))
            if self.now == end:
                return
            core.iterate()
            if core.errors:
                raise core.errors[0]

    def play(self, coroutine):
        """Start a coroutine outside the hosts, and return its task. It reaches them with `on`."""
        self.script.now = self.now
        return self.script.create_task(coroutine)

    async def on(self, name, coroutine):
        """Run a coroutine on a host once that is free, and return the result."""

        def finish(task):
            self.script.call_at(core.time(), ended.set_result, task)

        core, ended = self.cores[name], self.script.create_future()
        core.call_at(self.now, lambda: core.create_task(coroutine).add_done_callback(finish))
        return (await ended).result()

    def wait(self, tasks, seconds=600):
        """Return the seconds that `tasks` take, or infinity if they take more than `seconds`."""

        def are_done():
            while remaining and remaining[-1].done():
                remaining.pop().result()
            return not remaining

        start, remaining = self.now, list(tasks)
        self.run(seconds, are_done)
        return inf if remaining else self.now - start

    def finish(self, tasks):
        if self.wait(tasks) == inf:
            raise TimeoutError("the tasks do not end")

    def until_ready(self, seconds=600):
        return self.wait([self.spawn(name, self[name].ready()) for name in self.cores], seconds)

    def restart(self, names, speed=None):
        for name in names:
            self.kill(name)
        for name in names:
            self.start(name, speed)

    def offer(self, calls, patience=None):
        """Make each call `(seconds from now, host, group, cost[, method])`, and wait for all.

        Return each call's latency, or None if it has failed or outlasted `patience`.
        """

        async def call(number, at, name, group, cost, method="submit"):
            try:
                async with asyncio.timeout_at(patience and at + patience):
                    await getattr(self[name], method)(group, b"%f" % cost)
            except (RequestError, TimeoutError):
                pass
            else:
                latency = asyncio.get_running_loop().time() - at
                latencies[number] = latency if latency <= (patience or inf) else None
            finally:
                ended.append(number)

        def arrive(number, at, name, *rest):
            self.spawn(name, call(number, at, name, *rest))

        latencies, ended = [None] * len(calls), []
        for number, (delay, name, *rest) in enumerate(calls):
            self.cores[name].call_at(
                self.now + delay, arrive, number, self.now + delay, name, *rest
            )
        self.run(inf, lambda: len(ended) == len(calls))
        return latencies

    def arrivals(self, rate, seconds, cost, *, hosts=HOSTS, groups=None):
        """Return random calls for `offer`."""
        calls, at, rng = [], 0.0, self.rng
        while (at := at + rng.expovariate(rate)) < seconds:
            calls.append((at, rng.choice(hosts), rng.choice(groups or self.groups), cost))
        return calls


class Disk:
    """Stands in for a host's disk thread."""

    busy_since = None

    def __init__(self, model, mailbox):
        self.model, self.post = model, mailbox.post

    def run(self, job, then):
        model = self.model
        seconds = model.sync * (1 + model.sync_spread * model.sync_rng.uniform(-1, 1))
        asyncio.get_running_loop().call_later(seconds, lambda: self.post(then, job()))

    def stop(self, last):
        last()
