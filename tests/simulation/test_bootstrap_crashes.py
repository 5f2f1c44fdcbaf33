"""A server that crashes during the first bootstrap joins its cluster when it restarts."""

from __future__ import annotations

import pytest

from raft.discovery.peers import server_name
from tests.simulation.nodes import Nodes

pytestmark = pytest.mark.slow


def start(seed, names, majority_after):
    nodes = Nodes(seed)
    nodes.options = {"majority_after": majority_after}
    for name in names:
        nodes.start(name, len(names), names[0])
    return nodes


def run_until(nodes, condition):
    until = nodes.cluster.now + 60
    while not (found := condition()):
        assert nodes.cluster.now < until
        nodes.cluster.run(0.005)
    return found


def assert_one_cluster(nodes, names):
    def has_formed():
        voters = (nodes.node(name).store.raft.configuration.voters for name in names)
        return nodes.leader() and all("".join(map(server_name, each)) == names for each in voters)

    run_until(nodes, has_formed)
    assert len({nodes.node(name).cluster for name in names}) == 1


def test_a_founder_joins_the_cluster_that_the_others_formed_without_it():
    abandoned = 0
    for seed in range(6):
        nodes = start(seed, "abc", 2.0)
        first = run_until(nodes, lambda n=nodes: [x for x in "abc" if n.memories[x].founds])[0]
        promised = nodes.memories[first].cluster
        nodes.crash(first)
        nodes.cluster.run(15)

        nodes.restart(first, *"abc")

        assert_one_cluster(nodes, "abc")
        abandoned += nodes.node(first).cluster != promised
    assert abandoned


@pytest.mark.simulation
@pytest.mark.parametrize("majority_after", [None, 1.0])
def test_servers_that_crash_at_any_point_of_the_bootstrap_form_one_cluster(seed, majority_after):
    names = "abcde" if seed % 2 else "abc"
    nodes = start(seed, names, majority_after)
    victims = nodes.rng.sample(names, nodes.rng.randint(1, len(names) - 1))
    for name in victims:
        nodes.cluster.run(nodes.rng.uniform(0, 0.3))
        nodes.crash(name)
    for name in victims:
        nodes.cluster.run(nodes.rng.choice([0.1, 10]))
        nodes.restart(name, *names)

    assert_one_cluster(nodes, names)
    assert len({cluster for cluster, index in nodes.log if index > 1}) <= 1
