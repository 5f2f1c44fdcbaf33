"""Linearizable reads that need no log entry, using ReadIndex or leases.

This module holds the local application's pending reads. On a leader, it also holds the followers'
pending reads.

Without a lease, a quorum must confirm after the read began that the leader is still the leader.
The leader therefore records its commit index as the read index, and starts a round of heartbeats.
The read may proceed once a quorum has acknowledged the round and the read index is applied. A later
read can use the same round if `poll` has not yet returned any of the round's heartbeats. A leader
does not know the commit index until it has committed an entry of its own term, even in a
single-server cluster.

A follower's `ReadIndex` request contains the follower's term, and is sent after the read began. If
that term is the leader's term, the request shows that the follower still accepts the leader, as a
heartbeat response would. If the leader and that follower also form a quorum, the leader responds
without a heartbeat round. With three voters, a follower's read therefore takes two messages instead
of six.

A read is retried when the leader changes or a response may have been lost, so it fails only by
timing out.

Source: Raft dissertation 6.4; etcd-io/raft read_only.go. The main differences from etcd 3.4
follow. The leader numbers the rounds, so that a response to an earlier request cannot confirm a
later request (etcd issue 20418). Even the leader of a single-server cluster commits an entry of its
own term before it serves a read. A follower's request can replace the heartbeat round, as described
above.
"""

from __future__ import annotations

from collections import deque

from raft.arguments import Time
from raft.errors import ReadRefused
from raft.membership.quorum import VoteResult, vote_result
from raft.messages import ReadIndex, ReadIndexResponse
from raft.outputs import ReadFailed, ReadFailure, ReadReady, Role, SendMessage
from raft.server.core import Core, Intent
from raft.server.leading import Leader


