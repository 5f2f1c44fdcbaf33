"""How servers that have never belonged to a cluster found one together, once.

Owns the rules; knows neither time nor network. Each server reads the tags of all others. From them
follows what it has to write to its disk next, before it announces that in its own tag.

Servers that have met pledge to found a cluster with each other. When all of a set have given the
same pledge, each of them begins Raft with that very configuration, and a majority elects the first
leader. If a server comes or goes before that, they pledge again, under a higher ballot. That there
is never a second cluster with any of them follows from three rules:

1. A server's ballots only rise, and a server that has begun to found never pledges again.
2. A cluster is founded only if each server of its set has pledged to it. A server returns to an
   earlier pledge only if each later one needs a server that founds that earlier cluster already.
3. A new pledge has to include a majority of each set that its server has pledged to before.

Proof: assume that two clusters with a common server both get a leader, and let the first be that
with the lower ballot. The common servers pledged to both (2), to the first one first (1), and none
returned, as the second one was complete. So none of them began to found the first; they are a
majority of it (3), so that it can't have elected a leader.

Two sets without a common server can't know of each other as long as they have not met: expect
more than half of the servers that are started.

A server may also accept a mere majority of `expect`, as etcd and ZooKeeper do. The three rules do
not depend on the size of a set, and any two majorities of `expect` servers intersect.

Source: Consul's `bootstrap_expect` for the task; Paxos made simple (2001) for ballots.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b

from attrs import evolve, frozen

from shoal.node.cluster.server_tag import ServerInfo, ServerTag, Stage


@frozen
class Promise:
    """A server's promise to found a cluster with exactly these servers.

    Attributes:
        ballot: Higher than in all earlier pledges of the server.
        servers: The ids of all founders, its own included, sorted.
    """

    ballot: int
    servers: tuple[str, ...]

    @property
    def cluster(self) -> str:
        """The name of the cluster that these servers would found."""
        text = " ".join((str(self.ballot), *self.servers))
        return blake2b(text.encode(), digest_size=8).hexdigest()


@frozen
class BootstrapState:
    """A server's cluster and pledges; they are on its disk before it announces them.

    Attributes:
        id: The server's id.
        pledges: All its pledges, by rising ballots.
        cluster: The cluster that it belongs to, for good; "" if there is none.
        founds: Whether it is one of that cluster's founders.
    """

    id: str
    pledges: tuple[Promise, ...] = ()
    cluster: str = ""
    founds: bool = False

    @property
    def pledge(self) -> Promise | None:
        """The last pledge, which replaces the earlier ones; None if there is none."""
        return self.pledges[-1] if self.pledges else None

    @property
    def founders(self) -> tuple[str, ...]:
        """The ids of its cluster's founders; () if it has joined the cluster."""
        if not self.founds:
            return ()
        return next(pledge.servers for pledge in self.pledges if pledge.cluster == self.cluster)

    def describe(self, port: int, expect: int, *, is_led: bool) -> ServerTag:
        """Return what the server announces in its tag.

        Args:
            port: The port that serves the store.
            expect: How many servers found a cluster.
            is_led: Whether its cluster has had a leader.
        """
        pledge = self.pledge
        ballot = 0 if pledge is None else pledge.ballot
        if self.cluster:
            stage = Stage.MEMBER if is_led else Stage.FOUNDING
            return ServerTag(self.id, port, expect, stage, self.cluster, ballot)
        if pledge is None:
            return ServerTag(self.id, port, expect, Stage.NEW)
        return ServerTag(self.id, port, expect, Stage.PLEDGED, pledge.cluster, ballot)


def next_bootstrap_state(
    memory: BootstrapState,
    expect: int,
    servers: Mapping[str, ServerInfo],
    *,
    accept_majority: bool = False,
) -> BootstrapState | None:
    """Return what a server has to write to its disk next, or None if it has to wait.

    Args:
        memory: What it wrote last.
        expect: How many servers found a cluster; 0 if this one only joins.
        servers: All known servers, itself included, by their ids.
        accept_majority: Whether a majority of `expect` servers is enough.
    """
    if memory.cluster or not expect:
        return None
    if is_bootstrapped(servers):
        return None  # its leader adds us
    found = _complete(memory, servers)
    if found is not None:
        return evolve(memory, cluster=found.cluster, founds=True)
    minimum = expect // 2 + 1 if accept_majority else expect
    pledge = _next_promise(memory, expect, minimum, servers)
    return None if pledge is None else evolve(memory, pledges=(*memory.pledges, pledge))


def is_bootstrapped(servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether there is a cluster already."""
    members = (Stage.MEMBER, Stage.REGRESSED, Stage.LOOKING)
    return any(known.server.stage in members for known in servers.values())


def is_stuck(memory: BootstrapState, expect: int, servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether enough servers are present, but too few that we pledged to before."""
    present = _present(expect, servers)
    return (
        not memory.cluster
        and len(present) >= expect > 0
        and not _takes_along_majorities(memory, present)
    )


def _complete(memory: BootstrapState, servers: Mapping[str, ServerInfo]) -> Promise | None:
    """Return the pledge that all its servers have given, or None."""
    last = memory.pledge
    if last is None:
        return None
    present = [servers[id_].server for id_ in last.servers if id_ in servers]
    if len(present) == len(last.servers) and all(
        server.cluster == last.cluster for server in present
    ):
        return last
    # A later pledge that needs a founder of an earlier cluster can never be complete.
    founding = {known.server.id: known.server.cluster for known in _founders(servers)}
    for at, pledge in enumerate(memory.pledges):
        elsewhere = {id_ for id_, cluster in founding.items() if cluster == pledge.cluster}
        if elsewhere and all(elsewhere & set(later.servers) for later in memory.pledges[at + 1 :]):
            return pledge
    return None


def _founders(servers: Mapping[str, ServerInfo]) -> list[ServerInfo]:
    return [known for known in servers.values() if known.server.stage is Stage.FOUNDING]


def _next_promise(
    memory: BootstrapState, expect: int, minimum: int, servers: Mapping[str, ServerInfo]
) -> Promise | None:
    """Return the pledge to give now, or None."""
    present = _present(expect, servers)
    if len(present) < minimum or not _takes_along_majorities(memory, present):
        return None
    last = memory.pledge
    ballot = 0 if last is None else last.ballot
    others = [known.server for known in servers.values()]
    # If another server pledged to the same set under a higher ballot, take over its ballot.
    same = [
        other.ballot
        for other in others
        if other.ballot > ballot and other.cluster == Promise(other.ballot, present).cluster
    ]
    if same:
        return Promise(max(same), present)
    if last is not None and last.servers == present:
        return None
    return Promise(max([ballot, *(other.ballot for other in others)]) + 1, present)


def _present(expect: int, servers: Mapping[str, ServerInfo]) -> tuple[str, ...]:
    """Return the ids of living servers without a cluster that have the same `expect` as we."""
    free = (Stage.NEW, Stage.PLEDGED)
    return tuple(
        id_
        for id_, known in sorted(servers.items())
        if known.is_alive and known.server.stage in free and known.server.expect == expect
    )


def _takes_along_majorities(memory: BootstrapState, present: tuple[str, ...]) -> bool:
    """Return whether a majority of each set that we pledged to is among those present."""
    return all(
        2 * len(set(pledge.servers) & set(present)) > len(pledge.servers)
        for pledge in memory.pledges
    )
