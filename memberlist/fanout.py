"""The direct copies of the broadcasts that have `to_all`, in a small cluster.

A small cluster has a low retransmit limit: among nine members, gossip misses some member for one
broadcast in fifty. When such a broadcast is first sent, each live peer that does not get that
packet is therefore owed a copy. The gossip rounds send the copies within a budget.

Deviation: Go's memberlist only gossips. A copy is an ordinary user message to its receiver.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from attrs import define

from memberlist.members import MemberTable
from memberlist.node import ALIVE, Node

#: The largest number of live members among which copies are sent.
SMALL_CLUSTER = 32
#: A copy that has waited this many gossip rounds is dropped, which bounds the backlog.
ROUNDS_MAX = 16


@define
class _Batch:
    """Messages that were first sent in the same packet, and the peers that are owed a copy."""

    messages: list[bytes]
    peers: list[str]
    priority: int
    rounds_left: int = ROUNDS_MAX


class Fanout:
    """Tracks the copies that are owed.

    Attributes:
        unsent: The priority of each message with `to_all` that has not been in a packet yet.
        batches: The copies that are owed, oldest first within each priority.
    """

    __slots__ = ("_table", "batches", "unsent")

    def __init__(self, table: MemberTable) -> None:
        self._table = table
        self.unsent: dict[bytes, int] = {}
        self.batches: list[_Batch] = []

    def sent(self, parts: list[bytes], receivers: Sequence[Node]) -> None:
        """Record that a packet with the messages `parts` was sent to `receivers`."""
        reached = {node.name for node in receivers}
        for batch in self.batches:
            if reached and set(batch.messages).issubset(parts):
                batch.peers = [name for name in batch.peers if name not in reached]
        new = {part: self.unsent.pop(part) for part in parts if part in self.unsent}
        if new and self._table.alive_count <= SMALL_CLUSTER:
            peers = [it.name for it in self._table.sample(SMALL_CLUSTER) if it.name not in reached]
            self.batches.append(_Batch(list(new), peers, max(new.values())))

    def withdraw(self, message: bytes) -> None:
        """Send no further copies of `message`."""
        self.unsent.pop(message, None)
        for batch in self.batches:
            if message in batch.messages:
                batch.messages.remove(message)

    def run_round(
        self,
        budget: int,
        overhead: int,
        pack: Callable[[list[bytes]], bytes],
        send: Callable[[Node, bytes], None],
    ) -> None:
        """Send the copies that fit in `budget` bytes; each packet costs `overhead` bytes more.

        Copies wait while messages of at least their priority are unsent. They could not keep up
        with such a burst, and would delay the acks of a member on a slow link until its end.
        """
        self.batches.sort(key=lambda batch: -batch.priority)
        backlog = max(self.unsent.values(), default=-1)
        for batch in self.batches:
            if batch.priority <= backlog:
                break
            if not (batch.messages and batch.peers):
                continue
            packet = pack(batch.messages)
            while batch.peers and len(packet) + overhead <= budget:
                node = self._table.get(batch.peers.pop())
                if node is not None and node.state is ALIVE:
                    budget -= len(packet) + overhead
                    send(node, packet)
            if batch.peers:
                break
        for batch in self.batches:
            batch.rounds_left -= 1
        self.batches = [it for it in self.batches if it.messages and it.peers and it.rounds_left]
