"""Raft and the key-value store as one machine, under the contract of both.

Owns the proposed entries and the requests that wait for them. It has no sockets, no disk and no
clock, so that `raft.testing` runs it like a plain `Raft`, and the server of this example runs it
over TCP. `SendMessage` and `Persist` are passed on for the driver, events for the application;
`EntriesCommitted` too, after it was applied here.

Source: Raft dissertation 6.4 (reads) and 6.3 (sessions).
"""

from __future__ import annotations

from collections import deque
from math import isfinite
from random import Random
from typing import Final, TypeAlias

from kvstore.commands import Tick
from kvstore.watches.watches import Watches
from raft import (
    Change,
    Config,
    Configuration,
    Drop,
    EntriesCommitted,
    LogId,
    Message,
    Output,
    Persist,
    ProposalDropped,
    ProposalsExpired,
    ProposalsLost,
    Raft,
    ReadFailed,
    ReadReady,
    ReadRefused,
    Role,
    SendMessage,
    SnapshotInstalled,
    Stored,
)
from shoal.node.state.expiry import ExpiryProposer, milliseconds
from shoal.node.state.replica import Replica, request_entry
from shoal.node.state.snapshots import COMPACT_EVERY, Snapshots
from shoal.node.wire.responses import Answer, Answered, Refused, Retry

#: The most reads of clients that one read of Raft is for.
JOINED_MAX: Final = 64


ReplicatedOutput: TypeAlias = Output | Answered


