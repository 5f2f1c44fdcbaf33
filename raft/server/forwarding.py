"""Tracks the proposals that a follower forwards to its leader, and reports their outcomes.

The network may lose the forwarded `Propose` message or the leader's response. If the network
duplicates the message, the proposals may be applied twice. An application can prevent this with the
client sessions of `raft.sessions`.

Source: Raft dissertation 6.2; etcd-io/raft (MsgProp). Unlike etcd-io/raft, this module emits
`ForwardFinished` for every forwarded batch. If the batch's result is still unknown after
`Config.forward_timeout`, the outcome is `Outcome.EXPIRED`.
"""

from __future__ import annotations

from collections.abc import Callable

from raft.arguments import Time
from raft.entries import LogIds
from raft.errors import Drop, NotLeader, ProposalDropped
from raft.messages import Propose, ProposeResponse
from raft.outputs import ForwardFinished, Outcome, SendMessage
from raft.server.core import Core
from raft.server.leading import Leader
from raft.server.message_size import LENGTH_SIZE, proposal_room
from raft.server.window import WINDOW_FIRST


class _Batch:
    """Tracks the proposals of one `forward` call: their count, deadline and log entry IDs."""

    __slots__ = ("count", "due", "ids", "leader")

    def __init__(self, count: int, due: float, leader: str) -> None:
        self.count = count
        self.due = due
        self.leader = leader
        self.ids: LogIds | None = None


