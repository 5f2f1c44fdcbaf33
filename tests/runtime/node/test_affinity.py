"""Which cluster a client chooses, and when it moves."""

import pytest

from raft.discovery.peers import Stage
from serfevents.status import Status
from shoal.runtime.node.cluster.affinity import Affinity
from shoal.runtime.node.cluster.lineage import Relation, relation, successor_id
from shoal.runtime.node.cluster.server_tag import ServerInfo, ServerTag, by_id, find_clone

ORIGINAL, OTHER = "a" * 16, "f" * 16
FIRST = successor_id(ORIGINAL, 100, bytes(8))
SECOND = successor_id(ORIGINAL, 200, bytes(8))


def server(cluster, name="n", stage=Stage.MEMBER, status=Status.ALIVE, id_=None):
    return ServerInfo(ServerTag(id_ or f"{name}.1", 8300, 3, stage, cluster), name, "host", status)


def stopped(cluster):
    return server(cluster, status=Status.FAILED)


def running(cluster, *, is_direct=True, **options):
    affinity = Affinity(**options)
    affinity.observe([server(cluster)], [server(cluster)] * is_direct)
    affinity.settle()
    return affinity


def see(affinity, direct=(), others=()):
    affinity.observe([*direct, *others], direct)
    return affinity.cluster


def test_cluster_ids_order_the_recoveries_of_one_origin():
    with_slow_clock = successor_id(SECOND, 1, bytes(8))
    order = [ORIGINAL, FIRST, SECOND, with_slow_clock]

    for at, earlier in enumerate(order):
        for later in order[at + 1 :]:
            assert relation(earlier, later) is Relation.SUCCESSOR
            assert relation(later, earlier) is Relation.PREDECESSOR
        for text in (OTHER, successor_id("", 300, b"\1" * 8), "", "-", "a-b-c", "9" * 5000):
            assert relation(earlier, text) is Relation.UNRELATED


@pytest.mark.parametrize(
    ("direct", "others", "chosen"),
    [
        ([server(ORIGINAL)], [server(FIRST)], ORIGINAL),
        ([server(FIRST)], [server(ORIGINAL), server(SECOND)], FIRST),
        ([server(FIRST, stage=Stage.LOOKING)], [server(ORIGINAL)], FIRST),
        ([server(ORIGINAL), server(ORIGINAL), server(FIRST)], [], FIRST),
        ([], [server(SECOND), server(FIRST)], SECOND),
        ([stopped(FIRST)], [server(ORIGINAL)], FIRST),
        ([stopped(ORIGINAL)], [server(ORIGINAL), server(FIRST)], ORIGINAL),
        ([stopped(ORIGINAL)], [server(FIRST)], FIRST),
        ([], [server(ORIGINAL), server(OTHER, stage=Stage.BOOTSTRAPPING)], ORIGINAL),
        ([server(OTHER, stage=Stage.PROMISED)], [], ""),
    ],
)
def test_a_new_client_uses_the_latest_cluster_at_its_addresses(direct, others, chosen):
    assert see(Affinity(), direct, others) == chosen


def test_a_running_client_moves_only_to_a_successor_at_its_addresses():
    client = running(ORIGINAL)

    assert see(client, [stopped(ORIGINAL)], [server(FIRST)]) == ORIGINAL
    assert see(client, [], [server(FIRST)]) == ORIGINAL
    assert see(client, [server(OTHER)]) == ORIGINAL
    assert "restart the client" in client.problem
    assert see(client, [server(ORIGINAL), server(FIRST)]) == FIRST
    assert not client.problem
    assert see(client, [server(ORIGINAL)]) == FIRST
    assert see(client, [server(SECOND)]) == SECOND
    assert see(client, [server(FIRST)]) == SECOND


def test_addresses_without_servers_lead_to_a_successor_once_the_cluster_is_down():
    client = running(ORIGINAL, is_direct=False)

    assert see(client, others=[server(ORIGINAL), server(FIRST)]) == ORIGINAL
    assert see(client, others=[stopped(ORIGINAL), server(OTHER)]) == ORIGINAL
    assert see(client, others=[stopped(ORIGINAL), server(FIRST)]) == FIRST


def test_a_client_is_not_bound_to_a_cluster_that_never_formed():
    client = Affinity()
    client.settle()

    assert see(client, [server(OTHER, stage=Stage.BOOTSTRAPPING)]) == OTHER
    assert see(client, [server(ORIGINAL)]) == ORIGINAL
    assert see(client, [server(OTHER)]) == ORIGINAL


def test_a_consul_agent_follows_a_replacement_and_never_returns():
    agent = running(ORIGINAL, follows_replacement=True)

    assert see(agent, [server(ORIGINAL), server(OTHER)]) == ORIGINAL
    assert see(agent, [stopped(ORIGINAL)], [server(OTHER)]) == OTHER
    assert see(agent, [server(ORIGINAL)], [stopped(OTHER)]) == OTHER


def test_a_recovered_copy_of_a_directory_is_no_clone():
    own, copy = server(ORIGINAL, "n1"), server(FIRST, "test", id_="n1.1")

    assert not find_clone([own, copy], "n1.1", "n1", ORIGINAL)
    assert find_clone([own, server(ORIGINAL, "test", id_="n1.1")], "n1.1", "n1", ORIGINAL) == "test"
    assert by_id([own, copy], ORIGINAL) == by_id([copy, own], ORIGINAL) == {"n1.1": own}
