"""The leader's side of replication, which sends entries and advances the commit index.

Messages are built lazily. The output queue holds one placeholder (an "intent") for each follower
that is due to receive entries, a commit index or a heartbeat. The follower's message is built only
when the driver calls `poll` and the placeholder reaches the front of the queue. A thousand
proposals between two polls therefore become one message per follower, if they fit in one message.

Source: Raft paper 5.3, 5.4.2 and figure 2 (rules for leaders); dissertation 10.2.1; etcd-io/raft
raft.go for the handling of each response.
"""

from __future__ import annotations

import math
from typing import Final

from raft.config import Config
from raft.entries import NO_ENTRIES, Entries
from raft.membership.quorum import INFINITY, quorum_reached
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    TimeoutNow,
)
from raft.outputs import (
    FollowerRegressed,
    SendMessage,
    SnapshotChunkRequested,
    SnapshotDamaged,
    SnapshotNeeded,
)
from raft.server.applying import Applying
from raft.server.core import Core
from raft.server.durability import Durability
from raft.server.message_size import trim_entries
from raft.server.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from raft.server.snapshot_sending import BACKOFF_MAX, SnapshotSending
from raft.server.transfer import Transfer
from raft.server.window import WINDOW_FIRST, WINDOW_MIN, Window
from raft.stored import SnapshotFile

#: Maximum size of the entries in a probe, which is small because each heartbeat may repeat it.
_REPEATED_PROBE_SIZE: Final = 256


def _window(config: Config) -> tuple[int, int, int]:
    """Return the flow control limits for one follower."""
    return config.inflight_messages_max, config.inflight_size_max, config.append_size_max