class Reads:
    """Tracks the pending linearizable reads of one server, and reports their outcomes.

    Attributes:
        leader: The leader state if this server is the leader, otherwise None. `Server` sets it.
        pending: The request numbers of the local application's reads that have no outcome yet.
        postponed: On a leader, the reads that must wait until an entry of the current term is
            committed. Each item is (requesting server, request number).
        unconfirmed: On a leader, the reads that must wait until a quorum acknowledges a heartbeat
            round. Each item is (heartbeat round, read index, requesting server, request number).
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.leader: Leader | None = None
        self.pending: set[int] = set()
        self.postponed: list[tuple[str, int]] = []
        self.unconfirmed: deque[tuple[int, int, str, int]] = deque()
        # The deadline of each local read, earliest first.
        self._deadlines: deque[tuple[float, int]] = deque()
        # Reads for which no request was queued yet, and reads that are ready once an index is
        # applied.
        self._unasked: list[int] = []
        self._answered: list[tuple[int, int]] = []
        # On a follower: the send time and the reads of each request, by request number, oldest
        # first. `_joinable` is a request that has not been sent yet, so more reads can join it.
        self._asked: dict[int, tuple[float, list[int]]] = {}
        self._joinable: int | None = None
        self._intent: Intent = (self._render, None)

    # --- local reads

    def read(self, now: Time, *, lease: bool) -> int:
        """Begin a linearizable read, and return the request number that identifies the read."""
        core, leader = self._core, self.leader
        if lease and not core.config.lease_reads:
            raise ReadRefused(
                "lease reads are disabled: they need Config(lease_reads=True)", core.leader
            )
        if len(self.pending) >= core.config.reads_max:
            raise ReadRefused("too many reads are pending: see Config.reads_max", core.leader)
        core.clock(now)
        number = core.next_number()
        self.pending.add(number)
        self._deadlines.append((core.now + core.config.read_limit, number))
        if lease and leader is not None and leader.rounds.has_lease and leader.has_committed:
            self._answer(core.id, number, core.commit)
        else:
            self._unasked.append(number)
            self._ask()
        return number

    def _ask(self) -> None:
        """Request a read index for the local reads that lack a request, if the leader is known."""
        core = self._core
        if not self._unasked or core.leader is None:
            return
        numbers, self._unasked = self._unasked, []
        if self.leader is not None:
            for number in numbers:
                self._serve(core.id, number)
            self.leader.rounds.confirm()
        elif self._joinable is not None:
            self._asked[self._joinable][1].extend(numbers)
        else:
            self._joinable = core.next_number()
            self._asked[self._joinable] = core.now, numbers
            core.outputs.append(self._intent)

    def _render(self, _: None) -> SendMessage | None:
        """Build the `ReadIndex` request when the driver polls; None if it is no longer needed.

        All reads that start between the queuing of the request and this call share the request. A
        read that starts after this call needs a new request.
        """
        number, self._joinable = self._joinable, None
        if number is None:
            return None  # The leader changed, or all reads of the request have expired.
        return SendMessage(self._request(number))

    def _request(self, number: int) -> ReadIndex:
        """Return a request for a read index.

        The request normally carries this server's term. If this server has lost entries that it
        acknowledged, its stored term may be out of date too, so the request carries term 0. The
        leader does not count a request with term 0 as a confirmation of its leadership.
        """
        core = self._core
        assert core.leader is not None
        term = 0 if core.regressed else core.term
        return ReadIndex(core.leader, core.id, term, number, cluster_id=core.cluster_id)

    def _finish(self, number: int) -> bool:
        if number not in self.pending:
            return False
        self.pending.remove(number)
        while self._deadlines and self._deadlines[0][1] not in self.pending:
            self._deadlines.popleft()
        return True

    def _fail(self, number: int, reason: ReadFailure) -> None:
        self._finish(number)
        self._core.stats.reads_failed += 1
        self._core.emit(ReadFailed(number, reason, self._core.leader))

    def on_applied(self) -> None:
        """Complete the reads whose read index is now applied, and resume the postponed reads."""
        if self._answered:
            answered, self._answered = self._answered, []
            for number, index in answered:
                self._answer(self._core.id, number, index)
        if self.postponed and self.leader is not None and self.leader.has_committed:
            postponed, self.postponed = self.postponed, []
            for source, number in postponed:
                self._serve(source, number)
            self.leader.rounds.confirm()

    @property
    def is_idle(self) -> bool:
        """Whether no read is pending, either for the local application or for a follower."""
        return not (self.pending or self.postponed or self.unconfirmed)

    def begin_leading(self, leader: Leader) -> None:
        """Record that this server is the leader; serve its reads that waited for a leader."""
        self.leader = leader
        self._ask()

    def on_leader_changed(self) -> None:
        """Restart the local reads that are not yet confirmed, so that the new leader serves them.

        Pending requests from followers are dropped.
        """
        if self.is_idle:
            return
        own = self._core.id
        waiting = [number for source, number in self.postponed if source == own]
        waiting += [number for _, _, source, number in self.unconfirmed if source == own]
        self.postponed.clear()
        self.unconfirmed.clear()
        for _, numbers in self._asked.values():
            waiting += numbers
        self._asked.clear()
        self._joinable = None
        self._unasked += [number for number in waiting if number in self.pending]
        if self._core.role is not Role.LEADER:
            self._ask()

    def on_heartbeat(self) -> None:
        """Resend the `ReadIndex` requests that the leader rejected or has not responded to.

        A resent request keeps its number, so a late response to the first copy is still valid. The
        reads of a rejected request are batched into a new request.
        """
        self._ask()
        if self._asked:
            self._resend()

    def _resend_due(self) -> float:
        asked_at, _ = next(iter(self._asked.values()))
        return asked_at + self._core.config.election_timeout / 2

    def _resend(self) -> None:
        core = self._core
        for request in list(self._asked):
            if self._resend_due() > core.now:
                return
            self._asked[request] = core.now, self._asked.pop(request)[1]
            if request != self._joinable:
                core.send(self._request(request))

    # --- the leader's part

    def _serve(self, source: str, number: int) -> None:
        """Queue a read until a quorum confirms that this server is still the leader."""
        leader = self.leader
        assert leader is not None
        if leader.has_committed:
            commit = self._core.commit
            self.unconfirmed.append((leader.rounds.begin(), commit, source, number))
        else:
            self.postponed.append((source, number))

    def on_confirmed(self, confirmed: int) -> None:
        """Respond to the requests that waited for a heartbeat round up to `confirmed`."""
        unconfirmed = self.unconfirmed
        while unconfirmed and unconfirmed[0][0] <= confirmed:
            _, index, source, number = unconfirmed.popleft()
            self._answer(source, number, index)

    def _answer(self, source: str, number: int, index: int) -> None:
        """Deliver the read index `index` to the server `source`, which may be this server."""
        core = self._core
        if source != core.id:
            core.send(ReadIndexResponse(source, core.id, core.term, number, index))
        elif index > core.applied:
            self._answered.append((number, index))
        elif self._finish(number):
            core.stats.reads += 1
            core.emit(ReadReady(number, index))

    def on_read_index(self, message: ReadIndex) -> None:
        """Serve or reject a follower's `ReadIndex` request."""
        core = self._core
        waiting = len(self.unconfirmed) + len(self.postponed)
        if self.leader is None or waiting >= core.config.reads_max:
            core.send(
                ReadIndexResponse(message.source, core.id, core.term, message.request, 0, True)
            )
        elif self.leader.has_committed and self._confirms_leadership(message):
            self._answer(message.source, message.request, core.commit)
        else:
            self._serve(message.source, message.request)
            self.leader.rounds.confirm()

    def _confirms_leadership(self, message: ReadIndex) -> bool:
        """Return whether a follower's `ReadIndex` request alone confirms the leadership."""
        core = self._core
        configuration, pair = core.configuration, {core.id: True, message.source: True}
        result = vote_result(pair, configuration.voters, configuration.voters_outgoing)
        return message.term == core.term and result is VoteResult.WON

    def on_read_index_response(self, message: ReadIndexResponse) -> None:
        """Handle the leader's response to a `ReadIndex` request, which can cover several reads."""
        if message.request not in self._asked or message.request == self._joinable:
            return  # A duplicate, or the response to a request from before a restart.
        if message.source != self._core.leader:
            self._core.reject(message, "not from the leader")
            return
        _, numbers = self._asked.pop(message.request)
        if message.refused:
            self._unasked += numbers  # Retry at the next heartbeat.
            return
        for number in numbers:
            self._answer(self._core.id, number, message.index)

    # --- time

    def next_timeout(self) -> float | None:
        """Return when the oldest local read expires or is resent, or None if none is pending."""
        if self._asked and self._core.config.quiescence:  # The leader may send no heartbeat.
            return min(self._deadlines[0][0], self._resend_due())
        return self._deadlines[0][0] if self._deadlines else None

    def handle_timeout(self) -> None:
        """Fail the local reads that have timed out, in the order they began, and resend others."""
        core, deadlines = self._core, self._deadlines
        if deadlines and deadlines[0][0] <= core.now:
            reason = ReadFailure.NO_LEADER if core.leader is None else ReadFailure.EXPIRED
            while deadlines and deadlines[0][0] <= core.now:
                self._fail(deadlines[0][1], reason)
            self._forget_finished()
        if self._asked and core.config.quiescence:
            self._resend()

    def _forget_finished(self) -> None:
        """Remove this server's finished reads from the internal queues."""
        pending, own = self.pending, self._core.id
        self._unasked = [number for number in self._unasked if number in pending]
        self._answered = [item for item in self._answered if item[0] in pending]
        self.postponed = [item for item in self.postponed if item[0] != own or item[1] in pending]
        self.unconfirmed = deque(
            item for item in self.unconfirmed if item[2] != own or item[3] in pending
        )
        self._asked = {
            request: asked
            for request, asked in self._asked.items()
            if not pending.isdisjoint(asked[1])
        }
        if self._joinable not in self._asked:
            self._joinable = None

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        assert not self._deadlines or self._deadlines[0][1] in self.pending
        assert {number for _, number in self._deadlines} >= self.pending
        assert self.leader is not None or not (self.postponed or self.unconfirmed)
