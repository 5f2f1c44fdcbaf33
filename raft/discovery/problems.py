"""Finds the conditions that only an operator can correct."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from raft.discovery.bootstrap import BootstrapState, is_bootstrapped, missing_servers
from raft.discovery.peers import Liveness, Peer, Stage, server_name
from raft.discovery.quorum import has_quorum, responsive
from raft.raft import Raft
from raft.server.progress import ProgressState
from raft.statemachine.machine import ReplicatedStateMachine
from raft.status import Status

# Election timeouts for which a condition must last before it is reported.
_LOST_MAJORITY_AFTER: Final = 3
_NO_LEADER_AFTER: Final = 10
_REPORT_AFTER: Final = 30

_START: Final = "start the other servers, or check that their announcements arrive"
_RESTORE: Final = "stop all servers, and start a new cluster from a backup, with empty storage"


def find_problems(raft: Raft, state: BootstrapState, peers: Mapping[str, Peer]) -> Iterator[str]:
    own = peers[raft.id]
    alive = [peer for peer in peers.values() if peer.is_alive]
    for peer in alive:
        if own.expect and peer.expect not in (0, own.expect):
            yield (
                f"{peer.name!r} has expect={peer.expect}, but this server has expect={own.expect}:"
                " use the same value on both"
            )
        if peer.cluster and peer.cluster in dict(raft.configuration.predecessors):
            yield (
                f"{peer.name!r} belongs to another cluster, which a restore has replaced: stop its"
                " servers, and restart them with an empty storage and expect=0"
            )
        elif own.stage is peer.stage is Stage.MEMBER and peer.cluster != own.cluster:
            yield (
                f"{peer.name!r} belongs to another cluster: clusters cannot be merged, so stop the"
                " servers of one, and restart them with an empty storage and expect=0"
            )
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


class Watchdog:
    """Finds the conditions that are normal for a moment, but a problem if they last."""

    def __init__(self, server: ReplicatedStateMachine) -> None:
        self._server = server
        self._led_at = server.now  # when this server last knew of a leader with a quorum
        self._was_member = server.raft.id in server.raft.configuration.members
        self._blocked_since: dict[str, float] = {}

    def check(self, state: BootstrapState, peers: Mapping[str, Peer], now: float) -> list[str]:
        raft = self._server.raft
        timeout = raft.config.election_timeout
        self._led_at = max(self._led_at, now if raft.is_quiescent else raft._leader_heard_at)
        is_member = raft.id in raft.configuration.members
        if is_member and not self._was_member:  # The wait for other servers was no election.
            self._led_at = now
        self._was_member = is_member
        if raft.leader == raft.id:
            status = raft.status()
            answering = responsive(status, timeout)
            if has_quorum(status.configuration, answering):
                self._led_at = now
                return self._check_members(status, peers, now)
            restoring = sorted(
                peer.id
                for peer in status.peers
                if peer.state is ProgressState.SNAPSHOT and peer.silent_for < timeout
            )
            is_due = now >= self._led_at + _NO_LEADER_AFTER * timeout
            if is_due and has_quorum(status.configuration, answering.union(restoring)):
                return [f"no command commits until a snapshot has reached {_listed(restoring)}"]
        self._blocked_since.clear()
        if is_member:
            reason = _explain_no_leader(raft, peers, (now - self._led_at) / timeout)
        else:
            is_due = now >= self._led_at + _REPORT_AFTER * timeout
            has_halted = peers[raft.id].stage is Stage.LOOKING
            reason = explain_wait(state, peers) if is_due and not has_halted else ""
        return [reason] if reason and peers[raft.id].is_alive else []

    def _check_members(self, status: Status, peers: Mapping[str, Peer], now: float) -> list[str]:
        limit = _REPORT_AFTER * self._server.raft.config.election_timeout
        blocked, problems = {}, []
        advice = "restart it, start a replacement with expect=0, or call `remove_server`"
        for member in status.peers:
            is_restoring = member.state is ProgressState.SNAPSHOT and member.silent_for < limit
            if member.is_learner and is_restoring:
                advice = f"the learner {member.id!r} is still receiving a snapshot"
        for member in status.peers:
            is_idle = status.quiescent and member.id in peers
            if not member.is_learner and member.silent_for >= limit and not is_idle:
                problems.append(
                    f"the voter {member.id!r} is down, so the cluster tolerates fewer failures:"
                    f" {advice}"
                )
        for id_ in status.configuration.members:
            if id_ in peers and (reason := self._explain_member(status, peers[id_])):
                blocked[reason] = self._blocked_since.get(reason, now)
        self._blocked_since = blocked
        problems += (
            f"{id_!r} has halted, so it cannot become a voter: correct the problem that it reports"
            for id_, peer in peers.items()
            if peer.is_alive
            and peer.stage is Stage.LOOKING
            and id_ not in status.configuration.voters
            and not self._explain_member(status, peer)
        )
        return problems + [reason for reason, since in blocked.items() if now >= since + limit]

    def _explain_member(self, status: Status, peer: Peer) -> str:
        """Return why the autopilot would not make the change that a member needs, or ""."""
        if peer.id in status.configuration.learners:
            if self._server.may_promote(peer.id):
                return ""
            return (
                f"the learner {peer.id!r} is not known to support the active version, so it cannot"
                " vote: upgrade it"
            )
        if peer.liveness is not Liveness.LEFT:
            return ""
        return (
            f"{peer.id!r} has left, but the other voters have no quorum without it: keep it"
            " running, and restart a stopped voter or start a server with expect=0"
        )


def _explain_no_leader(raft: Raft, peers: Mapping[str, Peer], timeouts: float) -> str:
    """Return why a member has had no leader for this many election timeouts; "" if it is early."""
    if timeouts < _LOST_MAJORITY_AFTER:
        return ""
    configuration = raft.configuration
    voters = set(configuration.all_voters)
    alive = {id_ for id_, peer in peers.items() if peer.is_alive}
    names = {server_name(id_) for id_ in alive}
    lost = {id_ for id_ in voters - alive if server_name(id_) in names}
    lost |= {id_ for id_ in voters & alive if peers[id_].stage is Stage.REGRESSED}
    if not has_quorum(configuration, voters - lost):
        return (
            f"the voters {_listed(sorted(lost))} have lost their storage, so no majority remains:"
            f" {_RESTORE}"
        )
    if timeouts < _NO_LEADER_AFTER:
        return ""
    if not has_quorum(configuration, alive - lost):
        down = sorted(voters - alive - lost)
        return (
            f"the cluster has no quorum without the voters {_listed(down)}: restart or reconnect"
            f" them; if their storage is lost, {_RESTORE}"
        )
    return (
        f"the cluster has no leader, although the voters {_listed(sorted(voters & alive - lost))}"
        " are listed as alive: check that they are running, and check the transport"
    )


def explain_wait(state: BootstrapState, peers: Mapping[str, Peer]) -> str:
    """Return why a server is not a member of a cluster."""
    own = peers[state.id]
    others = (peer for peer in peers.values() if peer is not own)
    members = [peer for peer in others if is_bootstrapped({peer.id: peer})]
    if alive := [peer.id for peer in members if peer.is_alive]:
        return (
            f"the cluster of {_listed(alive)} has not added this server, and may have no quorum:"
            " restart its voters, and correct the problems that they report; if it no longer"
            " exists, delete its announcements"
        )
    if members:
        return (
            f"the servers {_listed(peer.id for peer in members)} have left, and no other member of"
            " their cluster is alive: restart its voters, or delete these announcements to form a"
            " new cluster"
        )
    if own.stage is Stage.MEMBER:
        return "no member of this server's cluster is alive: restart its voters"
    if not own.expect:
        return f"this server has expect=0, and has discovered no cluster to join: {_START}"
    found = [id_ for id_, peer in peers.items() if peer.is_alive and peer.expect == own.expect]
    if len(found) < own.expect:
        return f"this server has discovered only {len(found)} of {own.expect} servers: {_START}"
    return (
        f"the servers {_listed(found)} have not all agreed to form a cluster: correct the problems"
        " that they report, check the transport, or delete the announcements of servers that no"
        " longer exist"
    )


def _listed(ids: Iterable[str]) -> str:
    return ", ".join(map(repr, ids))