class Replication:
    """Replicates the leader's log to the followers.

    A server creates a new `Replication` each time it becomes the leader.

    Attributes:
        peers: The replication progress of every other cluster member, by server ID in sorted order.
    """

    def __init__(
        self, core: Core, durability: Durability, applying: Applying, transfer: Transfer
    ) -> None:
        self._core = core
        self._durability = durability
        self._applying = applying
        self._transfer = transfer
        self._render = self._render_next
        self.peers: dict[str, Progress] = {}
        # Members that the current configuration removed, and that were not yet notified.
        self._departed: dict[str, Progress] = {}
        # The leader's own progress as a voter. The leader is always considered active.
        self._own = Progress(core.id, 0, math.inf)
        self._own.round = INFINITY
        # The progress of the voters, and of the outgoing voters in a joint configuration.
        self._voters: list[Progress] = []
        self._outgoing: list[Progress] = []
        self.update_members(core.log.last_index + 1)
        for peer in self.peers.values():
            peer.window.size = WINDOW_FIRST

    # --- members

    def update_members(self, next_index: int) -> None:
        """Update `peers` to match the configuration. A new member starts at `next_index`."""
        core = self._core
        configuration, before = core.configuration, self.peers
        self.peers = {}
        for member in configuration.members:
            if member == core.id:
                continue
            peer = before.pop(member, None)
            if peer is None:
                peer = Progress(member, next_index, core.now)
                peer.intent = (self._render, peer)
            peer.is_witness = member in configuration.witnesses
            self.peers[member] = peer
        everyone = self.peers | {core.id: self._own}
        self._voters = [everyone[voter] for voter in configuration.voters]
        self._outgoing = [everyone[voter] for voter in configuration.voters_outgoing]
        self._departed = before
        for peer in list(before.values()):
            peer.gone = True
            self._say_goodbye(peer, peer.match)

    def stop(self) -> None:
        """Stop sending to all followers, because this server is no longer the leader."""
        for peer in self.peers.values():
            peer.gone = True

    # --- quorums

    def committed_index(self) -> int:
        """Return the highest index that is durable on a quorum of the voters."""
        self._own.match = self._durability.index
        matches = []
        for voter in self._voters:
            matches.append(voter.match)  # noqa: PERF401  # hot: a comprehension is a call
        if self._outgoing:
            return quorum_reached(matches, [peer.match for peer in self._outgoing])
        return quorum_reached(matches)

    def quorum_round(self) -> int:
        """Return the number of the latest heartbeat round that a quorum has acknowledged."""
        rounds = [peer.round for peer in self._voters]
        if self._outgoing:
            return quorum_reached(rounds, [peer.round for peer in self._outgoing])
        return quorum_reached(rounds)

    def quorum_heard_at(self) -> float:
        """Return the latest time at or after which a quorum has responded.

        The leader counts as having responded just now.
        """
        heard_at = quorum_reached(
            [peer.heard_at for peer in self._voters], [peer.heard_at for peer in self._outgoing]
        )
        return min(heard_at, self._core.now)

    def try_commit(self) -> None:
        """Commit up to the last entry that a quorum has stored, if that entry is from this term.

        Entries of earlier terms are committed indirectly, never by counting replicas, because
        another leader could still replace such entries (Raft paper 5.4.2 and figure 8).
        """
        core = self._core
        index = self.committed_index()
        if index > core.commit and core.log.term_at(index) == core.term:
            self._applying.commit(index)
            for peer in self.peers.values():
                if peer.sent_commit < peer.match:
                    self.nudge(peer)

    def on_persisted(self) -> None:
        """Try to advance the commit index after the leader has persisted more of its own log.

        One of several voters is no quorum, so a follower must also have an uncommitted entry.
        """
        commit, may_commit = self._core.commit, len(self._voters) == 1
        for peer in self.peers.values():
            if peer.match > commit:
                may_commit = True
        if may_commit:
            self.try_commit()
        if self._core.configuration.witnesses:
            self._release_to_witnesses()

    # --- sending

    def nudge(self, peer: Progress) -> None:
        """Schedule a message to `peer`, unless one is scheduled. `Raft.poll` builds it later."""
        if not peer.queued:
            peer.queued = True
            self._core.outputs.append(peer.intent)

    def nudge_all(self) -> None:
        """Schedule a message to each follower, unless one is already scheduled; see `nudge`."""
        outputs = self._core.outputs
        for peer in self.peers.values():
            if not peer.queued:
                peer.queued = True
                outputs.append(peer.intent)

    def _render_next(self, peer: Progress) -> SendMessage | SnapshotChunkRequested | None:
        """Return the next message to a follower, or None if there is nothing to send now."""
        if peer.gone:
            return None
        core = self._core
        has_entries = peer.next <= core.log.last_index
        if peer.round_due:
            peer.round_sent, peer.round_due = peer.round_due, 0
            if has_entries or peer.probe_due or peer.state is not REPLICATE:
                core.outputs.appendleft(peer.intent)
            else:
                peer.queued = False  # There is nothing to send but the heartbeat.
            return SendMessage(self.heartbeat(peer, peer.round_sent))
        message: AppendEntries | InstallSnapshot | None
        if peer.state is REPLICATE:
            message = self._next_entries(peer) if has_entries or peer.probe_due else None
        elif peer.state is PROBE:
            message = self._next_probe(peer)
        else:
            message = peer.sending.next_chunk(peer.id, core.id, core.term, core.now)
        if message is None:
            peer.queued = False
            if peer.sent_commit < core.commit and peer.sent_commit < peer.match:
                return SendMessage(self.heartbeat(peer, 0))
            return None
        peer.round_before_data = peer.round_sent
        if peer.next <= core.log.last_index or peer.state is SNAPSHOT:
            core.outputs.appendleft(peer.intent)
        else:
            peer.queued = False
        if type(message) is InstallSnapshot:
            return self._chunk_output(peer, message)
        return SendMessage(message)

    def _chunk_output(
        self, peer: Progress, message: InstallSnapshot
    ) -> SendMessage | SnapshotChunkRequested:
        """Return the output that sends a snapshot's chunk, or asks the driver to read it first."""
        if peer.sending.file is not None:
            size = peer.sending.end - message.offset
            return SnapshotChunkRequested(peer.sending.file, message.offset, size, message)
        message.cluster_id = self._core.cluster_id
        return SendMessage(message)

    def flush(self, peer: Progress) -> None:
        """Queue messages with all unsent entries for a follower, as far as flow control allows."""
        while peer.state is REPLICATE and peer.next <= self._core.log.last_index:
            message = self._next_entries(peer)
            if message is None:
                return
            self._core.send(message)

    def heartbeat(self, peer: Progress, round_due: int) -> Heartbeat:
        """Return a heartbeat of round `round_due` for the follower `peer`."""
        core = self._core
        peer.window.heartbeat_sent(round_due, core.now)
        commit = core.commit
        if commit > peer.match:  # noqa: PLR1730  # hot path
            commit = peer.match
        if commit > peer.sent_commit:  # noqa: PLR1730  # hot path
            peer.sent_commit = commit
        return Heartbeat(
            peer.id, core.id, core.term, commit, peer.match, round_due, False, core.cluster_id
        )

    def _next_entries(self, peer: Progress) -> AppendEntries | InstallSnapshot | None:
        """Return the next message for a follower in the REPLICATE (pipelining) state, or None.

        If no entries can be sent and `peer.probe_due` is set, the message is an empty
        `AppendEntries`, which detects lost messages.
        """
        log, config = self._core.log, self._core.config
        first, last = peer.next, self._witness_limit() if peer.is_witness else log.last_index
        if (
            first <= last
            and peer.inflight_size < config.inflight_size_max
            and peer.inflight_size < peer.window.size
            and len(peer.ends) < config.inflight_messages_max
        ):
            if first <= log.base_index:
                return self._begin_snapshot(peer)
            if first == last:
                entries = log.entries(first, last)
            else:
                # The window grows to twice the usual batch of proposals, which then stays whole.
                piece = peer.window.piece(2 if first > self._core.commit else 4)
                entries = self._next_batch(peer, min(piece, peer.window.size - peer.inflight_size))
            message = self._append_message(peer, entries)
            peer.sent(first + len(entries.payloads) - 1, entries.size)
            if 2 * peer.inflight_size > peer.window.size or peer.inflight_size > 4 * WINDOW_MIN:
                peer.window.sent(peer.next - 1, peer.inflight_size, self._core.now)
            return message
        if not peer.probe_due:
            return None
        # The window is full and its messages may be lost. An empty message detects such a loss.
        return self._begin_snapshot(peer) if first <= log.base_index else self._append_message(peer)

    def _next_probe(self, peer: Progress) -> AppendEntries | InstallSnapshot | None:
        """Return an `AppendEntries` that tests whether the logs match at `peer.next - 1`.

        Probes are repeated, so the message carries only a few small entries. If the entries are
        compacted, this method tries to start a snapshot transfer instead. The result is None if no
        probe is due.
        """
        log = self._core.log
        first, last = peer.next, self._witness_limit() if peer.is_witness else log.last_index
        if peer.paused or (first > last and not peer.probe_due and peer.match == first - 1):
            return None
        if first <= log.base_index:
            return self._begin_snapshot(peer)
        peer.paused = True
        if first == 1 and not (self._core.may_replay or peer.is_witness):
            return self._instead_of_replay(peer)
        room = _REPEATED_PROBE_SIZE if peer.probe_due else WINDOW_MIN
        entries = self._next_batch(peer, room) if first <= last else NO_ENTRIES
        return self._append_message(peer, entries if entries.size <= room else NO_ENTRIES)

    def _instead_of_replay(self, peer: Progress) -> InstallSnapshot | None:
        """Send a snapshot to a follower with an empty log, or request one if there is none."""
        core = self._core
        if core.snapshot is not None:
            return self._begin_snapshot(peer)
        core.emit(SnapshotNeeded(peer.id))
        return None

    def _next_batch(self, peer: Progress, room: int) -> Entries:
        """Return the next entries that fit in one message and in `room` bytes; at least one."""
        core = self._core
        log, size_max = core.log, core.config.append_size_max
        last = self._witness_limit() if peer.is_witness else log.last_index
        entries = log.entries_within(
            peer.next, last, core.config.append_entries_max, min(size_max, room)
        )
        if len(entries.payloads) == 1:
            return entries
        return trim_entries(entries, size_max, peer.id, core.id, is_witness=peer.is_witness)

    def _witness_limit(self) -> int:
        """Return the index of the last entry that may be sent to a witness.

        A witness denies its vote to a candidate with a shorter log, but cannot supply the missing
        entries. It therefore receives only entries that are durable on a full voter. The leader
        does not count as one from the entry that removes or demotes it, which defers the commit of
        that entry until a successor has it.
        """
        core = self._core
        index, configuration = core.configuration_at(core.log.last_index)
        limit = self._durability.index
        if not configuration.is_electable(core.id):
            limit = min(limit, index - 1)
        for peer in self.peers.values():
            if peer.match > limit and configuration.is_electable(peer.id):
                limit = peer.match
        return limit

    def _release_to_witnesses(self) -> None:
        """Schedule a message to each witness whose next entry is within `_witness_limit`."""
        limit = self._witness_limit()
        for peer in self.peers.values():
            if peer.is_witness and peer.next <= limit:
                self.nudge(peer)

    def _append_message(self, peer: Progress, entries: Entries = NO_ENTRIES) -> AppendEntries:
        """Return an `AppendEntries` with `entries`, which must begin at `peer.next`."""
        core = self._core
        prev, commit = peer.next - 1, core.commit
        prev_term = core.log.term_at(prev)
        assert prev_term is not None
        peer.probe_due = False
        known = prev + len(entries.payloads)
        if known > commit:  # noqa: PLR1730  # hot path
            known = commit
        if known > peer.sent_commit:  # noqa: PLR1730  # hot path
            peer.sent_commit = known
        if peer.is_witness:
            entries = entries.without_payloads()
        return AppendEntries(
            peer.id, core.id, core.term, prev, prev_term, entries, commit, core.cluster_id
        )

    # --- snapshots

    def keep_for_followers(self, base: int) -> int:
        """Return the index, at most `base`, up to which the log may be compacted.

        A follower that was sent a snapshot needs the log entries after the snapshot's index in
        order to catch up. Those entries are kept while the follower is responsive, up to a total of
        `Config.trailing_size_max` bytes. Without those entries, the follower would need another
        snapshot as soon as it had installed the previous one.
        """
        core, needed = self._core, base
        assert core.snapshot is not None
        since = core.now - core.config.election_timeout
        for peer in self.peers.values():
            if peer.snapshot_index == 0 or peer.heard_at <= since:
                continue
            if peer.match >= core.snapshot.index:
                peer.snapshot_index = 0  # The follower has caught up.
            else:
                needed = min(needed, max(peer.match, peer.snapshot_index))
        needed = max(needed, core.log.base_index)
        if needed == base:
            return base
        return core.log.base_within(needed, base, core.config.trailing_size_max)

    def _begin_snapshot(self, peer: Progress) -> InstallSnapshot | None:
        """Start a snapshot transfer to a follower whose next entry has been compacted.

        Return the first chunk's message, or None if the transfer must wait.
        """
        core, snapshot = self._core, self._core.snapshot
        assert snapshot is not None
        if (
            core.now - peer.heard_at >= core.config.election_timeout
            or core.now < peer.snapshot_after
        ):
            return None
        core.stats.snapshots_sent += 1
        peer.window = Window()
        sending = SnapshotSending(snapshot, core.config, peer.window, is_witness=peer.is_witness)
        peer.send_snapshot(sending, snapshot.index)
        peer.snapshot_index = snapshot.index
        peer.sent_commit = max(peer.sent_commit, snapshot.index)
        return sending.next_chunk(peer.id, core.id, core.term, core.now)

    def sending_file(self, follower: str) -> SnapshotFile | None:
        """Return the snapshot file that is being sent to a follower, or None."""
        peer = self.peers.get(follower)
        if peer is None or peer.state is not SNAPSHOT:
            return None
        file: SnapshotFile | None = peer.sending.file
        return file

    def on_snapshot_response(self, message: InstallSnapshotResponse) -> None:
        """Handle a follower's response to a snapshot chunk: continue or abort the transfer."""
        peer = self.peer_of(message)
        if peer is None:
            return
        config = self._core.config
        now = peer.heard_at = self._core.now
        if peer.state is not SNAPSHOT or peer.sending.index != message.index:
            return
        if message.refused:
            peer.rejected_size = peer.sending.size
            peer.snapshot_after = now + peer.snapshot_backoff
            backoff = 2 * peer.snapshot_backoff or config.heartbeat_interval
            peer.snapshot_backoff = min(backoff, BACKOFF_MAX * config.election_timeout)
            # A snapshot that is too large is refused at its first chunk.
            self.snapshot_failed(peer.id, is_damaged=peer.sending.acked > 0)
            return
        # A transfer that waits for its turn in `raft.groups` gets responses with offset 0.
        if message.offset > peer.sending.acked or message.offset == peer.sending.acked == 0:
            peer.advanced_at = now
        if peer.sending.acknowledged(message.offset, now):
            self.nudge(peer)

    def snapshot_failed(self, follower: str, *, is_damaged: bool = False) -> None:
        """Abort any snapshot transfer to `follower`, and pause until it responds to a heartbeat."""
        core, peer = self._core, self.peers.get(follower)
        if peer is not None and peer.state is SNAPSHOT:
            if is_damaged and peer.sending.snapshot is core.snapshot:
                core.is_snapshot_damaged = True
                core.emit(SnapshotDamaged(peer.sending.index))
            peer.probe()
            peer.paused = True

    # --- responses

    def on_append_response(self, message: AppendEntriesResponse) -> None:  # noqa: C901  # hot path
        """Handle a follower's response to `AppendEntries`."""
        core, peer = self._core, self.peers.get(message.source) or self.peer_of(message)
        if peer is None:
            return
        index = message.index
        if index < 0 or index > core.log.last_index:
            core.reject(message, "index beyond the log")
            return
        peer.heard_at = core.now
        if message.rejected:
            self._on_rejection(peer, message)
            return
        if peer.window.position and peer.state is REPLICATE:
            timeout = core.config.election_timeout
            peer.window.acknowledged(index, core.now, timeout, is_starved=self._is_starved(peer))
        if peer.acknowledged(index):
            peer.advanced_at = core.now
            if index > core.commit:
                self.try_commit()
        if peer.state is not REPLICATE:
            self._leave_state(peer, index)
        if peer.gone:
            return  # `try_commit` committed a configuration that ended this leadership.
        last = core.log.last_index
        if not peer.queued and (
            peer.next <= last or (peer.sent_commit < core.commit and peer.sent_commit < peer.match)
        ):
            self.nudge(peer)
        if core.configuration.witnesses:
            self._release_to_witnesses()
        if peer.id == self._transfer.to and peer.match == last:
            self.hand_over(peer)

    def _is_starved(self, peer: Progress) -> bool:
        """Return whether `peer` waits for committed entries while a larger window keeps up.

        Comparing the windows limits a follower with a long backlog to an equal share of the link.
        """
        commit = self._core.commit
        return peer.next <= commit and any(
            other.match >= commit and other.window.size > peer.window.size
            for other in self.peers.values()
        )

    def hand_over(self, transferee: Progress) -> None:
        """Send `TimeoutNow` to the target of a transfer, whose log must be up to date."""
        core = self._core
        core.send(TimeoutNow(transferee.id, core.id, core.term, transferee.match))

    def _leave_state(self, peer: Progress, index: int) -> None:
        """Move a follower from the PROBE or SNAPSHOT state to REPLICATE, if the follower is ready.

        `index` is the index that the follower has just acknowledged. The leader may meanwhile have
        compacted the entries that follow an installed snapshot. The follower still moves to
        REPLICATE, and the leader then sends a newer snapshot.
        """
        base = self._core.log.base_index
        if peer.state is PROBE:
            if index == peer.match:
                peer.replicate()
        elif peer.match >= base or peer.match >= peer.sending.index:
            peer.replicate()

    def peer_of(
        self, message: AppendEntriesResponse | HeartbeatResponse | InstallSnapshotResponse
    ) -> Progress | None:
        """Return the `Progress` of a response's sender, or None if the sender is not a member.

        A response from a removed member may show that `_say_goodbye` can now notify it.
        """
        peer = self.peers.get(message.source)
        if peer is None:
            peer = self._departed.get(message.source)
            if peer is None:
                self._core.reject(message, "answer of a stranger")
            elif isinstance(message, AppendEntriesResponse) and not message.rejected:
                self._say_goodbye(peer, message.index)
            return None
        return peer

    def _say_goodbye(self, peer: Progress, match: int) -> None:
        """Send a final heartbeat with the commit index to a member that was removed.

        The heartbeat lets the member apply the entry that removes it, so that it does not start
        elections. It is sent only once `match` shows that the member has that entry.
        """
        peer.match = max(peer.match, match)
        if peer.match >= self._core.configuration_index:
            self._departed.pop(peer.id, None)
            self._core.send(self.heartbeat(peer, 0))

    def _on_rejection(self, peer: Progress, message: AppendEntriesResponse) -> None:
        """Retry a rejected `AppendEntries` at an earlier index, unless the rejection is stale."""
        log = self._core.log
        if message.regressed:
            peer.regressed(message.index)
            self.set_regressed(peer, is_regressed=True)
            self.nudge(peer)
            return
        hint = message.hint_index
        if message.hint_term:
            hint, _ = log.last_not_above(hint, message.hint_term)
        if peer.state is not SNAPSHOT and peer.rejected(message.index, hint):
            self.nudge(peer)

    def set_regressed(self, peer: Progress, *, is_regressed: bool) -> None:
        """Record whether a follower has lost log entries that it had acknowledged."""
        if is_regressed and not peer.is_regressed:
            self._core.emit(FollowerRegressed(peer.id))
        peer.is_regressed = is_regressed

    def on_heartbeat_response(self, peer: Progress, round_heard: int) -> None:
        """Record the acknowledged heartbeat round, and retry replication if the follower lags.

        Deviation: etcd retries after every response, which multiplies the traffic on a slow link.
        A heartbeat that was sent before the data is no sign of a loss. A response without a round,
        which a follower sends when it wakes, counts as one to the latest heartbeat.
        """
        if round_heard > peer.round:  # noqa: PLR1730  # hot path
            peer.round = round_heard
        peer.window.heartbeat_answered(round_heard, self._core.now)
        if 0 < (round_heard or peer.round_sent) <= peer.round_before_data:
            return
        if peer.state is SNAPSHOT:
            if peer.sending.retry(self._core.now):
                self.nudge(peer)
            return
        peer.paused = False
        if peer.match < self._core.log.last_index:
            peer.probe_due = True
            self.nudge(peer)
        elif peer.state is PROBE:
            peer.replicate()  # The follower responds again, and its log is known to match.

    def on_reload(self, before: Config) -> None:
        """Apply the flow control limits of a reloaded `Config`; `before` is the old `Config`."""
        config = self._core.config
        if _window(config) != _window(before):
            for peer in self.peers.values():
                full = peer.inflight_size >= config.inflight_size_max
                if peer.state is REPLICATE and (
                    full or len(peer.ends) > config.inflight_messages_max
                ):
                    peer.probe()
        self.nudge_all()

    def unreachable(self, follower: str) -> None:
        """Stop pipelining to an unreachable follower, because messages may have been lost."""
        peer = self.peers.get(follower)
        if peer is not None and peer.state is REPLICATE:
            peer.window = Window()
            peer.probe()

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        core = self._core
        assert list(self.peers) == [m for m in core.configuration.members if m != core.id]
        for peer in self.peers.values():
            peer.check_invariants()
            assert not peer.gone
            assert peer.next <= core.log.last_index + 1 or peer.state is SNAPSHOT
            assert peer.match <= core.log.last_index
            config = core.config
            assert len(peer.ends) <= config.inflight_messages_max
            assert not peer.ends or peer.inflight_size_before_last < config.inflight_size_max
