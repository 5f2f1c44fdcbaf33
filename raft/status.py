"""The state of a machine as one immutable value, for monitoring.

Owns the shapes and the words for why a follower does not advance. Knows nothing of rules.

Source: etcd-io/raft status.go.
"""

from __future__ import annotations

from attrs import frozen

from raft.membership.configuration import Configuration
from raft.outputs import Role
from raft.server.core import Core
from raft.server.leading import Leader
from raft.server.progress import PROBE, SNAPSHOT, Progress, ProgressState


@frozen
class PeerStatus:
    """A leader's view of one other member.

    Attributes:
        id: The member.
        match: Up to here its durable log is the leader's.
        next: Index of the next entry to send.
        state: How entries are sent.
        inflight: How many messages with entries are unanswered.
        inflight_size: Bytes of entries in them.
        silent_for: Seconds since it was last heard.
        is_learner: Whether it has no vote.
        waiting_for: Why it gets no entries right now; "" if nothing holds them up.
        regressed: Whether the member lost acknowledged entries and does not vote.
        priority: The priority that the member reported.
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


@frozen
class Status:
    """One server's state, as a value.

    Attributes:
        id: The server.
        role: Follower, pre-candidate, candidate or leader.
        term: Latest term it has been in.
        voted_for: The server that it voted for in that term, or None.
        leader: The leader, or None if it knows none.
        commit_index: Up to where its log is known to be committed.
        applied_index: The last index that `poll` has returned to the application.
        durable_index: Up to where the log is on disk.
        first_index: First entry in memory.
        last_index: Last entry.
        snapshot_index: Last index that the last snapshot covers; 0 without one.
        configuration: The configuration in force.
        configuration_index: Index of the entry with that configuration.
        regressed: Whether it lost entries and may not vote.
        quiescent: Whether the group sleeps.
        transferee: The server that leadership is being transferred to, or None.
        peers: The other members in order of ids; only a leader knows them.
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


def peer_statuses(core: Core, leader: Leader | None) -> tuple[PeerStatus, ...]:
    """Return the status of each other member; only a leader has any."""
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
        )
        for peer in leader.replication.peers.values()
    )


def _waiting_for(core: Core, peer: Progress) -> str:  # noqa: PLR0911  # one for each cause
    """Return why a member gets no entries right now."""
    config = core.config
    is_silent = core.now - peer.heard_at >= config.election_timeout
    if is_silent and (not core.quiescent or peer.id in core.down):
        return "it is not heard"
    if peer.rejected_size is not None and not (peer.state is SNAPSHOT and peer.sending.acked):
        return (
            f"it rejected a snapshot of {peer.rejected_size} bytes as too large"
            " (Config.snapshot_size_max) or damaged"
        )
    if peer.state is SNAPSHOT:
        return f"{peer.sending.acked} of {peer.sending.size} bytes of a snapshot are there"
    if peer.state is PROBE and peer.paused:
        return "the answer to a probe"
    if len(peer.ends) >= config.inflight_messages_max:
        return "answers: too many messages are under way"
    if peer.inflight_size >= config.inflight_size_max:
        return "answers: too many bytes are under way"
    return ""
