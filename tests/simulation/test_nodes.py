"""Whole nodes in virtual time: one cluster forms despite crashes; dead servers are replaced."""

from __future__ import annotations

from copy import deepcopy
from random import Random

import pytest

from raft.sessions import Register, encode_request
from shoal.runtime.node.state.replica import Replica
from tests.simulation.nodes import Nodes

NAMES = ("n1", "n2", "n3")

#: Virtual seconds within which a healed cluster has a leader and all servers are voters.
HEALED = 30.0


def founded(*names: str, replica: type[Replica] = Replica) -> Nodes:
    """Return nodes that have bootstrapped a cluster."""
    nodes = Nodes(seed=1, replica=replica)
    for name in names:
        nodes.start(name, len(names), *names)
    assert nodes.cluster.run_until(lambda: voters(nodes) == list(names), HEALED)
    return nodes


def voters(nodes: Nodes) -> list[str]:
    """Return the voters, according to the leader."""
    leader = nodes.leader()
    if leader is None:
        return []
    store = nodes.node(leader).store
    assert store is not None
    return [id_.rpartition(".")[0] for id_ in store.raft.configuration.voters]


def test_servers_bootstrap_a_cluster_once_all_have_met() -> None:
    nodes = Nodes(seed=1)
    nodes.start("n1", 3)
    nodes.start("n2", 3, "n1")
    nodes.cluster.run(10.0)
    assert [nodes.node(name).cluster for name in ("n1", "n2")] == ["", ""]

    nodes.start("n3", 3, "n1")
    nodes.cluster.run(2.0)

    assert voters(nodes) == ["n1", "n2", "n3"]


def test_the_names_of_servers_may_have_blanks() -> None:
    assert founded("my laptop", "my server").leader()


def test_a_later_server_gets_a_vote() -> None:
    nodes = founded(*NAMES)

    nodes.start("n4", 3, *NAMES)

    assert nodes.cluster.run_until(lambda: voters(nodes) == [*NAMES, "n4"], HEALED)


@pytest.mark.slow
def test_a_server_without_the_states_consent_learns_and_does_not_vote() -> None:
    consents = []

    class Reluctant(Replica):
        def may_vote(self, server: str, *, replaces: bool) -> bool:
            assert not replaces
            return server in consents

    nodes = founded(*NAMES, replica=Reluctant)
    nodes.start("n4", 3, *NAMES)
    nodes.cluster.run(HEALED)
    learner = nodes.node("n4").store
    assert learner is not None
    assert learner.raft.configuration.learners == (learner.raft.id,)
    assert voters(nodes) == list(NAMES)

    consents.append(learner.raft.id)

    assert nodes.cluster.run_until(lambda: voters(nodes) == [*NAMES, "n4"], HEALED)


@pytest.mark.slow
@pytest.mark.parametrize("victim", NAMES)
def test_a_dead_server_stays_a_voter_until_it_is_replaced(victim: str) -> None:
    nodes = founded(*NAMES)
    nodes.crash(victim)
    nodes.cluster.run(20.0)
    assert voters(nodes) == list(NAMES)

    nodes.start("n4", 3, *NAMES)

    left = sorted({*NAMES, "n4"} - {victim})
    assert nodes.cluster.run_until(lambda: voters(nodes) == left, HEALED)


def test_a_successor_that_starts_before_the_death_is_known_waits_for_the_vote() -> None:
    nodes = founded(*NAMES)
    dead = min(set(NAMES) - {nodes.leader()})

    nodes.crash(dead)
    nodes.start("n4", 3, *NAMES)

    assert nodes.cluster.run_until(lambda: "n4" in voters(nodes), HEALED)
    assert voters(nodes) == sorted({*NAMES, "n4"} - {dead})


@pytest.mark.slow
def test_a_fourth_voter_that_dies_is_removed() -> None:
    nodes = founded(*NAMES)
    nodes.start("n4", 3, *NAMES)
    assert nodes.cluster.run_until(lambda: voters(nodes) == [*NAMES, "n4"], HEALED)

    nodes.crash("n3")

    assert nodes.cluster.run_until(lambda: voters(nodes) == ["n1", "n2", "n4"], HEALED)