class Forwarding:
    """Forwards batches of proposals to the leader, and reports the outcome of each batch.

    Attributes:
        leader: The leader state if this server is the leader, otherwise None. `Server` sets it.
        batches: The pending batches by request number. The batches are in the order in which they
            were forwarded, which is normally also the order of their deadlines.
        on_response: Called with each of the leader's responses, including those to `send`.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.leader: Leader | None = None
        self.batches: dict[int, _Batch] = {}
        self.on_response: Callable[[ProposeResponse], None] | None = None
        # The payloads of the queued message that can still grow, its receiver, and its free bytes.
        self._open: list[bytes] = []
        self._open_to = ""
        self._room = self._open_number = 0

    def send(self, leader: str, payload: bytes, size_max: int = WINDOW_FIRST) -> int:
        """Forward a proposal without tracking it, and return its message's request number.

        Calls before the next `poll` share messages of up to `size_max` bytes.
        """
        size = len(payload) + LENGTH_SIZE
        core = self._core
        # A busy leader drops a whole message that exceeds its limits.
        is_full = size > self._room or len(self._open) >= core.config.uncommitted_entries_max
        if is_full or leader != self._open_to:
            self._open, self._open_to, self._open_number = [], leader, core.next_number()
            self._room = min(size_max, proposal_room(core.config, leader, core.id))
            core.outputs.append((self._render, (leader, self._open_number, self._open)))
        self._open.append(payload)
        self._room -= size
        return self._open_number

    def probe(self, leader: str) -> int:
        """Send an empty `Propose`, which the leader rejects; return its request number."""
        core = self._core
        number = core.next_number()
        core.send(Propose(leader, core.id, 0, number, ()))
        return number

    def _render(self, queued: tuple[str, int, list[bytes]]) -> SendMessage:
        leader, number, payloads = queued
        if payloads is self._open:
            self._open, self._room = [], 0
        message = Propose(leader, self._core.id, 0, number, tuple(payloads))
        message.cluster_id = self._core.cluster_id
        return SendMessage(message)

    def forward(self, payloads: tuple[bytes, ...], size: int, now: Time) -> int:
        """Propose `payloads` locally or forward them to the leader; return the request number."""
        core = self._core
        if not core.config.forwarding:
            raise ProposalDropped(Drop.FORWARDING_OFF, core.leader)
        if len(self.batches) >= core.config.forwarded_max:
            raise ProposalDropped(Drop.TOO_MANY, core.leader)
        if core.leader is None:
            raise ProposalDropped(Drop.NO_LEADER)
        ids = None if self.leader is None else self._append(payloads, size, now)
        core.clock(now)
        number = core.next_number()
        batch = _Batch(len(payloads), core.now + core.config.forward_limit, core.leader)
        batch.ids = ids
        self.batches[number] = batch
        if ids is None:
            core.send(Propose(core.leader, core.id, 0, number, payloads))
        return number

    def on_propose(self, message: Propose) -> None:
        """Propose a forwarded batch; respond with its log position, or why it was dropped."""
        core = self._core
        answer = ProposeResponse(message.source, core.id, core.term, message.request)
        try:
            ids = self._propose(message.payloads)
        except ProposalDropped as dropped:
            answer.reason = dropped.reason
        else:
            answer.log_term, answer.first_index = ids.term, ids.first
        core.send(answer)

    def _propose(self, payloads: tuple[bytes, ...]) -> LogIds:
        """Validate a follower's forwarded proposals, and append them to this leader's log."""
        config = self._core.config
        if self.leader is None:
            raise NotLeader
        if not config.forwarding:
            raise ProposalDropped(Drop.FORWARDING_OFF)
        if not payloads or max(map(len, payloads)) > config.payload_size_max:
            raise ProposalDropped(Drop.TOO_LARGE)
        return self._append(payloads, sum(map(len, payloads)), self._core.now)

    def _append(self, payloads: tuple[bytes, ...], size: int, now: Time) -> LogIds:
        assert self.leader is not None
        first = self.leader.propose(payloads, size, now)
        return LogIds(self._core.term, first, first + len(payloads) - 1)

    def on_propose_response(self, message: ProposeResponse) -> None:
        """Handle the leader's response to a batch of proposals that this server forwarded."""
        if self.on_response is not None:
            self.on_response(message)
        batch = self.batches.get(message.request)
        if batch is None or batch.ids is not None or batch.leader != message.source:
            return  # A duplicate or late response.
        if message.reason is not None:
            self._finish(message.request, Outcome.DROPPED, reason=message.reason)
            return
        last = message.first_index + batch.count - 1
        batch.ids = LogIds(message.log_term, message.first_index, last)
        self.on_applied()

    def on_applied(self) -> None:
        """Emit `ForwardFinished` for each batch of forwarded proposals that has been applied."""
        core = self._core
        for number, batch in list(self.batches.items()):
            ids = batch.ids
            if ids is None or ids.last > core.applied:
                continue
            terms = [core.log.term_at(index) for index in (ids.first, ids.last)]
            if None in terms:
                self._finish(number, Outcome.EXPIRED, ids)
            elif terms == [ids.term, ids.term]:
                self._finish(number, Outcome.COMMITTED, ids)
            else:
                self._finish_in_parts(number, ids)

    def _finish_in_parts(self, number: int, ids: LogIds) -> None:
        """Report the overwritten entries of a batch as lost, and any others as committed."""
        log = self._core.log
        lost = next(i for i in range(ids.first, ids.last + 1) if log.term_at(i) != ids.term)
        if lost > ids.first:
            committed = LogIds(ids.term, ids.first, lost - 1)
            self._core.emit(ForwardFinished(number, Outcome.COMMITTED, committed))
        self._finish(number, Outcome.LOST, LogIds(ids.term, lost, ids.last))

    def _finish(
        self, number: int, outcome: Outcome, ids: LogIds | None = None, reason: Drop | None = None
    ) -> None:
        del self.batches[number]
        self._core.emit(ForwardFinished(number, outcome, ids, reason, self._core.leader))

    def next_timeout(self) -> float | None:
        """Return the deadline of the oldest pending batch of forwarded proposals, or None."""
        return next(iter(self.batches.values())).due if self.batches else None

    def handle_timeout(self) -> None:
        """Report each timed-out batch of forwarded proposals as `Outcome.EXPIRED`, oldest first."""
        while self.batches:
            number, batch = next(iter(self.batches.items()))
            if batch.due > self._core.now:
                return
            self._finish(number, Outcome.EXPIRED, batch.ids)
