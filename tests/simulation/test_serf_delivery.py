"""On a network without loss, members receive each event once, whatever else they do."""

from collections import Counter, defaultdict
from random import Random

import pytest

from memberlist import JoinFinished
from memberlist.testing import Cluster
from serfevents import QueryFinished, QueryReceived, UserEventReceived
from shoal import SerfAgent

pytestmark = pytest.mark.simulation

#: Seconds after which no member gossips an event any more.
SPREAD = 5.0


def make(birth):
    return SerfAgent(birth.name, birth.address, rng=birth.rng, now=birth.now, known=birth.known)


class Mix:
    """Members that fire, query and join at random, while new members start."""

    def __init__(self, seed, count, *, by_name=False, warm=False):
        self.rng = Random(seed)
        self.received = defaultdict(Counter)
        self.asked = defaultdict(Counter)
        self.outcomes = {}
        self.fired = {}
        self.direct = []
        self.started, self.joined = {}, {}
        self.cluster = Cluster(
            make,
            seed=seed,
            view=lambda agent: agent.membership,
            check=False,
            trace=False,
            on_event=self.handle,
            by_name=by_name,
        )
        names = self.cluster.start(count, warm=warm)
        self.started = dict.fromkeys(names, 0.0)
        self.joined = dict.fromkeys(names, 0.0)

    def handle(self, name, event):
        match event:
            case UserEventReceived(payload=payload):
                self.received[name][payload] += 1
            case QueryReceived(payload=payload):
                self.asked[name][payload] += 1
                self.cluster.call(name, "respond", event, b"")
            case QueryFinished():
                self.outcomes[name, event.query] = event
            case JoinFinished(contacted=contacted) if contacted and name in self.started:
                self.joined.setdefault(name, self.cluster.now)

    def fire(self, name=None):
        payload = b"%d" % len(self.fired)
        self.fired[payload] = self.cluster.now
        self.cluster.call(name or self.rng.choice(list(self.joined)), "fire", "job", payload)

    def query(self):
        self.cluster.call(self.rng.choice(list(self.joined)), "query", "who", self.rng.randbytes(8))

    def query_directly(self, source="n1", to="n2"):
        payload = self.rng.randbytes(8)
        number = self.cluster.call(source, "query", "get", payload, nodes=[to], broadcast=False)
        self.direct.append((source, number))

    def join_again(self):
        name, *seeds = self.rng.sample(list(self.joined), self.rng.randint(2, 3))
        self.cluster.join(name, *seeds)

    def add(self):
        """Start one or two members, which join seeds, are found by a peer, or join each other."""
        old = list(self.joined)
        first, second = (f"new{len(self.started) + offset}" for offset in (0, 1))
        way = self.rng.choice(["seeds", "found", "together"])
        for name in (first, second) if way == "together" else (first,):
            self.started[self.cluster.add(name)] = self.cluster.now
        if way == "seeds":
            self.cluster.join(first, *self.rng.sample(old, self.rng.randint(1, 3)))
        elif way == "found":
            self.cluster.join(self.rng.choice(old), first)
            self.cluster.run(0.1)
            self.cluster.join(first, self.rng.choice(old))
        else:
            self.cluster.join(first, second, self.rng.choice(old))
            self.cluster.join(second, first, self.rng.choice(old))

    def check(self):
        self.cluster.run(100.0)
        for name, started in self.started.items():
            received = self.received[name]
            owed = {each for each, at in self.fired.items() if at >= self.joined[name]}
            old = {each for each, at in self.fired.items() if at < started - SPREAD}
            assert owed - received.keys() == set(), name
            assert old & received.keys() == set(), name
            assert max([1, *received.values(), *self.asked[name].values()]) == 1, name
            assert "query-too-old" not in self.cluster.machine(name).events.stats.rejected
        assert all(self.outcomes[query].complete for query in self.direct)


def test_each_member_receives_each_event_once(seed):
    mix = Mix(seed, 3 + seed % 5, by_name=seed % 3 == 0, warm=seed % 2 == 0)
    actions = {
        mix.fire: 30,
        mix.query: 5,
        mix.query_directly: 60,
        mix.join_again: 4,
        mix.add: 0.5,
    }

    for _ in range(800):
        mix.rng.choices(list(actions), list(actions.values()))[0]()
        mix.cluster.run(mix.rng.choice([0.0, 0.001, 0.01, 0.2]))
    mix.add()

    mix.check()


def test_a_member_that_joins_again_receives_the_events_in_flight(seed):
    mix = Mix(seed, 5, warm=True)
    mix.cluster.run(3.0)

    for _ in range(10):
        mix.fire("n1")
        mix.cluster.join("n2", "n1")
        mix.cluster.run(5.0)

    mix.check()


def test_a_member_whose_first_join_fails_receives_no_old_events(seed):
    mix = Mix(seed, 5)
    for _ in range(20):
        mix.fire()
    mix.cluster.run(30.0)

    mix.cluster.partition([mix.cluster.add("new")])
    mix.cluster.join("new", "n1")
    mix.cluster.run(12.0)
    mix.cluster.heal()
    mix.cluster.run(120.0)
    mix.fire()
    mix.cluster.run(60.0)

    assert mix.received["new"] == {b"20": 1}


def test_many_members_that_join_a_restarted_seed_receive_no_old_events(seed):
    mix = Mix(seed, 4)
    for _ in range(10):
        mix.fire("n2")
    mix.cluster.run(30.0)

    mix.cluster.restart("n1")
    new = [mix.cluster.add(f"new{number}") for number in range(4)]
    for name in new:
        mix.cluster.join(name, "n1")
        mix.cluster.run(0.1)
    mix.cluster.run(80.0)

    assert mix.cluster.converged()
    assert not any(mix.received[name] for name in new)


def test_direct_and_broadcast_queries_all_complete(seed):
    mix = Mix(seed, 4)

    for tick in range(1500):
        mix.query_directly()
        if tick % 500 == 499:
            mix.cluster.call("n3", "query", "who", b"%d" % tick)
        mix.cluster.run(0.01)

    mix.check()
    assert [each.complete for (name, _), each in mix.outcomes.items() if name == "n3"] == [True] * 3


def test_one_sender_can_fire_at_the_documented_rate():
    mix = Mix(1, 10)

    for number in range(17 * 45):
        mix.fired[payload := b"%0100d" % number] = mix.cluster.now
        mix.cluster.call("n1", "fire", "job", payload)
        mix.cluster.run(1 / 17)

    assert mix.cluster.machine("n1").events.unsent < 50
    mix.check()