def ids(nodes: Nodes) -> list[str]:
    """Return the disk IDs of the voters, according to the leader."""
    leader = nodes.leader()
    store = None if leader is None else nodes.node(leader).store
    return [] if store is None else list(store.raft.configuration.voters)


def disks(nodes: Nodes) -> list[str]:
    """Return the ids of the disks that are there."""
    return sorted(memory.id for memory in nodes.memories.values())


@pytest.mark.slow
def test_every_server_may_lose_its_disk_one_after_the_other() -> None:
    nodes = founded(*NAMES)

    for name in NAMES:
        nodes.lose_disk(name, *NAMES)
        assert nodes.cluster.run_until(lambda: ids(nodes) == disks(nodes), HEALED)


@pytest.mark.slow
def test_two_of_five_servers_may_lose_their_disks_simultaneously() -> None:
    names = ("n1", "n2", "n3", "n4", "n5")
    nodes = founded(*names)

    for name in ("n1", "n4"):
        nodes.lose_disk(name, *names)

    assert nodes.cluster.run_until(lambda: ids(nodes) == disks(nodes), HEALED)


@pytest.mark.slow
def test_a_lost_disk_is_replaced_although_another_server_is_down() -> None:
    names = ("n1", "n2", "n3", "n4", "n5")
    nodes = founded(*names)
    nodes.crash("n2")

    nodes.lose_disk("n4", *names)

    assert nodes.cluster.run_until(lambda: ids(nodes) == disks(nodes), HEALED)


def test_a_server_that_gossip_has_forgotten_gives_its_vote_to_a_successor() -> None:
    nodes = founded(*NAMES)
    nodes.crash("n1")
    for name in ("n2", "n3"):  # they start again, and hear of n1 from nobody
        nodes.crash(name)
    for name in ("n2", "n3"):
        nodes.restart(name, "n2", "n3")

    nodes.start("n4", 3, "n2", "n3")

    assert nodes.cluster.run_until(lambda: voters(nodes) == ["n2", "n3", "n4"], HEALED)


def test_a_server_with_an_old_copy_of_its_disk_votes_again_once_it_has_the_whole_log() -> None:
    nodes = founded(*NAMES)
    leader = nodes.leader()
    assert leader is not None
    victim = next(name for name in NAMES if name != leader)
    copy = deepcopy(nodes.disks[victim])
    for _ in range(9):
        nodes.ask(leader, "execute", encode_request(Register()), lambda _: None)
        nodes.cluster.run(0.2)

    nodes.crash(victim)
    nodes.disks[victim] = copy
    nodes.restart(victim, *NAMES)
    store = nodes.node(victim).store
    assert store is not None

    assert nodes.cluster.run_until(lambda: store.raft.status().regressed, HEALED)
    assert nodes.cluster.run_until(
        lambda: voters(nodes) == list(NAMES) and not store.raft.status().regressed, HEALED
    )


@pytest.mark.parametrize("connects", [True, False])
def test_members_that_lost_each_other_meet_again_once_their_servers_connect(
    *, connects: bool
) -> None:
    nodes = founded(*NAMES)
    nodes.cluster.partition(["n3"])
    lost = nodes.memories["n3"].id
    assert nodes.cluster.run_until(lambda: not nodes.node("n1").servers[lost].is_alive, HEALED)
    nodes.cluster.run(1.0)

    nodes.cluster.heal()
    if connects:
        nodes.cluster.call("n1", "connected", lost)
    nodes.cluster.run(0.1)

    assert nodes.node("n1").servers[lost].is_alive == connects


def parting(nodes: Nodes) -> list[str]:
    """Return the names of the servers that participate in the store."""
    return [name for name in nodes.running if nodes.node(name).takes_part]


@pytest.mark.slow
def test_a_copy_of_a_running_server_keeps_out() -> None:
    nodes = founded(*NAMES)

    nodes.copy_disk("n3", "copy", *NAMES)
    nodes.cluster.run(HEALED)

    assert parting(nodes) == voters(nodes) == list(NAMES)
    assert nodes.node("copy").copy_of == "n3"


def test_copies_that_worked_apart_both_stop_when_they_meet() -> None:
    nodes = founded("n1")
    nodes.copy_disk("n1", "copy")
    assert nodes.cluster.run_until(lambda: parting(nodes) == ["copy", "n1"], HEALED)

    nodes.join("copy", "n1")

    assert nodes.cluster.run_until(lambda: not parting(nodes), HEALED)
    assert [nodes.node(name).copy_of for name in ("copy", "n1")] == ["n1", "copy"]


