"""Loads on a pool of `SerfAgent`s with default settings, on `memberlist.testing.Cluster`.

A packet takes about 1 ms, and 1 % of the packets are lost. The members have three tags each. A time
ends when 99 % of what the members have to learn has been learned: after a cold start of 100, that
is 9,801 of the 9,900 pairs of members. A load that repeats its action reports the mean.
"""

from functools import partial
from math import inf
from statistics import mean

from memberlist import Config, Node
from memberlist.testing import Cluster
from serfevents import (
    Change,
    MembersChanged,
    QueryFinished,
    QueryReceived,
    UserEventReceived,
    encode_tags,
)
from shoal import SerfAgent

CONFIG = Config.lan(app_versions=(2, 5, 5))
TAGS = {"role": "web", "dc": "eu-west-1", "build": "1.20.1:920cc7c6"}
LOADS = {}


class Pool(Cluster):
    """Members that have started in `groups` of the given sizes, and know only their own group."""

    def __init__(self, seed, *groups, config=CONFIG):
        super().__init__(
            self._agent, seed=seed, config=config, trace=False, check=False, on_event=self._note
        )
        self.view = lambda agent: agent.membership
        self.conditions(loss=0.01)
        #: The pairs of a member and what it knows: the name of a live member, or of an event.
        self.known = set()
        #: Whether each finished query was complete.
        self.queries = []
        self.groups = [self._start_group(size) for size in groups]

    def _start_group(self, size):
        numbers = range(len(self.names) + 1, len(self.names) + size + 1)
        meta = encode_tags(TAGS, 5)
        nodes = tuple(
            Node(f"web-{n}", (f"10.1.{n // 256}.{n % 256}", 7946), meta, CONFIG.versions, 1)
            for n in numbers
        )
        return [self.add(node.name, address=node.address, known=nodes) for node in nodes]

    @staticmethod
    def _agent(it):
        return SerfAgent(
            it.name, it.address, it.config, rng=it.rng, now=it.now, tags=TAGS, known=it.known
        )

    def _note(self, name, event):
        match event:
            case MembersChanged(Change.JOIN, members):
                self.known.update((name, member.name) for member in members)
            case MembersChanged(Change.FAILED | Change.LEAVE, members):
                self.known.difference_update((name, member.name) for member in members)
            case UserEventReceived():
                self.known.add((name, event.name))
            case QueryReceived():
                self.call(name, "respond", event, b"ok")
            case QueryFinished():
                self.queries.append(event.complete)

    @property
    def sent(self):
        """The bytes of all packets and streams."""
        return self.bytes + self.connections.bytes

    def time_until(self, is_done):
        start = self.now
        return self.now - start if self.run_until(is_done, 600, every=0.02) else inf

    def time_to_learn(self, count):
        """Return the seconds until the members know 99 % of `count` further facts."""
        enough = len(self.known) + 0.99 * count
        return self.time_until(lambda: len(self.known) >= enough)

    def time_to_forget(self, count):
        enough = len(self.known) - 0.99 * count
        return self.time_until(lambda: len(self.known) <= enough)


def load(name, *arguments):
    def register(script):
        LOADS[name] = partial(script, *arguments)
        return script

    return register


def repeat(script, times, seed):
    """Return the mean of the seconds that `script` takes in several pools."""
    return {"s to 99 %": mean(script(seed * times + each) for each in range(times))}


@load("G3 cold start of 100", 100, 2)
@load("G2 cold start of 50", 50, 4)
@load("G1 cold start of 10", 10, 20)
def _(size, times, seed):
    def script(seed):
        pool = Pool(seed, *[1] * size)
        first, *others = pool.names
        missing = size * size - len(pool.known)
        for name in others:
            pool.join(name, first)
        return pool.time_to_learn(missing)

    return repeat(script, times, seed)


@load("G4 two pools of 50 join")
def _(seed):
    def script(seed):
        pool = Pool(seed, 50, 50)
        pool.run(1)
        left, right = pool.groups
        pool.join(left[0], right[0])
        return pool.time_to_learn(2 * 50 * 50)

    return repeat(script, 2, seed)


@load("G5 a partition of 30 heals")
def _(seed):
    def script(seed):
        pool = Pool(seed, 30)
        pool.partition(pool.names[:15], pool.names[15:])
        assert pool.time_to_forget(2 * 15 * 15) < inf
        pool.run(pool.rng.uniform(30, 60))  # Gossip to dead members ends after 30 s.
        pool.heal()
        return pool.time_to_learn(30 * 30 - len(pool.known))

    return repeat(script, 4, seed)


@load("G6 an event among 100")
def _(seed):
    pool, times = Pool(seed, 100), []
    for name in pool.names[:10]:
        pool.run(2)
        pool.call(name, "fire", f"deploy from {name}", b"v2")
        times.append(pool.time_to_learn(99))
    return {"s to 99 %": mean(times)}


@load("G7 a failure among 100")
def _(seed):
    pool, times = Pool(seed, 100), []
    for name in pool.names[:5]:
        pool.run(2)
        pool.crash(name)
        times.append(pool.time_to_forget(len(pool.machines)))
    return {"s to 99 %": mean(times)}


@load("G8 100 idle members")
def _(seed):
    pool = Pool(seed, 100)
    pool.run(10)
    before = pool.sent
    pool.run(90)  # Each member starts one state exchange in this time.
    return {"bytes a second, each": (pool.sent - before) / 90 / 100}


def lossless(seed, size):
    """Return a pool in which only the order of gossip can make a query time out."""
    pool = Pool(seed, size, config=CONFIG.changed(compression=False))
    pool.conditions(loss=0.0)
    return pool


def timed_out(pool, count):
    assert pool.run_until(lambda: len(pool.queries) == count, 60)
    return 100 * pool.queries.count(False) / count


@load("G9 queries among 100 busy members")
def _(seed):
    """Each member fires 50 events of 400 bytes, and then five queries a second follow for 12 s."""
    pool = lossless(seed, 100)
    for name in pool.names:
        for number in range(50):
            pool.call(name, "fire", f"{name}/{number}", bytes(400))
    before = len(pool.known)
    for name in pool.names[:60]:
        pool.call(name, "query", "who-has", bytes(200))
        pool.run(0.2)
    pool.run(18)
    rate = (len(pool.known) - before) / 100 / 30
    return {"timed out %": timed_out(pool, 60), "events a second, each": rate}


@load("G10 events beside 15 queries a second")
def _(seed):
    pool, times = lossless(seed, 12), []
    everything, fired_at = len(pool.known), None
    for tick in range(1500):  # 20 s
        if tick % 5 == 0:
            pool.call(pool.rng.choice(pool.names), "query", "who-has", bytes(200))
        if fired_at is None and tick % 75 == 37:
            pool.call(pool.rng.choice(pool.names), "fire", f"deploy {tick}", bytes(100))
            everything, fired_at = everything + 12, pool.now
        pool.run(1 / 75)
        if fired_at is not None and len(pool.known) == everything:
            times.append(pool.now - fired_at)
            fired_at = None
    if fired_at is not None:
        pool.time_until(lambda: len(pool.known) == everything)
        times.append(pool.now - fired_at)
    return {"timed out %": timed_out(pool, 300), "s to all": mean(times)}
