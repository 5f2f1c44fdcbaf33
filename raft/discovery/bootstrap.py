"""The bootstrap protocol, by which new servers agree to form exactly one cluster.

Each server derives its next state from the announcements of all servers, and persists that state
before announcing it.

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

A promise also names the backup from which the cluster starts, if any. Servers with different
backups therefore never make the same promise. The ballot number of a restore also sets the
cluster's first log index; see `raft.discovery.restore`.

Source: Consul's `bootstrap_expect` for the requirements; Paxos Made Simple (2001) for ballots.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from hashlib import blake2b

import msgpack
from attrs import evolve, frozen

from raft.discovery.peers import Peer, Stage, server_name
from raft.membership.changes import MEMBERS_MAX


@frozen
class Promise:
    """A server's promise to bootstrap a cluster whose initial voters are exactly `servers`.

    Attributes:
        ballot: The ballot number, as in Paxos. Each new promise by a server has a higher number.
        servers: The sorted IDs of the initial voters, including this server.
        backup: The digest of the backup from which the cluster starts; "" if it starts empty.
    """

    ballot: int
    servers: tuple[str, ...]
    backup: str = ""

    @property
    def cluster(self) -> str:
        """The ID of the cluster that this promise would bootstrap: a hash of the promise."""
        text = " ".join((str(self.ballot), *self.servers))
        return blake2b(text.encode(), digest_size=8, key=self.backup.encode()).hexdigest()

    def fields(self) -> tuple[object, ...]:
        """Return the stored form, which has a third field only if there is a backup."""
        return (self.ballot, self.servers, *filter(None, [self.backup]))


@frozen
class BootstrapState:
    """A server's cluster ID and bootstrap promises.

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
        """The latest promise, which supersedes the earlier ones."""
        return self.promises[-1] if self.promises else None

    @property
    def kept_promise(self) -> Promise:
        """The promise whose cluster this server bootstraps, if `founds` is true."""
        return next(promise for promise in self.promises if promise.cluster == self.cluster)

    @property
    def founders(self) -> tuple[str, ...]:
        """The IDs of the initial voters; () if this server joined an existing cluster."""
        return self.kept_promise.servers if self.founds else ()

    def describe(self, expect: int, *, is_led: bool, has_regressed: bool = False) -> Peer:
        """Return what the server announces. `is_led`: whether its cluster has had a leader."""
        own = Peer(self.id, server_name(self.id), expect, Stage.NEW)
        if (promise := self.promise) is not None:
            own = own._replace(stage=Stage.PROMISED, cluster=promise.cluster, ballot=promise.ballot)
            own = own._replace(backup="" if self.cluster else promise.backup)
        if self.cluster:
            stage = Stage.MEMBER if is_led else Stage.BOOTSTRAPPING
            own = own._replace(stage=stage, cluster=self.cluster)
        return own._replace(stage=Stage.REGRESSED) if has_regressed else own

    def encode(self) -> bytes:
        promises = tuple(promise.fields() for promise in self.promises)
        return bytes(msgpack.packb((self.id, promises, self.cluster, self.founds)))

    @classmethod
    def decode(cls, data: bytes) -> BootstrapState:
        id_, promises, cluster, founds = msgpack.unpackb(data, use_list=False)
        return cls(id_, tuple(Promise(*promise) for promise in promises), cluster, founds)


def next_bootstrap_state(
    state: BootstrapState,
    expect: int,
    servers: Mapping[str, Peer],
    *,
    accept_majority: bool = False,
    backup: Callable[[], str | None] = str,
    restore_ballot: int = 0,
) -> BootstrapState | None:
    """Return the next bootstrap state that a server must persist, or None if nothing changes.

    Args:
        state: The most recently persisted state.
        expect: Number of servers needed to bootstrap a cluster; 0 if this server only joins an
            existing cluster.
        servers: All known servers by ID, including this server.
        accept_majority: Whether a majority of `expect` servers is enough.
        backup: Returns the digest of this server's backup: "" without one, and None if it is
            unusable. It is called only if enough new servers are present.
        restore_ballot: The lowest ballot number of this server's first promise for a restore.
    """
    if state.cluster or not expect:
        return None
    if is_bootstrapped(servers):
        return None  # the existing cluster's leader adds this server
    found = _complete(state, servers, backup)
    if found is not None:
        return evolve(state, cluster=found.cluster, founds=True)
    minimum = expect // 2 + 1 if accept_majority else expect
    promise = _next_promise(state, expect, minimum, servers, backup, restore_ballot)
    return None if promise is None else evolve(state, promises=(*state.promises, promise))


