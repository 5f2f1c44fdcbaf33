"""The bootstrap protocol, by which new servers agree to form exactly one cluster.

The functions in this module read no clock and do no network I/O. Each server reads the gossip tags
of all other servers and derives its next state. The server persists that state before advertising
it in its own tag.

Servers that have discovered each other promise to bootstrap a cluster together. A promise names a
set of servers. When all servers in that set have made the same promise, each starts Raft with
exactly those servers as voters, and a majority elects the first leader. If a server appears or
disappears before all promises match, the servers make a new promise with a higher ballot number.
Three rules ensure that no server is part of two clusters:

1. A server's ballot numbers only increase. A server makes no new promise after it has started to
   bootstrap.
2. A cluster is bootstrapped only if each of its initial voters has promised to bootstrap that
   cluster. A server may go back to an earlier promise and bootstrap that promise's cluster. To do
   so, each of the server's later promises must name a server that is already bootstrapping that
   cluster.
3. A server's new promise must name a majority of the servers in each of its earlier promises.

Proof: assume that two clusters with a common server both elect a leader. Let A be the cluster with
the lower ballot number, and let B be the other cluster. The common servers promised both A and B
(rule 2), in that order (rule 1). None of them started to bootstrap A before promising B (rule 1).
After promising B, a common server could start to bootstrap A only if another common server had
already started (rule 2), so none can be the first to start. No common server therefore bootstraps
A. The common servers are a majority of A (rule 3), so A cannot have elected a leader.

A cluster is chosen once a majority of its initial voters has started to bootstrap it: rules 1 and 3
then exclude every later promise. A server writes no Raft state until its cluster is chosen. If the
others form a cluster without it, for example because it crashed, it therefore has no log or vote to
discard, and joins them like a new server.

`expect` is the number of servers needed to bootstrap, and must be more than half of the servers
that are started. Otherwise, two disjoint sets of servers that have not discovered each other could
each form a cluster.

A server may also be configured to bootstrap with only a majority of `expect` servers, as etcd and
ZooKeeper do. The three rules hold for any number of servers in a promise, and any two majorities of
`expect` servers intersect.

Source: Consul's `bootstrap_expect` for the requirements; Paxos Made Simple (2001) for ballots.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b

from attrs import evolve, frozen

from shoal.node.cluster.server_tag import ServerInfo, ServerTag, Stage


@frozen
class Promise:
    """A server's promise to bootstrap a cluster whose initial voters are exactly `servers`.

    Attributes:
        ballot: The ballot number, as in Paxos. Each new promise by a server has a higher number.
        servers: The sorted IDs of the initial voters, including this server.
    """

    ballot: int
    servers: tuple[str, ...]

    @property
    def cluster(self) -> str:
        """The ID of the cluster that this promise would bootstrap: a hash of the promise."""
        text = " ".join((str(self.ballot), *self.servers))
        return blake2b(text.encode(), digest_size=8).hexdigest()


@frozen
class BootstrapState:
    """A server's cluster ID and bootstrap promises.

    A bootstrap promise is the server's agreement to form a new cluster with a specific set of
    servers. The server saves this state to disk before advertising the state through gossip.

    Attributes:
        id: The server's ID.
        promises: All bootstrap promises that the server has made, in ascending ballot order.
        cluster: The ID of the cluster to which the server belongs; "" if there is none.
        founds: Whether the server is one of that cluster's initial voters.
    """

    id: str
    promises: tuple[Promise, ...] = ()
    cluster: str = ""
    founds: bool = False

    @property
    def promise(self) -> Promise | None:
        """This server's latest bootstrap promise, or None if the server has made no promise.

        A promise is a commitment to bootstrap a cluster with a given set of servers. The latest
        promise supersedes the earlier promises.
        """
        return self.promises[-1] if self.promises else None

    @property
    def founders(self) -> tuple[str, ...]:
        """The IDs of the initial voters; () if this server joined an existing cluster."""
        if not self.founds:
            return ()
        return next(promise.servers for promise in self.promises if promise.cluster == self.cluster)

    def describe(self, port: int, expect: int, *, is_led: bool) -> ServerTag:
        """Return the gossip tag that advertises this server's ID, port and bootstrap progress.

        Args:
            port: The port on which this server accepts store connections.
            expect: Number of servers needed to bootstrap a cluster.
            is_led: Whether the server's cluster has had a leader.
        """
        promise = self.promise
        ballot = 0 if promise is None else promise.ballot
        if self.cluster:
            stage = Stage.MEMBER if is_led else Stage.BOOTSTRAPPING
            return ServerTag(self.id, port, expect, stage, self.cluster, ballot)
        if promise is None:
            return ServerTag(self.id, port, expect, Stage.NEW)
        return ServerTag(self.id, port, expect, Stage.PROMISED, promise.cluster, ballot)


def next_bootstrap_state(
    memory: BootstrapState,
    expect: int,
    servers: Mapping[str, ServerInfo],
    *,
    accept_majority: bool = False,
) -> BootstrapState | None:
    """Return the next bootstrap state that a server must persist, or None if nothing changes.

    The state records the server's progress in forming a new cluster with the other servers.

    Args:
        memory: The most recently persisted state.
        expect: Number of servers needed to bootstrap a cluster; 0 if this server only joins an
            existing cluster.
        servers: All known servers by ID, including this server.
        accept_majority: Whether a majority of `expect` servers is enough.
    """
    if memory.cluster or not expect:
        return None
    if is_bootstrapped(servers):
        return None  # the existing cluster's leader adds this server
    found = _complete(memory, servers)
    if found is not None:
        return evolve(memory, cluster=found.cluster, founds=True)
    minimum = expect // 2 + 1 if accept_majority else expect
    promise = _next_promise(memory, expect, minimum, servers)
    return None if promise is None else evolve(memory, promises=(*memory.promises, promise))


def is_chosen(memory: BootstrapState, servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether a server with a cluster ID may start Raft in that cluster."""
    if not memory.founds:
        return True
    stages = {
        id_: known.server.stage
        for id_, known in servers.items()
        if known.server.cluster == memory.cluster and known.server.stage is not Stage.PROMISED
    }
    started = {memory.id, *stages}.intersection(memory.founders)
    return Stage.MEMBER in stages.values() or 2 * len(started) > len(memory.founders)