def test_a_disk_may_move_to_a_member_of_another_name() -> None:
    nodes = founded(*NAMES)
    nodes.crash("n3")

    nodes.copy_disk("n3", "moved", *NAMES)

    assert nodes.cluster.run_until(lambda: parting(nodes) == ["moved", "n1", "n2"], HEALED)
    assert [id_.partition(".")[0] for id_ in ids(nodes)] == list(NAMES)


@pytest.mark.simulation
def test_there_is_one_cluster_whatever_happens_while_it_is_bootstrapped(seed: int) -> None:
    rng, nodes = Random(seed), Nodes(seed)
    names = [f"n{number}" for number in range(1, rng.randint(3, 5) + 1)]
    for name in names:
        nodes.start(name, 3, *names)
        nodes.cluster.run(rng.choice((0.0, 0.01, 0.1, 0.3)))
    clusters: set[str] = set()

    def is_whole() -> bool:
        led = [nodes.node(name) for name in nodes.running if nodes.node(name).is_led]
        clusters.update(node.cluster for node in led)
        assert len(clusters) <= 1, f"seed {seed}: {clusters}"
        return voters(nodes) == names

    end = nodes.cluster.now + rng.choice((2.0, 10.0))
    while nodes.cluster.now < end:
        nodes.cluster.run(rng.choice((0.01, 0.05, 0.3)))
        is_whole()
        hurt(nodes, names, rng)
    nodes.cluster.heal()
    for name in names:
        if name in nodes.running:
            nodes.join(name, *names)
        else:
            nodes.restart(name, *names)

    assert nodes.cluster.run_until(is_whole, HEALED), f"seed {seed}: no cluster"


@pytest.mark.simulation
def test_nothing_is_lost_while_a_majority_of_disks_survives(seed: int) -> None:
    rng, nodes = Random(seed), Nodes(seed)  # `nodes.log` holds all to what any has committed
    names = [f"n{number}" for number in range(1, rng.choice((3, 5)) + 1)]
    for name in names:
        nodes.start(name, len(names), *names)
    assert nodes.cluster.run_until(lambda: voters(nodes) == names, HEALED)

    for _ in range(60):
        nodes.cluster.run(rng.choice((0.05, 0.3, 1.0)))
        if (leader := nodes.leader()) is not None:
            nodes.ask(leader, "execute", encode_request(Register()), lambda _: None)
        name = rng.choice(names)
        if rng.random() < 0.3 and may_lose(nodes, name):
            nodes.lose_disk(name, *names)
        else:
            hurt(nodes, names, rng)
    nodes.cluster.heal()
    for name in names:
        if name in nodes.running:
            nodes.join(name, *names)
        else:
            nodes.restart(name, *names)

    def is_whole() -> bool:
        return ids(nodes) == disks(nodes)

    assert nodes.cluster.run_until(is_whole, 2 * HEALED), f"seed {seed}: {ids(nodes)}"


def may_lose(nodes: Nodes, name: str) -> bool:
    """Return whether a majority of the voters' disks remains without one node's disk."""
    rafts = [store.raft for each in nodes.running if (store := nodes.node(each).store)]
    newest = max(rafts, key=lambda raft: raft.configuration_index, default=None)
    if newest is None or newest.configuration.is_joint:
        return False
    left = set(disks(nodes)) - {nodes.memories[name].id}
    votes = newest.configuration.voters
    return 2 * len(left.intersection(votes)) > len(votes)


def hurt(nodes: Nodes, names: list[str], rng: Random) -> None:
    """Crash a node, start one again, part them, or heal them; or leave them alone."""
    chance, down = rng.random(), sorted(set(names) - set(nodes.running))
    if chance < 0.25 and nodes.running:
        nodes.crash(rng.choice(nodes.running))
    elif chance < 0.6 and down:
        nodes.restart(rng.choice(down), *names)
    elif 0.6 <= chance < 0.7:
        nodes.cluster.partition(rng.sample(names, rng.randint(1, len(names) - 1)))
    elif 0.7 <= chance < 0.85:
        nodes.cluster.heal()
