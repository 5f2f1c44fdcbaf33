"""A crowd of idle clients with mutual TLS, at the servers of `tls_cluster`.

    python -m tests.benchmarks.bench_idle_crowd SYSTEM SIZE [STALE_AFTER]    prints one row

SYSTEM is `connect` or `etcd`.

Each client has its own connections, keeps a key with a TTL of 30 s, and follows a directory of ten
keys: with a view, or with etcd's watch. One process has 500 clients. They start 100 at a time, and
are then idle. One key changes three times. All servers are killed, and start again after 2 s. The
key changes once more as soon as a write succeeds.

A client has *recovered* once it has that change, its view `is_current` and its key `is_registered`.
A client of etcd cannot tell whether it is current: it must have the change, and have renewed its
lease. A registration is *lost* if it is missing, or was written again, a TTL after that write.

CPU times are for each client, without the time of servers that have no clients. A change's figures
are the median of the three, and its CPU time is that above the idle time.
"""

import json
import resource
import sys
import time
from statistics import median
from typing import NamedTuple

from tests.benchmarks.idle_clients import KEY
from tests.benchmarks.processor_time import used
from tests.benchmarks.tables import markdown, rounded
from tests.benchmarks.tls_cluster import Cluster

TITLES = (
    "Clients",
    "System",
    "Start: servers, ms",
    "Idle: servers, µs/s",
    "Idle: client, µs/s",
    "Change: servers, µs",
    "Change: 99 %, s",
    "Restart: 99 %, s",
    "Lost",
)
#: A view's `stale_after`: the default, and a long one.
DEFAULT, LONG = 5, 30


class Plan(NamedTuple):
    """Seconds: a TTL, an idle measurement, any other pause, and the longest wait for the crowd."""

    ttl: int = 30
    idle: float = 15
    pause: float = 3
    limit: float = 120


QUICK = Plan(ttl=5, idle=0.5, pause=0.2)


def ask(processes, *command):
    for each in processes:
        print(json.dumps(command), file=each.stdin, flush=True)
    return [json.loads(each.stdout.readline()) for each in processes]


class Run:
    """One crowd at a cluster that is ready."""

    def __init__(self, cluster, size, stale_after, plan):
        self.cluster, self.size, self.plan = cluster, size, plan
        self.writer, *self.clients = (
            cluster.clients(plan.ttl, stale_after, program="idle_clients.py")
            for _ in range(1 + -(-size // 500))
        )
        self.times("none")  # All processes have started.
        for number in range(1, 10):
            self.put(f"settings/{number}", "x" * 100)
        self.put(KEY, "first")
        self.background, _ = self.load(plan.pause)

    def cpu(self):
        return [used(it.pid for it in each) for each in (self.cluster.servers, self.clients)]

    def load(self, seconds):
        """Return the shares of a core that the servers and the clients take."""
        before, began = self.cpu(), time.monotonic()
        time.sleep(seconds)
        after, seconds = self.cpu(), time.monotonic() - began
        return [(new - old) / seconds for old, new in zip(before, after, strict=True)]

    def put(self, key, value):
        """Return when the attempt that succeeded began."""
        end = time.monotonic() + self.plan.limit
        while (began := ask([self.writer], "put", key, value)[0]) is None:
            assert time.monotonic() < end, "no write has succeeded"
        return began

    def times(self, value):
        return sorted(at for each in ask(self.clients, "times", value) for at in each)

    def well(self, value, since=0):
        return sum(ask(self.clients, "well", value, since))

    def spread(self, cause, value, load):
        """Return the CPU time above `load`, and the seconds until 99 % had the value."""
        before, began = self.cpu()[0], time.monotonic()
        caused_at = cause()
        while time.sleep(self.plan.pause / 4) or len(times := self.times(value)) < self.size:
            assert time.monotonic() < began + self.plan.limit, f"only {len(times)} have {value!r}"
        cost = self.cpu()[0] - before - load * (time.monotonic() - began)
        return cost / self.size, times[self.size * 99 // 100 - 1] - caused_at

    def start(self):
        count = len(self.clients)
        for number, each in enumerate(self.clients):
            ask([each], "start", [*range(number, self.size, count)], max(1, 100 // count))
        return time.monotonic()

    def restart(self):
        """Return the seconds until 99 % have recovered, or None. Take at least a TTL."""
        self.cluster.kill()
        killed_at, seconds = time.monotonic(), None
        time.sleep(2)
        self.cluster.start()
        self.put(KEY, "last")
        expired_at = time.monotonic() + self.plan.ttl + 2
        while seconds is None and time.monotonic() < killed_at + self.plan.limit:
            time.sleep(0.25)
            if self.well("last", killed_at) >= 0.99 * self.size:
                seconds = time.monotonic() - killed_at
        time.sleep(max(0, expired_at - time.monotonic()))
        assert seconds is None or len(self.times("last")) == self.size, "a change is missing"
        return seconds

    def cells(self):
        size, plan = self.size, self.plan
        start, _ = self.spread(self.start, "first", self.background)
        [members] = ask([self.writer], "members")
        assert len(members) == size, f"only {len(members)} have registered"
        time.sleep(plan.pause)
        servers, clients = self.load(plan.idle)
        assert self.well("first") >= 0.99 * size, "the idle crowd is not current"
        changes = [self.spread(lambda it=it: self.put(KEY, it), it, servers) for it in "123"]
        cost, latency = map(median, zip(*changes, strict=True))
        recovery = self.restart()
        [kept] = ask([self.writer], "members")
        idle = 1e6 * (servers - self.background) / size, 1e6 * clients / size
        return (
            *map(rounded, (1e3 * start, *idle, 1e6 * cost, latency)),
            f"over {plan.limit}" if recovery is None else rounded(recovery),
            f"{len(members.items() - kept.items()):,}",
        )


def row(system, size, stale_after=DEFAULT, plan=Plan()):  # noqa: B008
    title = "etcd" if system == "etcd" else f"`stale_after={stale_after}`"
    with Cluster(system) as cluster:
        cluster.start()
        cluster.wait_until_ready()
        return f"{size:,}", title, *Run(cluster, size, stale_after, plan).cells()


def table(is_quick):
    yield TITLES
    if is_quick:
        yield from (row(system, 4, plan=QUICK) for system in ("connect", "etcd"))
        return
    for system, stale_after in ("connect", DEFAULT), ("connect", LONG), ("etcd", DEFAULT):
        yield row(system, 2000, stale_after)


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print(markdown([TITLES, row(sys.argv[1], *map(int, sys.argv[2:]))]))
