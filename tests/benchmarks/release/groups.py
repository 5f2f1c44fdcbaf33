"""Loads on three `GroupsDriver`s with default settings, each on a core of its own.

Unless a load says otherwise, there are 12 groups, a round trip takes 1 ms and a sync about 2 ms.
A command or query states how long it takes. A frame takes 0.1 ms more, and a call 0.03 ms. Callers
wait for 30 s, or for 2 s in a flood. Goodput is the work of the successful calls, as a share of the
time for which calls were made.
"""

import asyncio
from functools import partial
from random import Random

from raft.statemachine import FailureCode
from shoal.drivers import RequestError
from tests.benchmarks.release.figures import of_calls
from tests.support.groups_model import HOSTS, Model, spend

MS, CHEAP = 0.001, 0.00005
HEALTHY, OVERLOADS = {}, {}


class Hosts(Model):
    """The hosts and their callers.

    `burst` and `stream` make their calls in the background, and return a list. After `settle`,
    the list has the outcome and the seconds of each call.
    """

    def __init__(self, seed, groups=12, rtt=MS, sync=2 * MS):
        super().__init__([f"g{number}" for number in range(groups)], seed=seed)
        self.latency, self.sync, self.sync_spread, self.frame_cost = rtt / 2, sync, 0.3, 0.1 * MS
        self.serving, self.callers = list(HOSTS), []
        self.seeds = Random(f"callers {seed}")  # Every release gets the same calls.

    async def call(self, calls, cost, host, group, *, method="submit", patience=30, cancels=True):
        async def request():
            spend(0.03 * MS)
            try:
                async with asyncio.timeout_at(began + patience if cancels else None):
                    await getattr(self[host], method)(group, b"%f" % cost)
            except TimeoutError:
                return "late"
            except RequestError as error:
                if error.code is FailureCode.STOPPED:
                    raise
                return str(error.code)
            return "ok" if self.cores[host].time() <= began + patience else "late"

        began = self.now
        outcome = await self.on(host, request())
        calls.append((outcome, self.now - began))
        return outcome

    def begin(self, coroutine):
        self.callers.append(self.play(coroutine))

    def settle(self):
        while self.callers:
            callers, self.callers = self.callers, []
            self.finish(callers)

    def burst(self, count, cost, host="a", **options):
        """Make `count` calls at once, to the groups in turn."""
        calls = []
        for number in range(count):
            group = self.groups[number % len(self.groups)]
            self.begin(self.call(calls, cost, host, group, **options))
        return calls

    def stream(self, rate, seconds, cost, host=None, group=None, **options):
        """Make calls as a Poisson process, by default to random hosts and groups."""

        async def arrive():
            while self.now < end:
                # Unlike `choice`, this draws the same numbers however many hosts serve.
                to = host or self.serving[int(rng.random() * len(self.serving))]
                self.begin(self.call(calls, cost, to, group or rng.choice(self.groups), **options))
                await asyncio.sleep(rng.expovariate(rate))

        calls, end, rng = [], self.now + seconds, Random(self.seeds.random())
        self.begin(arrive())
        return calls

    def warm_up(self, cost):
        """Give each group eight commands from each host, in bursts that overload no release."""
        step = len(self.groups) if cost <= 2 * MS else 1
        for host in HOSTS * 2:
            for first in range(0, len(self.groups), step):
                for group in self.groups[first : first + step] * 4:
                    self.begin(self.call([], cost, host, group))
                self.settle()
        self.run(2)

    def until_serving(self, name):
        self.finish([self.play(self.on(name, self[name].ready()))])
        self.serving.append(name)

    def drain(self, name):
        self.serving.remove(name)
        self.run(1)

    def figures(self, *lists):
        self.settle()
        return of_calls([call for calls in lists for call in calls])


def measure(script, seed, warm=None, **options):
    with Hosts(seed, **options) as hosts:
        if warm:
            hosts.warm_up(warm)
        return script(hosts)


def load(name, table=HEALTHY, **options):
    """Add a load. `options` are those of `Hosts`, and `warm`, the cost of earlier commands."""
    return lambda script: table.setdefault(name, partial(measure, script, **options))


def goodput(calls, cost, seconds):
    return {"goodput %": 100 * cost * sum(outcome == "ok" for outcome, _ in calls) / seconds}


def three_bursts(hosts, count, cost, **options):
    bursts = []
    for _ in range(3):
        bursts.append(hosts.burst(count, cost, **options))
        hosts.run(3)
    return hosts.figures(*bursts)


def pool(hosts, workers, seconds, cost):
    async def work():
        while hosts.now < began + seconds:
            if await hosts.call(calls, cost, "a", rng.choice(hosts.groups)) != "ok":
                await asyncio.sleep(0.5)

    calls, began, rng = [], hosts.now, Random(hosts.seeds.random())
    for _ in range(workers):
        hosts.begin(work())
    return hosts.figures(calls) | goodput(calls, cost, hosts.now - began)


def flood(hosts, times, seconds, cost, **options):
    calls = hosts.stream(times / cost, seconds, cost, patience=2, **options)
    hosts.settle()
    return goodput(calls, cost, seconds)


def hot_group(hosts, **options):
    quiet = hosts.stream(5, 30, CHEAP, "a", "g1", patience=2)
    result, figures = flood(hosts, 3, 30, 20 * MS, group="g0", **options), hosts.figures(quiet)
    return result | {f"a quiet group's {name}": value for name, value in figures.items()}


