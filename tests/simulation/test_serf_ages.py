"""Members receive the events of their own lifetime, across restarts, retries and partitions."""

import pytest

from memberlist.testing import Cluster
from serfevents import UserEventReceived
from shoal import SerfAgent

pytestmark = pytest.mark.simulation


def start(seed, count):
    def make(birth):
        return SerfAgent(birth.name, birth.address, rng=birth.rng, now=birth.now)

    cluster = Cluster(make, seed=seed, view=lambda agent: agent.membership, check=False)
    cluster.start(count, warm=False)
    cluster.run(3.0)
    return cluster


def fire(cluster, name, count):
    for number in range(count):
        cluster.call(name, "fire", "job", b"%d" % number)
        cluster.run(0.5)


def received(cluster, name):
    return len(cluster.events(UserEventReceived, at=name))


@pytest.mark.parametrize("outage", [0.0, 12.0])
def test_the_second_member_of_a_pair_restarts_without_old_events(seed, outage):
    cluster = start(seed, 2)
    cluster.crash("n2")
    cluster.run(60.0)
    fire(cluster, "n1", 50)
    cluster.run(61.0)

    cluster.restart("n2")
    if outage:
        cluster.partition(["n2"])
    cluster.join("n2", "n1")
    cluster.run(outage)
    cluster.heal()
    cluster.run(120.0)

    assert cluster.converged()
    assert received(cluster, "n2") == 0


def test_a_member_that_is_cut_off_during_a_deploy_receives_the_first_events(seed):
    cluster = start(seed, 3)
    new = [cluster.add(name) for name in ("n4", "n5")]
    cluster.partition(["n3"])
    for name in new:
        cluster.join(name, "n1")
    cluster.run(1.0)
    cluster.crash("n2")
    fire(cluster, "n5", 5)
    cluster.run(12.0)

    cluster.heal()
    cluster.run(180.0)

    assert received(cluster, "n3") == 5


def test_workers_that_exchange_events_before_they_find_the_cluster_skip_its_history(seed):
    cluster = start(seed, 2)
    fire(cluster, "n1", 10)
    cluster.run(10.0)
    workers = [cluster.add(f"w{number}") for number in range(3)]
    for name in workers[1:]:
        cluster.join(name, "w0")
    cluster.run(1.0)
    cluster.call("w0", "fire", "hello", b"")
    cluster.run(200.0)

    cluster.join("w0", "n1")
    cluster.run(120.0)

    assert [received(cluster, name) for name in workers] == [1] * 3
    assert received(cluster, "n2") == 11


@pytest.mark.parametrize(("first_seeds", "expected"), [(("w1", "n1"), 3), (("w1",), 0)])
def test_a_join_counts_from_the_first_attempt_at_its_seed(seed, first_seeds, expected):
    cluster = start(seed, 2)
    fire(cluster, "n1", 2)
    cluster.run(10.0)
    cluster.partition([cluster.add("w0"), cluster.add("w1")])
    cluster.join("w0", *first_seeds)
    cluster.run(1.0)
    fire(cluster, "n1", 3)
    cluster.run(15.0)

    cluster.heal()
    cluster.join("w0", "n1")
    cluster.run(5.0)

    assert received(cluster, "w0") == expected
