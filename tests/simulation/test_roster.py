"""Clusters in which the operator chooses the voters."""

from __future__ import annotations

import pytest

from raft.discovery.peers import server_name
from raft.discovery.roster import Assignment
from tests.simulation.nodes import Nodes

pytestmark = pytest.mark.slow


def start(names, expect, assignments):
    nodes = Nodes(1)
    nodes.options = {
        "roster": lambda _, name: assignments.get(name, Assignment.VOTER),
        "majority_after": 5.0,
    }
    for name in names:
        nodes.start(name, 0 if name in assignments else expect, names[0])
    return nodes


def configuration(nodes, after):
    """Return the names of the voters and of the learners after some seconds."""
    nodes.cluster.run(after)
    if (leader := nodes.leader()) is None:
        return None
    found = nodes.node(leader).store.raft.configuration
    return tuple("".join(sorted(map(server_name, ids))) for ids in (found.voters, found.learners))


def test_a_majority_bootstraps_after_the_delay_and_the_last_server_joins():
    nodes = start("ab", 3, {})
    assert configuration(nodes, after=4) is None
    assert configuration(nodes, after=4) == ("ab", "")
    nodes.start("c", 3, "a")
    assert configuration(nodes, after=4) == ("abc", "")


def test_a_minority_never_bootstraps():
    assert configuration(start("ab", 4, {}), after=15) is None


def test_an_observer_does_not_take_the_vote_of_a_dead_server():
    nodes = start("abcd", 3, {"d": Assignment.OBSERVER})
    assert configuration(nodes, after=4) == ("abc", "d")
    nodes.crash("c")
    assert configuration(nodes, after=15) == ("abc", "d")


def test_a_dead_voter_keeps_its_vote_in_an_even_cluster_and_beside_a_new_server():
    nodes = start("abcd", 4, {})
    nodes.cluster.run(4)
    nodes.crash("d")
    assert configuration(nodes, after=15) == ("abcd", "")
    nodes.start("e", 0, "a")
    assert configuration(nodes, after=4) == ("abcde", "")


@pytest.mark.parametrize("assignment", [Assignment.OBSERVER, Assignment.REMOVED])
def test_the_leader_gives_up_its_own_vote(assignment):
    assignments = {}
    nodes = start("abc", 3, assignments)
    nodes.cluster.run(4)
    leader = nodes.leader()
    assignments[leader] = assignment
    learners = leader if assignment is Assignment.OBSERVER else ""
    assert configuration(nodes, after=5) == ("abc".replace(leader, ""), learners)


def test_a_removal_waits_while_it_would_cost_the_quorum():
    assignments = {}
    nodes = start("abc", 3, assignments)
    nodes.cluster.run(4)
    dead, healthy = sorted(set("abc") - {nodes.leader()})
    nodes.crash(dead)
    nodes.cluster.run(1)
    assignments[healthy] = Assignment.REMOVED
    assert configuration(nodes, after=5) == ("abc", "")
    nodes.restart(dead, healthy)
    assert configuration(nodes, after=5) == ("abc".replace(healthy, ""), "")