# --- healthy loads


@load("H1 gather 400, cloud disk", sync=10 * MS, warm=CHEAP)
def _(hosts):
    return three_bursts(hosts, 400, CHEAP)


@load("H2 gather 400 of 1 ms, 70 ms apart", rtt=70 * MS, warm=MS)
def _(hosts):
    return three_bursts(hosts, 400, MS)


@load("H3 gather 150 of 20 ms, and a trickle", warm=20 * MS)
def _(hosts):
    return hosts.figures(hosts.burst(150, 20 * MS), hosts.stream(5, 6, 20 * MS))


@load("H4 first use of 150 groups, 70 ms apart", groups=150, rtt=70 * MS)
def _(hosts):
    return hosts.figures(hosts.burst(450, CHEAP))


@load("H5 read all 150 groups, 30 ms apart", groups=150, rtt=30 * MS)
def _(hosts):
    return three_bursts(hosts, 150, CHEAP, method="query")


@load("H6 new host, 800/s, 150 ms apart", groups=60, rtt=150 * MS)
def _(hosts):
    return hosts.figures(hosts.stream(800, 2.5, CHEAP, "a"))


@load("H7 70 % of capacity, 150 ms apart", rtt=150 * MS, warm=10 * MS)
def _(hosts):
    return hosts.figures(hosts.stream(70, 8, 10 * MS, "a"))


@load("H8 pool of 200, 1 ms, 150 ms apart", rtt=150 * MS, warm=MS)
def _(hosts):
    return pool(hosts, 200, 3, MS)


@load("H9 pool of 64, 20 ms", warm=20 * MS)
def _(hosts):
    return pool(hosts, 64, 12, 20 * MS)


@load("H10 the disks slow to 0.6 s", sync=10 * MS, warm=5 * MS)
def _(hosts):
    hosts.sync, hosts.sync_spread = 0.6, 1 / 6
    return hosts.figures(hosts.stream(80, 10, 5 * MS, "a"))


@load("H11 commands of 0.3 and 2.5 s", warm=2 * MS)
def _(hosts):
    calls = hosts.stream(100, 14, 2 * MS, patience=5)
    for pause, cost in (1, 0.3), (2, 2.5), (6, 0.3):
        hosts.run(pause)
        hosts.burst(1, cost)
    return hosts.figures(calls)


@load("H12 restart under load, 30 ms apart", rtt=30 * MS, warm=5 * MS)
def _(hosts):
    calls, back_at = hosts.stream(80, 14, 5 * MS), hosts.now + 7
    hosts.drain("c")
    hosts.finish([hosts.play(hosts.on("c", hosts["c"].stop()))])
    hosts.kill("c")
    hosts.run(back_at - hosts.now)
    hosts.start("c")
    hosts.until_serving("c")
    return hosts.figures(calls)


@load("H13 failover, 30 ms apart", rtt=30 * MS, warm=5 * MS)
def _(hosts):
    calls = hosts.stream(100, 8, 5 * MS)
    hosts.drain("c")
    hosts.kill("c")
    return hosts.figures(calls)


@load("H14 pool of 40 beside a flood of 4 s", warm=20 * MS)
def _(hosts):
    hosts.stream(100, 4, 20 * MS, "a", patience=2)
    return pool(hosts, 40, 40, 20 * MS)


@load("H15 cold start of 60 groups, 30 ms apart", groups=60, rtt=30 * MS)
def _(hosts):
    began = hosts.now
    hosts.restart(HOSTS)
    hosts.until_ready()
    return {"ready ms": 1000 * (hosts.now - began)} | hosts.figures(hosts.burst(60, CHEAP))


# --- overloads


@load("O1 hot group, 3 times", OVERLOADS)
def _(hosts):
    return hot_group(hosts)


@load("O2 twice, 7 ms", OVERLOADS)
def _(hosts):
    return flood(hosts, 2, 30, 7 * MS)


@load("O3 twice, 30 ms, 60 groups", OVERLOADS, groups=60)
def _(hosts):
    return flood(hosts, 2, 40, 30 * MS)


@load("O4 ten times, 40 ms", OVERLOADS)
def _(hosts):
    return flood(hosts, 10, 40, 40 * MS)


@load("O5 twice, 30 ms, nobody cancels", OVERLOADS)
def _(hosts):
    return flood(hosts, 2, 60, 30 * MS, cancels=False)


@load("O6 reads of 20 ms, 3 times", OVERLOADS)
def _(hosts):
    return hot_group(hosts, host="a", method="query")


@load("O9 twice, 200 ms", OVERLOADS)
def _(hosts):
    return flood(hosts, 2, 40, 200 * MS)


@load("O10 twice, 30 ms, syncs of 0.3 s", OVERLOADS)
def _(hosts):
    hosts.sync = 0.3
    return flood(hosts, 2, 30, 30 * MS)


@load("O11 first use, 500 of 20 ms at each host", OVERLOADS)
def _(hosts):
    began, (a, b, c) = hosts.now, [hosts.burst(500, 20 * MS, host) for host in HOSTS]
    failed = hosts.figures(a, b, c)["failed %"]  # Refusals are the right outcome for the excess.
    return {"failed %": failed} | goodput(a + b + c, 20 * MS, hosts.now - began)