def join_instead(
    memory: BootstrapState, servers: Mapping[str, ServerInfo]
) -> BootstrapState | None:
    """Return the state in which a server whose cluster is not chosen joins an existing cluster."""
    for known in servers.values():
        if known.is_alive and known.server.stage is Stage.MEMBER:
            return evolve(memory, cluster=known.server.cluster, founds=False)
    return None


def is_bootstrapped(servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether the known servers show that a cluster already exists.

    A cluster is assumed to exist if the stage of any server is `MEMBER`, `REGRESSED` or `LOOKING`.
    A `LOOKING` server is checking whether a copy of its data directory is in use, or has found such
    a copy. A `BOOTSTRAPPING` server does not count, because its cluster is not yet known to have
    had a leader.
    """
    members = (Stage.MEMBER, Stage.REGRESSED, Stage.LOOKING)
    return any(known.server.stage in members for known in servers.values())


def is_stuck(memory: BootstrapState, expect: int, servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether bootstrap is blocked because servers named in an earlier promise are missing.

    A promise names a set of servers with which this server has agreed to bootstrap a cluster. A new
    promise must include a majority of the servers in each earlier promise (rule 3 in the module
    docstring). The result is True if at least `expect` live servers are ready to bootstrap, but
    those servers do not include such a majority.
    """
    present = _present(expect, servers)
    return (
        not memory.cluster
        and len(present) >= expect > 0
        and not _takes_along_majorities(memory, present)
    )


def _complete(memory: BootstrapState, servers: Mapping[str, ServerInfo]) -> Promise | None:
    """Return the promise whose cluster this server may bootstrap now; None if there is none.

    A promise is a server's commitment to bootstrap a cluster with a given set of servers. Return
    this server's latest promise if every server in its set has made the same promise.

    Otherwise, return an earlier promise of this server that meets both of these conditions:

    - At least one server is already bootstrapping that promise's cluster.
    - Every later promise includes such a server, so no later promise can lead to a cluster.
    """
    last = memory.promise
    if last is None:
        return None
    present = [servers[id_].server for id_ in last.servers if id_ in servers]
    if len(present) == len(last.servers) and all(
        server.cluster == last.cluster for server in present
    ):
        return last
    # A later promise can never complete if it includes a server that is bootstrapping an earlier
    # cluster.
    announced = {known.server.id: known.server.cluster for known in _bootstrapping(servers)}
    for at, promise in enumerate(memory.promises):
        elsewhere = {id_ for id_, cluster in announced.items() if cluster == promise.cluster}
        if elsewhere and all(elsewhere & set(later.servers) for later in memory.promises[at + 1 :]):
            return promise
    return None


def _bootstrapping(servers: Mapping[str, ServerInfo]) -> list[ServerInfo]:
    return [known for known in servers.values() if known.server.stage is Stage.BOOTSTRAPPING]


def _next_promise(
    memory: BootstrapState, expect: int, minimum: int, servers: Mapping[str, ServerInfo]
) -> Promise | None:
    """Return the new bootstrap promise that this server should make now, or None.

    A promise is a server's commitment to bootstrap a cluster with a given set of servers.
    """
    present = _present(expect, servers)
    if len(present) < minimum or not _takes_along_majorities(memory, present):
        return None
    last = memory.promise
    ballot = 0 if last is None else last.ballot
    others = [known.server for known in servers.values()]
    # If another server promised the same set with a higher ballot, adopt that ballot.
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
    """Return the IDs of the live servers that have no cluster yet and the same `expect` setting."""
    free = (Stage.NEW, Stage.PROMISED)
    return tuple(
        id_
        for id_, known in sorted(servers.items())
        if known.is_alive and known.server.stage in free and known.server.expect == expect
    )


def _takes_along_majorities(memory: BootstrapState, present: tuple[str, ...]) -> bool:
    """Return whether `present` includes a majority of the servers in each earlier promise.

    A promise is this server's agreement to bootstrap a cluster with a particular set of servers.
    `present` holds the IDs of the servers for a new promise.
    """
    return all(
        2 * len(set(promise.servers) & set(present)) > len(promise.servers)
        for promise in memory.promises
    )
