"""Finds the conditions that only an operator can correct."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from raft.discovery.bootstrap import BootstrapState, is_bootstrapped, missing_servers
from raft.discovery.peers import Peer, Stage, server_name
from raft.raft import Raft


def find_problems(raft: Raft, state: BootstrapState, peers: Mapping[str, Peer]) -> Iterator[str]:
    own = peers[raft.id]
    alive = [peer for peer in peers.values() if peer.is_alive]
    for peer in alive:
        if own.expect and peer.expect not in (0, own.expect):
            yield (
                f"{peer.name!r} has expect={peer.expect}, but this server has expect={own.expect}:"
                " use the same value on both"
            )
        if own.stage is peer.stage is Stage.MEMBER and peer.cluster != own.cluster:
            yield f"{peer.name!r} belongs to another cluster: clusters cannot be merged"
    if 0 < 2 * own.expect <= len({peer.name for peer in alive if peer.expect == own.expect}):
        yield (
            f"{2 * own.expect} or more servers have expect={own.expect}, enough to form two"
            " clusters: start additional servers with expect=0"
        )
    if not is_bootstrapped(peers) and (missing := missing_servers(state, own.expect, peers)):
        yield (
            f"this server promised to form a cluster with the absent servers {_listed(missing)}:"
            " if they never return, restart it with an empty storage"
        )
    voters, names = raft.configuration.voters, {peer.name for peer in alive}
    emptied = [id_ for id_ in voters if id_ not in peers and server_name(id_) in names]
    if raft.leader is None and 0 < len(voters) <= 2 * len(emptied):
        yield (
            f"the voters {_listed(emptied)} have lost their storage, so no majority remains:"
            " if no leader appears, start a new cluster from a backup"
        )


def explain_wait(state: BootstrapState, peers: Mapping[str, Peer]) -> str:
    """Return why a server has no cluster."""
    own = peers[state.id]
    advice = "check the transport, or delete the announcements of servers that no longer exist"
    if members := [id_ for id_, peer in peers.items() if is_bootstrapped({id_: peer})]:
        return f"the cluster of {_listed(members)} has not added this server: {advice}"
    if not own.expect:
        return "this server has expect=0, and has discovered no cluster to join"
    found = [id_ for id_, peer in peers.items() if peer.is_alive and peer.expect == own.expect]
    if len(found) < own.expect:
        return f"this server has discovered only {len(found)} of {own.expect} servers"
    return f"the servers {_listed(found)} have not all agreed to form a cluster: {advice}"


def _listed(ids: Iterable[str]) -> str:
    return ", ".join(map(repr, ids))