def is_chosen(state: BootstrapState, servers: Mapping[str, Peer]) -> bool:
    """Return whether a server with a cluster ID may start Raft in that cluster."""
    if not state.founds:
        return True
    stages = {
        id_: peer.stage
        for id_, peer in servers.items()
        if peer.cluster == state.cluster and peer.stage is not Stage.PROMISED
    }
    started = {state.id, *stages}.intersection(state.founders)
    return Stage.MEMBER in stages.values() or 2 * len(started) > len(state.founders)


def join_instead(state: BootstrapState, servers: Mapping[str, Peer]) -> BootstrapState | None:
    """Return the state in which a server whose cluster is not chosen joins an existing cluster."""
    for peer in servers.values():
        if peer.is_alive and peer.stage is Stage.MEMBER:
            return evolve(state, cluster=peer.cluster, founds=False)
    return None


def is_bootstrapped(servers: Mapping[str, Peer]) -> bool:
    """Return whether a cluster may have had a leader."""
    members = (Stage.MEMBER, Stage.REGRESSED, Stage.LOOKING)
    return any(peer.stage in members for peer in servers.values())


def missing_servers(
    state: BootstrapState, expect: int, servers: Mapping[str, Peer]
) -> tuple[str, ...] | None:
    """Return the absent servers of earlier promises, if only rule 3 prevents a new promise."""
    present = _present(expect, servers)
    if state.cluster or not 0 < expect <= len(present) or _keeps_majorities(state, present):
        return None
    needed = {id_ for promise in state.promises for id_ in promise.servers}
    return tuple(sorted(needed - {id_ for id_, peer in servers.items() if peer.is_alive}))


def _complete(
    state: BootstrapState, servers: Mapping[str, Peer], backup: Callable[[], str | None]
) -> Promise | None:
    """Return the promise whose cluster this server may bootstrap now (rule 2), or None."""
    last = state.promise
    if last is None:
        return None
    # A later promise can never complete if it includes a server that is bootstrapping an earlier
    # cluster.
    announced = {peer.id: peer.cluster for peer in _bootstrapping(servers)}
    for at, promise in enumerate(state.promises):
        elsewhere = {id_ for id_, cluster in announced.items() if cluster == promise.cluster}
        if elsewhere and all(elsewhere & set(later.servers) for later in state.promises[at + 1 :]):
            return promise
    is_agreed = all(id_ in servers and servers[id_].cluster == last.cluster for id_ in last.servers)
    # After a restart with another backup, the server makes a new promise instead.
    return last if is_agreed and backup() == last.backup else None


def _bootstrapping(servers: Mapping[str, Peer]) -> list[Peer]:
    return [peer for peer in servers.values() if peer.stage is Stage.BOOTSTRAPPING]


def _next_promise(
    state: BootstrapState,
    expect: int,
    minimum: int,
    servers: Mapping[str, Peer],
    backup: Callable[[], str | None],
    restore_ballot: int,
) -> Promise | None:
    present = _present(expect, servers)
    if state.id not in present or not minimum <= len(present) <= MEMBERS_MAX:
        return None
    if not _keeps_majorities(state, present) or (digest := backup()) is None:
        return None
    last = state.promise
    ballot = 0 if last is None else last.ballot
    others = servers.values()
    is_promised = last is not None and (last.servers, last.backup) == (present, digest)
    # `restore_ballot` keeps rising, so it applies only once, or the promises would never match.
    least = max(ballot + 1, restore_ballot if digest and not is_promised else 0)
    # If another server promised the same set with a higher ballot, adopt that ballot.
    same = [
        other.ballot
        for other in others
        if other.ballot >= least and other.cluster == Promise(other.ballot, present, digest).cluster
    ]
    if same:
        return Promise(max(same), present, digest)
    if is_promised:
        return None
    return Promise(max([least, *(other.ballot + 1 for other in others)]), present, digest)


def _present(expect: int, servers: Mapping[str, Peer]) -> tuple[str, ...]:
    """Return the IDs of the live servers that have no cluster yet and the same `expect` setting."""
    free = (Stage.NEW, Stage.PROMISED)
    return tuple(
        id_
        for id_, peer in sorted(servers.items())
        if peer.is_alive and peer.stage in free and peer.expect == expect
    )


def _keeps_majorities(state: BootstrapState, present: tuple[str, ...]) -> bool:
    """Return whether a promise to `present` satisfies rule 3."""
    return all(
        2 * len(set(promise.servers) & set(present)) > len(promise.servers)
        for promise in state.promises
    )
