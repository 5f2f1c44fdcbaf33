"""A server that replaces a dead one takes over its vote, however early it starts."""

from __future__ import annotations

import pytest

from shoal.node.cluster.server_tag import name_in
from tests.simulation.nodes import Nodes

pytestmark = pytest.mark.slow


def test_a_replacement_never_votes_alongside_the_dead_server():
    nodes = Nodes(1)
    for name in "abc":
        nodes.start(name, 3, "a")
    nodes.cluster.run(4)
    leader = nodes.leader()
    dead = min(set("abc") - {leader})

    nodes.crash(dead)
    nodes.start("d", 0, leader)

    for _ in range(300):
        nodes.cluster.run(0.05)
        voters = set(map(name_in, nodes.node("d").store.raft.configuration.voters))
        assert not {dead, "d"} <= voters
    assert voters == set("abcd") - {dead}