class ReplicatedStore:
    """One server of a replicated store.

    Args:
        id: As for `Raft`.
        config: As for `Raft`.
        rng: As for `Raft`.
        now: The present time.
        stored: The log on disk; the state begins with its snapshot.
        compact_every: The fewest entries between two snapshots; a large state waits for more, so
            that snapshots cost no more than the entries.
        replica: The state to begin with; another class may execute more than the store's commands.

    Attributes:
        raft: The server's Raft: for queries only, inputs go through the methods here.
        replica: The state: for queries only.
        watches: The watches of this server's copy. They have their own timers, which `next_timeout`
            leaves out: a driver that offers watches calls them itself.
    """

    def __init__(
        self,
        id: str,  # noqa: A002  # as in `Raft`
        config: Config,
        *,
        rng: Random,
        now: float,
        stored: Stored | None = None,
        compact_every: int = COMPACT_EVERY,
        replica: Replica | None = None,
    ) -> None:
        stored = stored or Stored()
        self.raft = Raft(id, config, rng=rng, now=now, stored=stored)
        self.replica = replica or Replica()
        if stored.snapshot is not None:
            self.replica.restore(bytes(stored.snapshot.data))
        self.watches = Watches(self.replica.store)
        self._outputs: deque[ReplicatedOutput] = deque()
        # Above all numbers before a restart, so that no answer is taken for that of an old request.
        self._count = milliseconds(now) << 20
        # By the index of an entry: the number of its request, and the entry's term.
        self._proposed: dict[int, tuple[int, int]] = {}
        # By the number of Raft's read: the numbers of the requests that it is for, and their
        # commands.
        self._queries: dict[int, list[tuple[int, bytes]]] = {}
        # Those of the last read, which more may join until Raft is polled: nothing was sent since
        # then, and no write was answered.
        self._joinable: list[tuple[int, bytes]] | None = None
        self._snapshots = Snapshots(self.raft, self.replica, compact_every)
        # The term of the last entry that was applied since the start.
        self._applied_term = 0
        self._ticks = ExpiryProposer(self.raft, self.replica, now)
        # Whether the state may have changed since the last `_upkeep`.
        self._has_applied = True
        # The latest `now` of any call; an earlier one counts as this.
        self._now = now

    # --- the contract

    def poll(self) -> ReplicatedOutput | None:
        """Return the oldest output not yet fetched, or None.

        Raft is polled only now, and not at each input, so that the messages that it builds have as
        many entries as possible. The upkeep after applied entries begins with the next input.
        """
        if not self._outputs:
            self._joinable = None
            output = self.raft.poll()
            if output is None or type(output) is SendMessage or type(output) is Persist:
                return output  # most are these, and they are nothing to us
            self._handle(output)
        return self._outputs.popleft()

    def next_timeout(self) -> float | None:
        """Return when `handle_timeout` is due, or None."""
        due, own = self.raft.next_timeout(), self._ticks.due
        if (snapshot := self._snapshots.due) is not None:
            own = snapshot if own is None else min(own, snapshot)
        return due if own is None else own if due is None else min(due, own)

    def handle_timeout(self, now: float) -> None:
        """Do what is due at `now`; earlier calls change nothing."""
        now = self._clock(now)
        due = self.next_timeout()
        self.raft.handle_timeout(now)
        if due is None or now < due:
            return
        if self._ticks.tick(now):
            self._has_applied = True
        self._upkeep(now)

    # --- inputs from network and disk, as for `Raft`

    def receive(self, message: Message, now: float) -> None:
        """Receive a message of a peer."""
        now = self._clock(now)
        self.raft.receive(message, now)
        self._upkeep(now)

    def persisted(self, seq: int, now: float) -> None:
        """Note that everything up to `Persist(seq)` is durable."""
        now = self._clock(now)
        self.raft.persisted(seq, now)
        self._upkeep(now)

    def unreachable(self, peer: str, now: float) -> None:
        """Note that a server can't be reached."""
        now = self._clock(now)
        self.raft.unreachable(peer, now)
        self._upkeep(now)

    # --- inputs from operators, as for `Raft`

    def bootstrap(self, configuration: Configuration, now: float) -> None:
        """Found a cluster."""
        now = self._clock(now)
        self.raft.bootstrap(configuration, now)
        self._upkeep(now)

    def change(self, change: Change, now: float) -> LogId:
        """Change the membership; only the leader can."""
        now = self._clock(now)
        log_id = self.raft.change(change, now)
        self._upkeep(now)
        return log_id

    def confirm_change(self, now: float) -> bool:
        """Have all servers write down that the last change of the membership is committed.

        They do so with the next entry only. If all lost their power before that, they would still
        ask the voters before the change, whose disks may be gone.

        Returns:
            Whether the entry was accepted.
        """
        now, last_index = self._clock(now), self.raft.last_index
        self._ticks.propose(Tick(), now)
        self._upkeep(now)
        return self.raft.last_index > last_index

    def campaign(self, now: float) -> None:
        """Try to be elected without waiting."""
        now = self._clock(now)
        self.raft.campaign(now)
        self._upkeep(now)

    def transfer(self, to: str, now: float) -> None:
        """Have another server lead."""
        now = self._clock(now)
        self.raft.transfer(to, now)
        self._upkeep(now)

    def step_down(self, now: float) -> None:
        """Stop leading, and have the server with the longest log elected."""
        now = self._clock(now)
        self.raft.step_down(now)
        self._upkeep(now)

    # --- inputs from clients

    def execute(self, request: bytes, now: float) -> int:
        """Execute a request of a session, once; only the leader can.

        Args:
            request: The request, as `raft.sessions` encodes it. Malformed bytes are answered too.
            now: The present time.

        Returns:
            A number that `Answered` repeats, unless the server crashes before.
        """
        now = self._clock(now)
        payload = request_entry(request, milliseconds(now))
        number = self._number()
        try:
            entry = self.raft.propose(payload, now)
        except ProposalDropped as dropped:
            if dropped.reason is Drop.TOO_LARGE:
                self._answer(number, Refused(dropped.reason.value))
            else:
                self._answer(number, Retry(dropped.reason.value, dropped.leader))
        else:
            self._proposed[entry.index] = (number, entry.term)
        self._upkeep(now)
        return number

    def query(self, command: bytes, now: float) -> int:
        """Answer a read, linearizably, from this server's copy.

        Args:
            command: A command that only reads, as `kvstore.encode_command` encodes it.
                Malformed bytes are answered too.
            now: The present time.

        Returns:
            A number that `Answered` repeats, unless the server crashes before.
        """
        if type(command) is not bytes:
            raise TypeError("a command must be bytes")
        now = self._clock(now)
        number = self._number()
        if self._joinable is not None and len(self._joinable) < JOINED_MAX:
            self._joinable.append((number, command))
            return number
        try:
            read = self.raft.read(now)
        except ReadRefused as refused:
            self._answer(number, Retry(str(refused), refused.leader))
        else:
            self._joinable = self._queries[read] = [(number, command)]
        self._upkeep(now)
        return number

    @property
    def is_alone(self) -> bool:
        """Whether all that was ever acknowledged is applied here: it leads, with the only vote.

        Then a read is linearizable if it just asks `replica`.
        """
        raft = self.raft
        is_first = self._applied_term == raft.term and raft.role is Role.LEADER
        return is_first and raft.configuration.all_voters == (raft.id,)

    # --- outputs

    def _handle(self, output: Output) -> None:
        """Do the application's part of an output of Raft, and pass it on."""
        self._outputs.append(output)
        match output:
            case EntriesCommitted():
                self._has_applied = True
                self._apply(output)
                self._applied_term = output.entries.term_at(output.entries.last_index)
            case SnapshotInstalled(snapshot):
                self._has_applied = True
                self.replica.restore(bytes(snapshot.data))
                self.watches.reset(self.replica.store)
                self._snapshots.installed()
            case ReadReady(read):
                for number, command in self._queries.pop(read):
                    self._answer(number, self.replica.query(command))
            case ReadFailed(read, reason, leader):
                for number, _ in self._queries.pop(read):
                    self._answer(number, Retry(reason.value, leader))
            case ProposalsLost(ids) | ProposalsExpired(ids):
                for id_ in ids:
                    self._lose(id_)
            case _:
                pass

    def _apply(self, committed: EntriesCommitted) -> None:
        """Apply entries, and answer the requests that wait for them."""
        store = self.replica.store
        for index, payload in committed.commands():
            self._snapshots.applied(len(payload))
            answer = self.replica.apply(index, payload)
            waiting = self._proposed.get(index)
            if waiting is None or waiting[1] != committed.entries.term_at(index):
                continue
            del self._proposed[index]
            assert answer is not None, "no request waits for upkeep"
            self._answer(waiting[0], answer)
        if self.replica.store is not store:  # an entry restored a snapshot
            self.watches.reset(self.replica.store)

    def _lose(self, entry: LogId) -> None:
        """Answer `Retry` for an entry that may be lost: the session prevents a second execution."""
        waiting = self._proposed.pop(entry.index, None)
        if waiting is not None:
            assert waiting[1] == entry.term, "one entry at a time stands at an index"
            self._answer(waiting[0], Retry("another leader took over", self.raft.leader))

    def _answer(self, number: int, answer: Answer) -> None:
        self._outputs.append(Answered(number, answer))

    def _clock(self, now: float) -> float:
        """Return the latest `now` of any call, for timers and entries: time never goes back.

        Raises:
            ValueError: `now` is not finite.
        """
        if not isfinite(now):
            raise ValueError(f"not a time: {now}")
        self._now = max(self._now, now)
        return self._now

    def _number(self) -> int:
        self._count += 1
        return self._count

    # --- upkeep, after every input

    def _upkeep(self, now: float) -> None:
        """Set the time of the next `Tick`, and go on with the snapshot."""
        has_applied, self._has_applied = self._has_applied, False
        self._ticks.look(now, has_applied=has_applied)
        self._snapshots.go_on(now, has_applied=has_applied)
