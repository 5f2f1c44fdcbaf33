"""The cost of one operation, summed over three servers that write real logs.

Virtual time hides the processor's work, so these loads count it. The bytecodes are those of the
packages, of all that they call, and of the event loop's turns. The models stand in for the threads
and the transport, which are not counted. A frame without Raft messages counts as one message.
"""

import asyncio
import os
import sys
from collections import Counter
from contextlib import contextmanager
from functools import partial
from inspect import iscoroutinefunction
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

import raft
import shoal
from raft.codec import decode_batch
from shoal.disk import LogDirectory
from tests.benchmarks.overload_model import LOOP, Cluster, Store, command, raft_clients
from tests.benchmarks.release import cluster
from tests.support.groups_model import HOSTS, Model
from tests.support.source import FIVE, ROOT

LOADS = {}
REQUESTS = 20
FREE = b"0".ljust(100)  # a group's command that takes no time
PACKAGES = tuple(f"{Path(raft.__file__).parents[1] / name}{os.sep}" for name in ("shoal", *FIVE))
TESTS = f"{ROOT / 'tests'}{os.sep}"


@contextmanager
def count_bytecodes(counts):
    """Add the bytecodes of the calls in the block to `counts["bytecodes"]`."""

    def on_call(frame, event, argument):
        path, caller = frame.f_code.co_filename, frame.f_back
        is_entry = path.startswith(PACKAGES) or frame.f_code.co_name == "_run_once"
        if not is_entry and (caller.f_trace is not on_opcode or path.startswith(TESTS)):
            return None
        frame.f_trace, frame.f_trace_lines, frame.f_trace_opcodes = on_opcode, False, True
        return on_opcode

    def on_opcode(frame, event, argument):
        nonlocal total
        if event == "opcode":
            total += 1
        return on_opcode

    total, previous = 0, sys.gettrace()
    sys._getframe().f_trace_opcodes = True  # Python 3.12 needs this before `settrace`.
    sys.settrace(on_call)
    try:
        yield
    finally:
        sys.settrace(previous)
    if not total:
        raise RuntimeError("no bytecode was counted")
    counts["bytecodes"] += total


class Meter:
    """Counts the work of one load. It replaces the process's syncs for good."""

    def __init__(self, folder):
        self.folder, self.counts, self.figures = folder, Counter(), {}
        os.fsync = os.fdatasync = self.on_sync

    def open_logs(self):
        return {name: LogDirectory(Path(self.folder, name)) for name in HOSTS}

    def on_sync(self, descriptor):
        self.counts["syncs"] += 1

    def on_message(self, data):
        self.counts.update(messages=1, bytes=len(data))

    def on_frame(self, data):
        try:
            messages = len(decode_batch(data)) or 1
        except raft.DecodeError:
            messages = 1
        self.counts.update(messages=messages, frames=1, bytes=len(data))

    @contextmanager
    def counting(self, operations):
        self.counts = Counter(bytecodes=0, messages=0, frames=0, bytes=0, syncs=0)
        with count_bytecodes(self.counts):
            yield
        self.figures = {name: total / operations for name, total in self.counts.items()}

    async def repeat(self, request, operations=1):
        """Count a sequential caller's requests, after as many that are not counted."""
        rounds = max(10, REQUESTS // operations)
        for _ in range(rounds):
            await request()
        with self.counting(rounds * operations):
            for _ in range(rounds):
                await request()


class Servers(Cluster):
    def __init__(self, meter, **options):
        super().__init__(0.0, **options)
        self.meter, self.disks = meter, meter.open_logs()
        os.fsync = os.fdatasync = self.on_sync

    def on_sync(self, descriptor):
        LOOP.spent += 0.001
        self.meter.on_sync(descriptor)

    def send(self, source, to, data):
        self.meter.on_message(data)
        super().send(source, to, data)


def hosts_with(groups, meter, seed):
    model = Model([f"g{number}" for number in range(groups)], seed=seed)
    model.disks, model.on_frame = meter.open_logs(), meter.on_frame
    return model


def measure(script, seed):
    with TemporaryDirectory() as folder:
        meter = Meter(folder)
        if iscoroutinefunction(script):
            cluster.measure(partial(script, meter), seed)
        else:
            script(meter, seed)
        return meter.figures


def load(name):
    return lambda script: LOADS.setdefault(name, partial(measure, script))


@load("C1 a write")
async def _(meter):
    [leader] = (await Servers(meter)).leader
    await meter.repeat(lambda: leader.submit(command()))


@load("C2 a read")
async def _(meter):
    [leader] = (await Servers(meter)).leader
    await meter.repeat(lambda: leader.read(lambda application: application.cost))


@load("C3 a write, 64 at a time")
async def _(meter):
    [leader] = (await Servers(meter)).leader
    await meter.repeat(lambda: asyncio.gather(*(leader.submit(command()) for _ in range(64))), 64)


@load("C4 a write from a RaftClient")
async def _(meter):
    client = raft_clients(await Servers(meter))[0]
    await meter.repeat(lambda: client.submit(command()))


@load("C5 a lock cycle, 64 at a time")
async def _(meter):
    async def cycle(number):
        async with store.lock(f"lock/{number}", ttl=30):
            pass

    [leader] = (await Servers(meter, application=Store)).leader
    async with shoal.DriverCoordinator(leader) as store:
        await asyncio.sleep(1)  # A new store first gets its limits.
        await meter.repeat(lambda: asyncio.gather(*map(cycle, range(64))), 64)


def one_group(meter, seed, method):
    with hosts_with(1, meter, seed) as hosts:
        hosts.run(1.4 - hosts.now % 1)  # between the hosts' heartbeats, which C9 counts
        request = partial(getattr(hosts["a"], method), "g0", FREE)
        hosts.finish([hosts.play(hosts.on("a", meter.repeat(request)))])


load("C6 a write to one group")(partial(one_group, method="submit"))
load("C7 a read of one group")(partial(one_group, method="query"))


@load("C8 a write among 100 groups, 100 a second")
def _(meter, seed):
    def write(seconds):
        for _ in range(round(100 * seconds)):
            calls.append(hosts.play(hosts.on("a", hosts["a"].submit(next(groups), FREE))))
            hosts.run(0.01)

    with hosts_with(100, meter, seed) as hosts:
        calls, groups = [], iter(Random(seed).choices(hosts.groups, k=200))
        hosts.sync, hosts.latency = 0.05, 0.025  # the delays of a busy host
        write(1)
        with meter.counting(100):
            write(1)
        hosts.finish(calls)


@load("C9 a second of 20 idle groups")
def _(meter, seed):
    with hosts_with(20, meter, seed) as hosts, meter.counting(10):
        hosts.run(10)


@load("C10 the creation of one of 10 groups")
def _(meter, seed):
    with hosts_with(1, meter, seed) as hosts, meter.counting(10):
        hosts.create("a", [f"new{number}" for number in range(10)], HOSTS)
        hosts.run(1)


@load("C11 the cold start of one of 10 groups")
def _(meter, seed):
    with hosts_with(10, meter, seed) as hosts:
        for name in HOSTS:
            hosts.kill(name)
            hosts.disks[name].close()
        with meter.counting(10):
            hosts.disks = meter.open_logs()
            for name in HOSTS:
                hosts.start(name)
            hosts.finish([hosts.spawn(name, hosts[name].ready()) for name in HOSTS])
            hosts.run(1)
