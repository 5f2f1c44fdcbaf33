"""An immutable view of a server's state, for monitoring.

Source: etcd-io/raft status.go.
"""

from __future__ import annotations

from attrs import frozen

from raft.membership.configuration import Configuration
from raft.membership.quorum import majority
from raft.outputs import Role
from raft.server.core import Core
from raft.server.leading import Leader
from raft.server.progress import PROBE, SNAPSHOT, Progress, ProgressState


@frozen
class PeerStatus:
    """A leader's view of one other member.

    Attributes:
        id: The member's server ID.
        match: The last index up to which the member's durable log is known to match the leader's.
        next: Index of the next entry to send.
        state: The replication state: probe, replicate or snapshot.
        inflight: Number of unacknowledged messages with entries; 0 unless `state` is replicate.
        inflight_size: Total size of the entries in the unacknowledged messages, in bytes.
        silent_for: Seconds since the member's last response. The value starts from 0 when the
            leader is elected or the member is added. The value is also reset when an idle
            (quiescent) leader resumes heartbeats, unless the member was reported as unreachable.
        is_learner: Whether the member is a learner.
        waiting_for: Why replication to the member is paused; "" if it is not paused.
        regressed: Whether the member has lost log entries that it had acknowledged, and therefore
            does not vote.
        priority: The election priority (`Config.priority`) that the member reported.
        stalled_for: Seconds since the member last acknowledged new entries or a snapshot chunk.
        losses: How often the entries after `match` were lost on their way to the member.
        snapshot_rejected: Whether replication is paused because the member rejected a snapshot.
    """

    id: str
    match: int
    next: int
    state: ProgressState
    inflight: int
    inflight_size: int
    silent_for: float
    is_learner: bool
    waiting_for: str
    regressed: bool = False
    priority: int = 0
    stalled_for: float = 0.0
    losses: int = 0
    snapshot_rejected: bool = False


@frozen
class Status:
    """An immutable copy of one Raft server's state at one moment.

    Attributes:
        id: The server's ID.
        role: Follower, pre-candidate, candidate or leader.
        term: The current term.
        voted_for: The server's recorded vote in `term` (a server ID), or None.
        leader: The leader, or None if the leader is unknown.
        commit_index: The highest index that is known to be committed.
        applied_index: The index of the last committed entry that `Raft.poll` has delivered to the
            application, either as an entry or as part of a snapshot.
        durable_index: The last index that is durable on this server.
        first_index: Index of the first entry in memory.
        last_index: Index of the last entry.
        snapshot_index: Last index that the last snapshot covers; 0 if there is no snapshot.
        configuration: The current configuration.
        configuration_index: Index of the entry that contains `configuration`.
        regressed: Whether the server has lost log entries that it had acknowledged, and therefore
            must not vote.
        quiescent: Whether the server has stopped its heartbeats and timers because the Raft group
            is idle.
        transferee: The target of a pending leadership transfer that this server started as leader,
            or None.
        peers: The other members, sorted by ID; empty unless the server is the leader.
        last_term: Term of the last entry. The log with the highest `(last_term, last_index)` is the
            most up-to-date.
    """

    id: str
    role: Role
    term: int
    voted_for: str | None
    leader: str | None
    commit_index: int
    applied_index: int
    durable_index: int
    first_index: int
    last_index: int
    snapshot_index: int
    configuration: Configuration
    configuration_index: int
    regressed: bool
    quiescent: bool
    transferee: str | None
    peers: tuple[PeerStatus, ...]
    last_term: int = 0

    def keeps_quorum(self, *, without: str, within: float) -> bool:
        """Return whether a majority of the voters would be live after the removal of one server.

        Only a leader's status has the answer. A follower is live if it has acknowledged entries
        from this leader, has not lost them, and has responded in the last `within` seconds.

        Args:
            without: The ID of the server to remove.
            within: For example, `Config.election_timeout`.
        """
        live = {self.id} | {
            peer.id
            for peer in self.peers
            if peer.match and not peer.regressed and peer.silent_for < within
        }
        voters = set(self.configuration.voters) - {without}
        return len(voters & live) >= majority(len(voters))


def peer_statuses(core: Core, leader: Leader | None) -> tuple[PeerStatus, ...]:
    """Return the status of each other member; empty unless this server is the leader."""
    if leader is None:
        return ()
    return tuple(
        PeerStatus(
            peer.id,
            peer.match,
            peer.next,
            peer.state,
            len(peer.ends),
            peer.inflight_size,
            core.now - peer.heard_at,
            peer.id not in core.configuration.all_voters,
            _waiting_for(core, peer),
            peer.is_regressed,
            peer.priority,
            core.now - peer.advanced_at,
            peer.losses,
            _has_rejected_snapshot(peer) and not _is_silent(core, peer),
        )
        for peer in leader.replication.peers.values()
    )


def _is_silent(core: Core, peer: Progress) -> bool:
    is_overdue = core.now - peer.heard_at >= core.config.election_timeout
    return is_overdue and (not core.quiescent or peer.id in core.down)


def _has_rejected_snapshot(peer: Progress) -> bool:
    return peer.rejected_size is not None and not (peer.state is SNAPSHOT and peer.sending.acked)


def _waiting_for(core: Core, peer: Progress) -> str:  # noqa: PLR0911  # one for each cause
    """Return why replication to a member is paused, or "" if it is not paused."""
    config = core.config
    if _is_silent(core, peer):
        return "the member has not responded within the election timeout"
    if _has_rejected_snapshot(peer):
        return (
            f"the member rejected a snapshot of {peer.rejected_size} bytes as too large "
            "(Config.snapshot_size_max) or damaged"
        )
    if peer.state is SNAPSHOT:
        return (
            f"the member has acknowledged {peer.sending.acked} of {peer.sending.size} bytes of a "
            "snapshot"
        )
    if peer.state is PROBE and peer.paused:
        return "the member has not yet responded to a probe"
    if len(peer.ends) >= config.inflight_messages_max:
        return "too many messages are in flight (Config.inflight_messages_max)"
    if peer.inflight_size >= config.inflight_size_max:
        return "too many bytes are in flight (Config.inflight_size_max)"
    return ""
