"""Simulated Raft scenarios that `shoal visualise` replays as animations."""

from __future__ import annotations

from raft import AddVoter, RemoveMember
from raft.testing import Cluster
from shoal.runtime.visualise.director import Director


def election(director: Director) -> None:
    """Elect a leader, crash it, and elect another."""
    cluster = director.consensus()
    cluster.crash(cluster.elect())
    cluster.run(0.5)
    cluster.elect()
    cluster.run(1.0)


def split_vote(director: Director) -> None:
    """Start two candidates concurrently, so that each receives half of the votes."""
    cluster = director.consensus(servers=director.nodes // 2 * 2, pre_vote=False)
    cluster.run(0.1)  # until the initial configuration is persisted
    names = cluster.names
    first, second = names[::2], names[1::2]
    for one, other in ((first, second), (second, first)):
        for name in other:  # The other candidate is not cut off: it has voted for itself.
            if name != other[0]:
                cluster.cut(one[0], name)
    for candidate in (first[0], second[0]):
        cluster.call(candidate, "campaign")
    cluster.run(0.6)
    cluster.heal()
    cluster.elect()
    cluster.run(1.0)


def _led(director: Director) -> tuple[Cluster, str]:
    """Return a cluster that has a leader and some log entries, and the leader's name."""
    cluster = director.consensus()
    leader = cluster.elect()
    cluster.propose(b"a", b"b")
    cluster.run(0.8)
    return cluster, leader


def conflict(director: Director) -> None:
    """Make an isolated leader append entries, which a new leader then overwrites."""
    cluster, leader = _led(director)
    cluster.partition([leader])
    cluster.propose(b"lost", at=leader)
    cluster.propose(b"lost too", at=leader)
    cluster.run_until(lambda: cluster.leader != leader, 20.0)
    cluster.elect()
    for command in (b"c", b"d", b"e"):
        cluster.propose(command)
        cluster.run(0.4)
    cluster.heal()
    cluster.run_until(cluster.agreed, 20.0)
    cluster.run(0.8)


def partition(director: Director) -> None:
    """Partition the cluster so that the leader is on the minority side, then heal the cluster."""
    cluster, leader = _led(director)
    others = [name for name in cluster.names if name != leader]
    cluster.partition([leader, *others[: (director.nodes - 1) // 2 - 1]])
    cluster.run_until(lambda: cluster.leader != leader, 20.0)
    cluster.elect()
    cluster.propose(b"c")
    cluster.run(1.0)
    cluster.heal()
    cluster.run_until(cluster.agreed, 20.0)
    cluster.run(0.8)


def joint_change(director: Director) -> None:
    """Replace two voters with two new servers in one joint-consensus membership change."""
    cluster, leader = _led(director)
    leaving = [name for name in cluster.names if name != leader][:2]
    added = [f"n{director.nodes + number}" for number in (1, 2)]
    for name in added:
        cluster.add(name)
    cluster.change(*map(AddVoter, added), *map(RemoveMember, leaving))
    cluster.run(3.0)
    for name in leaving:
        cluster.crash(name)
    cluster.propose(b"c")
    cluster.run(1.0)


def snapshot(director: Director) -> None:
    """Run the scenario in which a lagging follower catches up through a snapshot.

    The follower is partitioned while the other servers commit entries and compact their logs.
    """
    cluster, leader = _led(director)
    slow = next(name for name in cluster.names if name != leader)
    cluster.partition([slow])
    for number in range(6):
        cluster.propose(b"%d" % number)
        cluster.run(0.3)
    cluster.run(0.3)
    for name in cluster.names:
        if name != slow:
            cluster.compact(name)
    cluster.propose(b"after")
    cluster.run(0.5)
    cluster.heal()
    cluster.run_until(cluster.agreed, 20.0)
    cluster.run(0.8)


def transfer(director: Director) -> None:
    """Transfer leadership to another server."""
    cluster, leader = _led(director)
    to = next(name for name in cluster.names if name != leader)
    cluster.call(leader, "transfer", to)
    cluster.run_until(lambda: cluster.leader == to, 10.0)
    cluster.run(1.0)


def read(director: Director) -> None:
    """Run the scenario that shows linearizable reads before and during a network partition.

    The first read goes to a healthy leader, and the second to the same leader after it is isolated.
    The third read goes to the newly elected leader.
    """
    cluster, leader = _led(director)
    cluster.read(leader)
    cluster.run(1.0)
    cluster.partition([leader])
    cluster.read(leader)
    cluster.run_until(lambda: cluster.leader != leader, 20.0)
    cluster.read(cluster.elect())
    cluster.run(1.0)
    cluster.heal()
    cluster.run(1.0)
