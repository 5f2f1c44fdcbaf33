"""The faults. Each is a context manager that injects the fault on entry and heals it on exit."""

from __future__ import annotations

import shutil
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from random import Random
from typing import TypeAlias

from tests.nemesis.cluster import Cluster
from tests.nemesis.disk import FULL, NO_SYNCS, SLOW, SLOW_SYNC
from tests.nemesis.reads import DELAY, JOINS, LAGS

Fault: TypeAlias = Callable[[Cluster, Random], AbstractContextManager[str]]
"""Returns what was done."""


@contextmanager
def halves(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Partition the leader and the client hosts from the other servers."""
    apart = [cluster.leader(), *cluster.clients]
    cluster.hosts.part(apart, [name for name in cluster.hosts.names if name not in apart])
    yield f"{' and '.join(apart)} apart"
    cluster.hosts.heal()


@contextmanager
def mute(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Drop all packets that the leader sends; the leader still receives packets."""
    leader = cluster.leader()
    cluster.hosts.cut((leader, other) for other in cluster.hosts.names)
    yield f"nobody hears {leader}"
    cluster.hosts.heal()


@contextmanager
def blackout(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Drop all traffic between hosts."""
    names = cluster.hosts.names
    cluster.hosts.part(names, names)
    yield "no network"
    cluster.hosts.heal()


@contextmanager
def loss(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Drop a third of all packets."""
    cluster.hosts.lose(33, cluster.hosts.names)
    yield "a third of all packets lost"
    cluster.hosts.heal()


@contextmanager
def kill(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Kill the leader's process."""
    leader = cluster.leader()
    cluster.kill(leader)
    yield f"{leader} killed"
    cluster.start(leader)


@contextmanager
def pause(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Pause the leader's process."""
    leader = cluster.leader()
    cluster.send(leader, signal.SIGSTOP)
    yield f"{leader} paused"
    cluster.send(leader, signal.SIGCONT)


@contextmanager
def stall(cluster: Cluster, rng: Random) -> Iterator[str]:
    """A follower is paused, with its clients' requests in its sockets."""
    follower = rng.choice([name for name in cluster.servers if name != cluster.leader()])
    cluster.send(follower, signal.SIGSTOP)
    yield f"{follower} paused"
    cluster.send(follower, signal.SIGCONT)


@contextmanager
def demote(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Demote the leader to a non-voter, and promote it again afterwards."""
    leader = cluster.leader()
    cluster.set_voting(leader, votes=False)
    yield f"{leader} without a vote"
    cluster.set_voting(leader, votes=True)


@contextmanager
def slow(cluster: Cluster, rng: Random) -> Iterator[str]:
    """All disks sync slowly, while a client renews many leases."""
    (cluster.folder / SLOW).touch()
    with cluster.renewing_leases():
        yield f"each sync takes {SLOW_SYNC} s"
    (cluster.folder / SLOW).unlink()


@contextmanager
def replace(cluster: Cluster, rng: Random) -> Iterator[str]:
    """The operator removes the leader from the cluster, and later adds it with an empty disk."""
    leader = cluster.leader()
    cluster.remove_member(leader)
    cluster.kill(leader)
    shutil.rmtree(cluster.directory(leader))
    yield f"{leader} replaced"
    cluster.add_member(leader)
    cluster.start(leader)


@contextmanager
def power(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Cut the power of all servers simultaneously, discarding their unsynced writes."""
    cluster.kill(*cluster.servers)
    lost = {name: cluster.forget_unsynced(name, rng) for name in cluster.servers}
    yield f"power cut; writes lost: {lost}"
    for name in cluster.servers:
        cluster.start(name)


@contextmanager
def disk(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Restart a server under the same name with an empty data directory."""
    name = rng.choice(cluster.servers)
    cluster.kill(name)
    shutil.rmtree(cluster.directory(name))
    yield f"{name} lost its disk"
    cluster.start(name)


@contextmanager
def full(cluster: Cluster, rng: Random) -> Iterator[str]:
    """The leader's disk is full, and its process is restarted once there is room."""
    leader = cluster.leader()
    (mark := cluster.folder / f"{leader}{FULL}").touch()
    yield f"{leader} has a full disk"
    mark.unlink()
    cluster.revive()


@contextmanager
def rolling(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Stop each server with SIGTERM and start it again, one at a time."""
    for name in rng.sample(cluster.servers, len(cluster.servers)):
        cluster.stop(name)
        cluster.start(name)
        cluster.wait_until_ready()
    yield "rolling restart"


@contextmanager
def no_fsync(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Plant a mistake: the servers stop syncing, and then the power is cut."""
    (mark := cluster.folder / NO_SYNCS).touch()
    time.sleep(2)
    with power(cluster, rng) as done:
        mark.unlink()
        yield f"no syncs, then a {done}"


@contextmanager
def lag(cluster: Cluster, rng: Random) -> Iterator[str]:
    """A follower of the service receives its messages late, while its clients' reads overlap."""
    follower = rng.choice([name for name in cluster.servers if name != cluster.leader()])
    (mark := cluster.folder / f"{follower}{LAGS}").touch()
    yield f"{follower} receives its messages {DELAY} s late"
    mark.unlink()


@contextmanager
def joined_read(cluster: Cluster, rng: Random) -> Iterator[str]:
    """Plant a mistake in the service: a read joins a quorum check that began before it."""
    (mark := cluster.folder / JOINS).touch()
    with lag(cluster, rng) as done:
        yield f"reads join earlier checks, and {done}"
    mark.unlink()


FAULTS: dict[str, Fault] = {
    fault.__name__: fault
    for fault in (
        halves,
        mute,
        blackout,
        loss,
        kill,
        pause,
        stall,
        demote,
        slow,
        replace,
        power,
        disk,
        full,
        rolling,
    )
}
#: Faults that only the service supports.
SERVICE_FAULTS: dict[str, Fault] = {"lag": lag}
#: Faults that no correct store survives, which show that the checks can fail.
PLANTED: dict[str, Fault] = {"no_fsync": no_fsync, "joined_read": joined_read}
