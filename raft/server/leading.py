"""A leader's handling of proposals, membership changes, timers, transfers and quiescence.

`Leader` holds a leader's replication progress, timers and lease. A new `Leader` is created for each
term that this server wins, so none of that state carries over to a later term.

Source: Raft paper 5.2 and 8; dissertation 3.10, 4.1 to 4.3 and 6.2.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from attrs import evolve

from raft.arguments import Time
from raft.config import Config
from raft.entries import LogId
from raft.errors import ChangePending, ConfigurationMismatch, Drop, ProposalDropped, TransferRefused
from raft.membership.changes import Change
from raft.membership.quorum import quorum_reached
from raft.messages import Heartbeat, HeartbeatResponse, TimeoutNow
from raft.outputs import BacklogDrained, Cause, QuiescenceChanged, TransferOutcome
from raft.server.applying import Applying
from raft.server.core import Core
from raft.server.durability import Durability
from raft.server.progress import PROBE, REPLICATE, Progress
from raft.server.replication import Replication
from raft.server.rounds import Rounds
from raft.server.succession import DiskWatch, Preference
from raft.server.transfer import Transfer


class Leader:
    """A leader's state for one term, from the election until the server steps down.

    Attributes:
        first_index: Index of the no-op entry that begins the term.
        replication: Replicates the log to the followers.
        rounds: Tracks which rounds of heartbeats a quorum has acknowledged, and derives the leader
            lease from those rounds.
        stamp: If set, adds the current time to the payloads that are about to be appended.
    """

    def __init__(
        self,
        core: Core,
        durability: Durability,
        applying: Applying,
        *,
        transfer: Transfer,
        step_down: Callable[[Cause], None],
        confirmed: Callable[[int], None],
    ) -> None:
        self._core = core
        self._durability = durability
        self._transfer = transfer
        self._step_down = step_down
        self.replication = Replication(core, durability, applying, transfer)
        self._heartbeat_due = core.now + core.config.heartbeat_interval
        self._quorum_due = core.now + core.config.election_timeout
        self.rounds = Rounds(core, self.replication, confirmed)
        self.stamp: Callable[[tuple[bytes, ...], float], tuple[bytes, ...]] | None = None
        self._disk = DiskWatch(core, durability)
        self._preference = Preference(core)
        # Last index and size of each batch of proposals that is not applied yet, because it waits
        # for a quorum or for the local disk.
        self._backlog: deque[tuple[int, int]] = deque()
        self._backlog_size = 0
        self._dropping = False
        # The log at the beginning of the term may contain a change that has not taken effect yet.
        self._pending_change_index = core.log.last_index
        # A new leader commits entries of earlier terms by committing one of its own term (paper 8).
        self.first_index = core.log.append_mark(core.term)
        durability.changed()
        self.replication.nudge_all()

    # --- proposals

    def propose(self, payloads: tuple[bytes, ...], size: int, now: Time) -> int:
        """Append and replicate `payloads`, of `size` bytes in total; return the first index.

        `_check_room` may raise `ProposalDropped`, but its limits do not apply to an empty backlog.
        """
        core, log = self._core, self._core.log
        if core.applied < log.last_index or self._transfer.to is not None:
            self._check_room(len(payloads), size)
        if now != core.now:
            core.clock(now)
        if self.stamp is not None:
            payloads = self.stamp(payloads, core.now)
            size = sum(map(len, payloads))
        first = log.append(core.term, payloads, size).first_index
        core.stats.proposed += len(payloads)
        self._appended(size)
        return first

    @property
    def backlog_size(self) -> int:
        """The total size of the proposals that are not yet applied."""
        return self._backlog_size

    def _check_room(self, count: int, size: int) -> None:
        """Raise `ProposalDropped` unless `count` entries totalling `size` bytes can be added."""
        self._check_no_transfer()
        core, config = self._core, self._core.config
        waiting, waiting_size = core.log.last_index - core.applied, self._backlog_size
        if waiting + count > config.uncommitted_entries_max or (
            waiting_size and size and waiting_size + size > config.uncommitted_size_max
        ):
            self._dropping = True
            disk_behind = self._durability.index < core.commit
            raise ProposalDropped(Drop.DISK_BEHIND if disk_behind else Drop.BACKLOG_FULL, core.id)

    def _report_room(self) -> None:
        """Emit `BacklogDrained` if the leader can accept proposals again."""
        core, config = self._core, self._core.config
        waiting = core.log.last_index - core.applied
        if waiting < config.uncommitted_entries_max and (
            self._backlog_size < config.uncommitted_size_max
        ):
            self._dropping = False
            core.emit(BacklogDrained())

    def _check_no_transfer(self) -> None:
        if self._transfer.to is not None:
            raise ProposalDropped(Drop.TRANSFERRING, self._transfer.to)

    def _appended(self, size: int) -> None:
        """Schedule the disk write and replication of new log entries, which total `size` bytes."""
        self._backlog_size += size
        self._backlog.append((self._core.log.last_index, size))
        self._durability.changed(size)
        self.replication.nudge_all()

    # --- changes of the configuration

    def change(self, change: Change, expected_index: int | None, now: Time) -> LogId:
        """Append the configuration that results from a change; see `Raft.change` for the errors."""
        core = self._core
        self._check_no_transfer()
        if self._pending_change_index > core.applied:
            raise ChangePending(self._pending_change_index)
        if expected_index is not None and expected_index != core.configuration_index:
            raise ConfigurationMismatch(expected_index, core.configuration_index)
        current = evolve(core.configuration, cluster_id=core.cluster_id)
        configuration = current.successor(change, reuse_ids=core.config.reuse_ids)
        core.clock(now)
        index = core.log.append_mark(core.term, configuration, change.context)
        self._pending_change_index = index
        self._appended(0)
        return LogId(core.term, index)

    def on_applied(self) -> None:
        """Remove applied entries from the backlog, and leave a joint configuration when due."""
        backlog, core = self._backlog, self._core
        while backlog and backlog[0][0] <= core.applied:
            self._backlog_size -= backlog.popleft()[1]
        if self._dropping:
            self._report_room()
        if core.configuration.auto_leave and core.applied >= self._pending_change_index:
            self._leave_joint()

    def _leave_joint(self) -> None:
        """Propose the entry that ends joint consensus, unless leadership is being transferred."""
        if self._transfer.to is None:
            self.change(Change.leave_joint(), None, self._core.now)

    def on_configuration(self) -> None:
        """Handle a membership change; step down if this server is now a non-voter or a witness."""
        core, replication = self._core, self.replication
        replication.update_members(core.log.last_index + 1)
        if not core.configuration.is_electable(core.id):
            self._leave()
            return
        transferee = self._transfer.to
        if transferee is not None and not core.configuration.is_electable(transferee):
            self._transfer.end(TransferOutcome.REMOVED)
        replication.try_commit()
        replication.nudge_all()
        self.rounds.confirm()

    def _leave(self) -> None:
        """Step down because the new configuration removes or demotes this server.

        A follower is asked to campaign immediately, so that the cluster need not wait for an
        election timeout.
        """
        core, peers = self._core, self.replication.peers.values()
        for peer in peers:
            if min(peer.match, core.commit) > peer.sent_commit:
                core.send(self.replication.heartbeat(peer, 0))
        # `_heirs` is never empty here: every configuration has a voter that is not a witness.
        self._ask_to_take_over(self._heirs())
        self._step_down(Cause.REMOVED)

    def _ask_to_take_over(self, heirs: list[Progress]) -> None:
        """Ask one of the followers in `heirs` to campaign immediately.

        That follower is first sent its remaining entries. It may need them to win, because a server
        votes only for a candidate whose log is at least as up to date as its own.
        """
        heir = max(heirs, key=lambda peer: peer.next)
        self.replication.flush(heir)
        self._core.send(TimeoutNow(heir.id, self._core.id, self._core.term, heir.next - 1))

    def _heirs(self) -> list[Progress]:
        """Return the followers that can become the leader: the voters that are not witnesses."""
        is_electable = self._core.configuration.is_electable
        return [peer for peer in self.replication.peers.values() if is_electable(peer.id)]

    # --- responses

    @property
    def has_committed(self) -> bool:
        """Whether an entry of this term is committed, so that the commit index is up to date."""
        return self._core.commit >= self.first_index

    def on_heartbeat_response(self, message: HeartbeatResponse) -> None:
        peer = self.replication.peer_of(message)
        if peer is not None:
            if message.round > self.rounds.latest:
                self._core.reject(message, "round never sent")
                return
            peer.heard_at = self._core.now
            if message.round == 0 or message.round > peer.round:
                peer.priority = message.priority
                if message.regressed != peer.is_regressed:
                    self.replication.set_regressed(peer, is_regressed=message.regressed)
            self.replication.on_heartbeat_response(peer, message.round)
            self.rounds.answered()

    # --- time

    def next_timeout(self) -> float | None:
        """Return when the next heartbeat or quorum check is due, or None while quiescent."""
        if self._core.quiescent:
            return None
        due = self._heartbeat_due
        is_quorum_first = self._quorum_due < due and self._core.config.check_quorum
        return self._quorum_due if is_quorum_first else due

    def handle_timeout(self) -> None:
        """Fire the timers that are due."""
        core = self._core
        if core.quiescent:
            return
        if core.config.check_quorum and self._quorum_due <= core.now:
            self._quorum_due = self.replication.quorum_heard_at() + core.config.election_timeout
            if self._quorum_due <= core.now:
                self._step_down(Cause.QUORUM_LOST)
                return
        if self._heartbeat_due <= core.now:
            if self._disk.has_stalled():
                self.resign(Cause.DISK_STALLED)
                return
            self._heartbeat_due = core.now + core.config.heartbeat_interval
            self.rounds.begin()
            if core.configuration.auto_leave:
                self.on_applied()
            successor = self._preference.successor(self.replication.peers.values())
            if successor is not None and self._transfer.to is None:
                self.transfer(successor, core.now)

    def on_reload(self, before: Config) -> None:
        """Apply the intervals and limits of a reloaded `Config`."""
        core = self._core
        self._heartbeat_due = min(self._heartbeat_due, core.now + core.config.heartbeat_interval)
        self._quorum_due = self.replication.quorum_heard_at() + core.config.election_timeout
        self.replication.on_reload(before)

    # --- leadership transfer

    def transfer(self, to: str, now: Time) -> None:
        """Transfer leadership to `to`, as soon as `to` has all entries (dissertation 3.10)."""
        core = self._core
        if to == core.id:
            raise TransferRefused("the transfer target is already the leader")
        if not core.configuration.is_electable(to):
            raise TransferRefused(f"{to} is not a voter that is eligible to be leader")
        core.clock(now)
        if to == self._transfer.to:
            return
        self._transfer.begin(to)
        self.rounds.end_leases()
        peer = self.replication.peers[to]
        if peer.match == core.log.last_index:
            self.replication.hand_over(peer)
        else:
            peer.probe_due = True
            self.replication.nudge(peer)

    def resign(self, cause: Cause) -> None:
        """Step down, and ask a responsive voter, if there is one, to campaign immediately."""
        core = self._core
        since = core.now - core.config.election_timeout
        reachable = [
            peer for peer in self._heirs() if peer.heard_at > since and not peer.is_regressed
        ]
        if reachable:
            self._ask_to_take_over(reachable)
        self._step_down(cause)

    # --- quiescence

    def has_live_quorum(self) -> bool:
        """Return whether the voters that are not reported as unreachable form a quorum."""
        configuration, down = self._core.configuration, self._core.down
        return (
            quorum_reached(
                [int(voter not in down) for voter in configuration.voters],
                [int(voter not in down) for voter in configuration.voters_outgoing],
            )
            > 0
        )

    def quiesce(self) -> bool:
        """Stop the heartbeats if the cluster is idle; return whether they were stopped."""
        core = self._core
        peers = [peer for peer in self.replication.peers.values() if peer.id not in core.down]
        last = core.log.last_index
        idle = (
            core.config.quiescence
            and core.applied == last
            and self._transfer.to is None
            and self._durability.is_idle
            and not core.configuration.is_joint
            and all(peer.state is REPLICATE and peer.match == last for peer in peers)
            and not any(self._preference.outranks(peer) for peer in peers)
            and self.has_live_quorum()
        )
        if idle:
            for peer in self.replication.peers.values():
                peer.round_due = 0
            for peer in peers:
                peer.sent_commit = last
                core.send(Heartbeat(peer.id, core.id, core.term, last, last, quiesce=True))
            core.quiescent = True
            core.emit(QuiescenceChanged(quiescent=True))
        return idle

    def wake(self) -> None:
        """Resume heartbeats after quiescence.

        No responses were expected while the cluster was quiescent. Each follower is therefore
        treated as if it had just responded, unless it was reported as unreachable.
        """
        core = self._core
        for peer in self.replication.peers.values():
            if peer.id not in core.down:
                peer.heard_at = core.now
        self._quorum_due = core.now + core.config.election_timeout
        self._heartbeat_due = core.now + core.config.heartbeat_interval
        self.rounds.begin()

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        core = self._core
        self.replication.check_invariants()
        assert core.log.term_at(self.first_index) in (core.term, None)
        assert self._backlog_size == sum(size for _, size in self._backlog)
        self.rounds.check_invariants(transferring=self._transfer.to is not None)
        assert all(
            peer.state is not PROBE or len(peer.ends) == 0
            for peer in self.replication.peers.values()
        )
