"""Events and queries reach all members of a small pool quickly, also while the pool is busy."""

from collections import Counter

import pytest

from memberlist import MemberSuspected
from memberlist.testing import Cluster
from serfevents import QueryFinished, QueryReceived, UserEventReceived
from shoal import SerfAgent

pytestmark = pytest.mark.slow


class Pool(Cluster):
    """Members without state exchanges, which would repair what gossip has missed."""

    def __init__(self, size, seed):
        super().__init__(
            lambda it: SerfAgent(
                it.name, it.address, it.config, rng=it.rng, now=it.now, known=it.known
            ),
            seed=seed,
            config=SerfAgent.CONFIG.changed(compression=False, push_pull_interval=0),
            view=lambda agent: agent.membership,
            on_event=self.note,
            trace=False,
            check=False,
        )
        self.received, self.complete = Counter(), []
        self.start(size)
        self.run(2.0)

    def note(self, name, event):
        assert not isinstance(event, MemberSuspected), (name, event)
        if isinstance(event, UserEventReceived):
            self.received[event.name] += 1
        elif isinstance(event, QueryReceived):
            self.call(name, "respond", event, b"ok")
        elif isinstance(event, QueryFinished):
            self.complete.append(event.complete)


@pytest.mark.parametrize("size", [5, 9, 32])
def test_an_event_reaches_all_members_within_one_gossip_interval(size, seed):
    pool = Pool(size, seed)

    for number in range(20):
        pool.call(pool.rng.choice(pool.names), "fire", f"e{number}", b"v2")
        pool.run(0.21)
        assert pool.received[f"e{number}"] == size


@pytest.mark.parametrize(("rate", "size"), [(40, 10), (15, 100), (4, 450)])
def test_nine_members_miss_no_event_of_a_steady_stream(rate, size, seed):
    pool = Pool(9, seed)

    for number in range(300):
        pool.call("n1", "fire", f"e{number}", bytes(size))
        pool.run(1 / rate)
    pool.run(3.0)

    assert list(pool.received.values()) == [9] * 300


def test_large_queries_among_nine_members_are_complete(seed):
    pool = Pool(9, seed)

    for _ in range(150):
        pool.call(pool.rng.choice(pool.names), "query", "who-has", bytes(900))
        pool.run(0.7)

    assert pool.run_until(lambda: len(pool.complete) == 150, 10)
    assert all(pool.complete)


@pytest.mark.parametrize(("count", "size"), [(30, 400), (100, 100)])
def test_a_sender_on_a_slow_link_is_not_suspected_after_a_burst(count, size):
    pool = Pool(30, seed=1)
    pool.throttle("n1", 256_000 / 8)

    for number in range(count):
        pool.call("n1", "fire", f"e{number}", bytes(size))
    pool.run(10.0)

    assert pool.received.total() > 0.99 * 30 * count


@pytest.mark.parametrize(("size", "gap"), [(200, 0.2), (700, 0.6)])
def test_queries_complete_behind_the_events_of_every_member(size, gap):
    pool = Pool(34, seed=1)  # too large for direct copies
    for name in pool.names:
        for number in range(50):
            pool.call(name, "fire", f"{name}/{number}", bytes(400))

    for name in pool.names[:20]:
        pool.call(name, "query", "who-has", bytes(size))
        pool.run(gap)

    assert pool.run_until(lambda: len(pool.complete) == 20, 10)
    assert pool.complete.count(False) <= 1


def test_an_event_does_not_wait_for_a_backlog_of_queries(seed):
    pool = Pool(12, seed)
    for name in pool.names:
        for _ in range(10):
            pool.call(name, "query", "who-has", bytes(200))
    pool.run(0.5)

    pool.call("n1", "fire", "deploy", b"v2")

    assert pool.run_until(lambda: pool.received["deploy"] >= 4, 0.21, every=0.01)
