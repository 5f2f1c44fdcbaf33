"""The invariants of a cluster of Raft servers.

The simulator runs most of these checks after every step, and the expensive ones periodically (see
`EVERY`). The checks after each step are incremental, so their cost does not grow with the log.

Comparing logs is cheap, because each log is checked against one shared table. For each (index,
term), the table holds the log entry and the term of the preceding entry. If every log agrees with
the table, then by induction two logs that match at one index match at all earlier indexes (Log
Matching). The other checks can therefore compare two logs by checking a single index.

Source: Raft paper figure 3; dissertation 3.6.3 (safety), 4 (membership), 6.4 (reads).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable
from itertools import combinations
from typing import Any, TypeAlias

from raft.entries import CONFIGURATION_SIZE, NO_ENTRIES, Entries, Entry, EntryKind, LogIds
from raft.errors import reduce_error
from raft.membership.configuration import Configuration
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Message,
    RequestVote,
    RequestVoteResponse,
)
from raft.outputs import Persist, Role
from raft.server.progress import PROBE
from raft.stored import Snapshot
from raft.testing.answers import Answers
from raft.testing.describe import describe
from raft.testing.disk import Disk

#: Maximum number of messages and writes that a server may output in one step.
OUTPUTS_MAX = 4096
#: One in `WATCH_EVERY` sent messages is sampled. Each sampled message is checked for modification
#: after `WATCHED_MAX` more messages have been sampled.
WATCH_EVERY = 16
WATCHED_MAX = 64
#: Default number of inputs that a server handles between two expensive checks, which cover the
#: server's internal invariants and a leader's records of its followers' progress.
EVERY = 8


#: The checker's record of one log entry: the preceding entry's term, the payload, the kind and the
#: configuration. The payload and the kind are None if only witnesses have the entry.
_Known: TypeAlias = tuple[int, bytes | None, EntryKind | None, Configuration | None]


class InvariantBroken(AssertionError):
    """A cluster broke an invariant.

    Attributes:
        rule: The name of the broken rule: one of the names that the `Invariants` docstring lists,
            or `liveness` if the cluster failed to make progress.
    """

    def __init__(self, rule: str, why: str) -> None:
        super().__init__(f"{rule}: {why}")
        self.rule = rule

    __reduce__ = reduce_error


class _Life:
    """The last observed state of a server; a restarted server gets a new `_Life`."""

    def __init__(self, disk: Disk, applied: int) -> None:
        self.disk = disk
        self.term = disk.hard_state.term
        self.vote = (self.term, disk.hard_state.voted_for)
        self.commit = 0
        self.applied = applied
        self.role = Role.FOLLOWER
        self.last = 0
        self.seq = 0
        self.steps = 0
        self.outputs = 0
        # The minimum index that each read may return.
        self.floors: dict[int, int] = {}
        # The configuration in effect after the last step.
        self.configuration = Configuration()
        # The term at each index according to the `Persist`s, including those not yet synced.
        self.log: dict[int, int] = {}


class Invariants:
    """The invariant checker of one simulation run. The following table lists the rules by name.

    | rule | what it means |
    |---|---|
    | `election-safety` | a term has at most one leader, ever |
    | `one-vote` | a server votes for at most one candidate in a term, even across crashes |
    | `leader-append-only` | a leader's log is never truncated or overwritten |
    | `log-matching` | if two logs have the same term at an index, they match up to that index |
    | `leader-completeness` | a new leader has every entry that was committed in an earlier term |
    | `state-machine-safety` | servers apply the same entries once, with equal results and digests |
    | `monotonic` | a process's term and commit index never decrease; a durable term is never lost |
    | `committed-is-durable` | a newly committed entry is on disk at a quorum |
    | `configuration-safety` | at most one pending membership change; old and new quorums overlap |
    | `outcomes` | an entry that was reported as lost is never committed |
    | `reads` | a read sees every entry that any server applied before the read began |
    | `progress` | no match index exceeds the follower's last durable index; in-flight limits hold |
    | `outbox` | a server sends only durable votes, and acknowledges only durable entries |
    | `mutation` | a message is not modified after it is sent |
    | `busy` | after `handle_timeout`, the next deadline is in the future |
    | `bounded` | a step has a bounded number of outputs; `Persist.seq` numbers are consecutive |

    `committed-is-durable` also requires that a leader advance the commit index only to an entry of
    the leader's own term.
    """

    def __init__(self, *, every: int = EVERY) -> None:
        """Create an invariant checker.

        `every` is the number of a server's steps between two runs of the expensive checks. If
        `every` is 0, the expensive checks are disabled.
        """
        self.every = every
        #: The leader of each term: its name and the sequence number of its process (`Host.life`).
        self.leaders: dict[int, tuple[str, int]] = {}
        #: The highest index that any server has committed. `committed` holds the terms of all
        #: committed entries.
        self.commit = 0
        self.committed: dict[int, int] = {}
        # The highest index that the leader of each term has committed.
        self._commits: dict[int, int] = {}
        self._votes: dict[tuple[str, int], str] = {}
        self._entries: dict[tuple[int, int], _Known] = {}
        self._snapshots: dict[int, bytes] = {}
        #: The applications' results and digests.
        self.answers = Answers()
        #: If set, unequal snapshots at one index break no rule, and this gets the server's name.
        self.on_unequal_snapshots: Callable[[str], None] | None = None
        self._sent = 0
        self._watched: deque[tuple[Message, str]] = deque()
        self._lost: set[tuple[int, int]] = set()
        self._lives: dict[str, _Life] = {}
        self._witnesses: set[str] = set()
        self._intersecting: dict[tuple[Configuration, Configuration], bool] = {}
        # Size of the largest entry. A single entry is sent even if it exceeds a size limit.
        self._largest = CONFIGURATION_SIZE
        # Largest index that any client knows to be committed.
        self._known = 0
        # The index and term of each forced configuration.
        self._forced: set[tuple[int, int]] = set()

    # --- startup

    def founded(self, configuration: Configuration) -> None:
        """Record the bootstrap configuration as the committed log entry at index 1."""
        self._entries.setdefault((1, 1), (0, b"", EntryKind.CONFIGURATION, configuration))
        self._witnesses.update(configuration.witnesses)
        self.committed.setdefault(1, 1)
        self.commit = max(self.commit, 1)

    def bootstrapped(self, machine: Any) -> None:
        """Record the committed log of a server that its constructor has bootstrapped."""
        self._witnesses.update(machine.configuration.witnesses)
        first = machine.snapshot.index if machine.snapshot else 1
        for index in range(first, machine.commit_index + 1):
            self.committed.setdefault(index, machine.term_at(index))
        self.commit = max(self.commit, machine.commit_index)

    def forced(self, name: str, machine: Any, failed: Container[str]) -> int:
        """Make the log of a server that has forced a configuration the committed log.

        Entries, terms and votes that only the `failed` servers knew are forgotten.

        Returns:
            The highest index up to which the earlier committed log is kept.
        """
        life, commit, term = self._lives[name], machine.commit_index, machine.term
        kept = life.commit
        while kept < commit - 1 and self.committed.get(kept + 1) == machine.term_at(kept + 1):
            kept += 1
        self.committed = {at: found for at, found in self.committed.items() if at <= kept}
        self.committed |= {at: machine.term_at(at) for at in range(kept + 1, commit + 1)}
        self.commit = life.commit = commit
        self._known = min(self._known, kept)
        self._commits = {term: commit}
        self._forced.add((commit, term))
        self._lost.clear()
        self.leaders = {at: leader for at, leader in self.leaders.items() if at < term}
        self._entries = {key: known for key, known in self._entries.items() if key[1] < term}
        self._votes = {key: to for key, to in self._votes.items() if key[0] not in failed}
        self._snapshots = {at: data for at, data in self._snapshots.items() if at <= kept}
        self.answers.forget_after(kept)
        return kept

    def born(self, name: str, machine: Any, disk: Disk, applied: int) -> None:
        """Record that a server has started from the state on its disk.

        Raises:
            InvariantBroken: The server's term is lower than the term on its disk.
        """
        life = self._lives[name] = _Life(disk, applied)
        if machine.term < disk.hard_state.term:
            raise InvariantBroken(
                "monotonic",
                f"{name} restarted in term {machine.term}, although its disk has term "
                f"{disk.hard_state.term}",
            )
        for index in range(disk.first_index, disk.last_index + 1):
            term = disk.term_at(index)
            assert term is not None
            life.log[index] = term
        if disk.snapshot is not None:
            life.log.setdefault(disk.snapshot.index, disk.snapshot.term)
        life.commit = machine.commit_index
        life.configuration = machine.configuration

    # --- outputs

    def sent(self, name: str, machine: Any, message: Message) -> None:
        """Check a message when it is sent.

        Raises:
            InvariantBroken: The message breaks a rule.
        """
        life = self._lives[name]
        life.outputs += 1
        self._sent += 1
        if self._sent % WATCH_EVERY == 0:
            self._watch(message)
        kind = type(message)
        if kind is RequestVote:
            self._vote(name, message.term, name)
            if (machine.role, machine.term) == (Role.CANDIDATE, message.term):
                # A late request from a server that is no longer a candidate cannot elect it.
                self._check_vote_request(name, life.disk, message)
        elif kind is RequestVoteResponse:
            if message.granted:  # type: ignore[union-attr]
                self._vote(name, message.term, message.to)
                state = life.disk.hard_state
                durable = (state.term, state.voted_for) == (message.term, message.to)
                if state.term <= message.term and not durable:
                    raise InvariantBroken(
                        "outbox", f"{name} granted a vote before the vote was durable: {message}"
                    )
        elif kind is AppendEntriesResponse and not message.rejected:  # type: ignore[union-attr]
            self._check_acknowledgement(name, life.disk, machine, message)
        elif type(message) is AppendEntries:  # a leader may send an entry before it writes it
            size = max(map(len, message.entries.payloads), default=0)
            self._largest = max(self._largest, CONFIGURATION_SIZE + size)

    def _watch(self, message: Message) -> None:
        """Remember a sent message, to detect later whether the message object was modified."""
        self._watched.append((message, describe(message)))
        if len(self._watched) > WATCHED_MAX:
            watched, before = self._watched.popleft()
            if (after := describe(watched)) != before:
                raise InvariantBroken("mutation", f"an output was mutated: {before} became {after}")

    def _vote(self, name: str, term: int, to: str) -> None:
        voted = self._votes.setdefault((name, term), to)
        if voted != to:
            raise InvariantBroken(
                "one-vote", f"{name} voted for both {voted} and {to} in term {term}"
            )

    def _check_vote_request(self, name: str, disk: Disk, message: Any) -> None:
        state = disk.hard_state
        if (state.term, state.voted_for) != (message.term, message.source):
            raise InvariantBroken(
                "outbox", f"{name} requested votes before its own vote was durable: {message}"
            )
        if not disk.covers(message.last_index, message.last_term):
            raise InvariantBroken(
                "outbox", f"{name}'s vote request names a last entry that is not durable: {message}"
            )

    def _check_acknowledgement(self, name: str, disk: Disk, machine: Any, message: Any) -> None:
        if disk.last_index < message.index:
            raise InvariantBroken(
                "outbox",
                f"{name} acknowledged entries that are not durable (its disk ends at index "
                f"{disk.last_index}): {message}",
            )
        term = machine.term_at(message.index)
        if machine.term == message.term and term and not disk.covers(message.index, term):
            raise InvariantBroken(
                "outbox",
                f"{name} acknowledged an entry, but has a different entry on disk: {message}",
            )

    def wrote(self, name: str, machine: Any, persist: Persist) -> None:
        """Check that a `Persist` from the server `name` satisfies Raft's invariants.

        Raises:
            InvariantBroken: The write violates an invariant, for example by changing a vote within
                a term.
        """
        life = self._lives[name]
        life.outputs += 1
        if persist.seq != life.seq + 1:
            raise InvariantBroken(
                "bounded",
                f"{name}'s Persist sequence numbers are not consecutive: {persist.seq} follows "
                f"{life.seq}",
            )
        life.seq = persist.seq
        log, entries, state = life.log, persist.entries, persist.hard_state
        vote, life.vote = life.vote, (state.term, state.voted_for)
        if vote[1] is not None and vote[0] == state.term and vote != life.vote:
            raise InvariantBroken(
                "one-vote",
                f"{name} changed its vote within a term: {state} follows (term, vote) {vote}",
            )
        if persist.snapshot is not None:
            self._check_snapshot(name, persist.snapshot)
            log.setdefault(persist.snapshot.index, persist.snapshot.term)
            if persist.truncate_from:
                log[persist.snapshot.index] = persist.snapshot.term
                self._cut(life, name, persist.truncate_from)
        if not entries.payloads:
            return
        self._cut(life, name, entries.first_index, entries)
        self._grow(life, name, entries)
        if entries.marks:
            self._check_changes(name, machine, life, entries)

    def _cut(self, life: _Life, name: str, index: int, entries: Entries = NO_ENTRIES) -> None:
        """Remove the entries at or after `index` from the checker's copy of a server's log.

        `entries` replace them. A committed entry may be removed only if `entries` restores it.
        """
        log = life.log
        if index not in log:
            return
        if life.role is Role.LEADER:
            raise InvariantBroken(
                "leader-append-only", f"the leader {name} overwrote its own entry at index {index}"
            )
        while index in log:
            kept = index <= entries.last_index and entries.term_at(index) == log[index]
            if not kept and self.committed.get(index) == log[index]:
                raise InvariantBroken(
                    "state-machine-safety", f"{name} removed the committed entry {index}"
                )
            del log[index]
            index += 1

    def _grow(self, life: _Life, name: str, entries: Entries) -> None:
        """Add `entries` to the checker's copy of a server's log, and check Log Matching."""
        log, table = life.log, self._entries
        before = log.get(entries.first_index - 1, 0)
        is_witness = name in self._witnesses
        for entry in entries:
            key = (entry.index, entry.term)
            log[entry.index] = entry.term
            hidden = is_witness and entry.configuration is None
            payload, kind = (None, None) if hidden else (entry.payload, entry.kind)
            known = table.get(key)
            if known is None:
                table[key] = (before, payload, kind, entry.configuration)
                self._largest = max(self._largest, CONFIGURATION_SIZE + len(entry.payload))
                if entry.configuration is not None:
                    self._witnesses.update(entry.configuration.witnesses)
            elif known[0] != before or not _same(known, entry, hidden=hidden):
                raise InvariantBroken(
                    "log-matching",
                    f"{name} has {entry} after an entry of term {before}, but an entry with the "
                    "same index and term had (previous term, payload, kind, configuration) "
                    f"{known}",
                )
            elif known[1] is None:
                table[key] = (before, payload, kind, entry.configuration)
            before = entry.term

    def _check_snapshot(self, name: str, snapshot: Snapshot) -> None:
        """Check a snapshot against the committed term, and against other snapshots of its index."""
        term = self.committed.get(snapshot.index)
        if term != snapshot.term:
            raise InvariantBroken(
                "state-machine-safety",
                f"{name} has {snapshot}, but the committed entry at the snapshot's index has term "
                f"{term}",
            )
        if name in self._witnesses:
            return
        file = snapshot.file
        data = bytes(snapshot.data) if file is None else b"%d %d" % (file.size, file.checksum)
        if self._snapshots.setdefault(snapshot.index, data) == data:
            return
        if self.on_unequal_snapshots is None:
            raise InvariantBroken(
                "state-machine-safety",
                f"{name}'s {snapshot} differs from an earlier snapshot at the same index",
            )
        self.on_unequal_snapshots(name)

    def _check_changes(self, name: str, machine: Any, life: _Life, entries: Entries) -> None:
        """Check that each configuration in `entries` safely follows the previous configuration.

        The quorums of the two configurations must overlap, and a leader must not append a
        configuration while another is pending.
        """
        changes = [(at, each) for at, each in entries.marks if each is not None]
        for index, configuration in changes:
            if (index, entries.term_at(index)) in self._forced:
                continue
            previous, earlier = machine.configuration, index - 1
            in_force = max(machine.applied_index, machine.configuration_index)
            while earlier > in_force and earlier in life.log:
                if self._is_change(life, earlier):
                    previous = self._entries[earlier, life.log[earlier]][3] or previous
                    if life.role is Role.LEADER:
                        raise InvariantBroken(
                            "configuration-safety",
                            f"{name} appended a configuration at index {index} while the "
                            f"configuration at index {earlier} was pending",
                        )
                    break
                earlier -= 1
            if previous.voters and not self._intersect(previous, configuration):
                raise InvariantBroken(
                    "configuration-safety",
                    f"{name} changed from {previous} to {configuration}, although their quorums "
                    "need not overlap",
                )

    def _is_change(self, life: _Life, index: int) -> bool:
        return self._entries[index, life.log[index]][2] is EntryKind.CONFIGURATION

    def _intersect(self, old: Configuration, new: Configuration) -> bool:
        """Return whether every quorum of one configuration overlaps every quorum of the other."""
        key = (old, new)
        found = self._intersecting.get(key)
        if found is None:
            everybody = sorted({*old.all_voters, *new.all_voters})
            found = self._intersecting[key] = not any(
                _is_quorum(old, set(chosen)) and _is_quorum(new, {*everybody} - {*chosen})
                for size in range(1, len(everybody))
                for chosen in combinations(everybody, size)
            )
        return found

    def applied(self, name: str, entries: Entries) -> None:
        """Check entries that are delivered to an application.

        Raises:
            InvariantBroken: An entry is out of order, or is not the committed entry at its index.
        """
        life = self._lives[name]
        if entries.first_index != life.applied + 1:
            raise InvariantBroken(
                "state-machine-safety",
                f"{name} applied {entries!r} out of order: its last applied index was "
                f"{life.applied}",
            )
        is_witness = name in self._witnesses
        for entry in entries:
            known = self._entries.get((entry.index, entry.term))
            hidden = is_witness and entry.configuration is None
            if (
                self.committed.get(entry.index) != entry.term
                or known is None
                or not _same(known, entry, hidden=hidden)
            ):
                raise InvariantBroken(
                    "state-machine-safety",
                    f"{name} applied {entry}, which is not the committed entry at that index",
                )
        life.applied = entries.last_index
        self._known = max(self._known, entries.last_index)

    def installed(self, name: str, snapshot: Snapshot) -> None:
        """Check a snapshot from which the server `name` restores its application's state.

        Raises:
            InvariantBroken: The snapshot is not newer than the last applied entry, does not match
                the committed log, or (except on a witness) differs from an earlier snapshot at the
                same index.
        """
        life = self._lives[name]
        if snapshot.index <= life.applied:
            raise InvariantBroken(
                "state-machine-safety",
                f"{name} restored {snapshot}, which is not after its last applied entry",
            )
        self._check_snapshot(name, snapshot)
        life.applied = snapshot.index

    def configurations(self) -> list[Configuration]:
        """Return the newest committed configuration and the uncommitted configurations after it."""
        changes = {at: known[3] for at, known in self._entries.items() if known[3] is not None}
        committed = [index for index, term in changes if self.committed.get(index) == term]
        newest = max(committed, default=0)
        return [
            configuration
            for (index, term), configuration in changes.items()
            if index > newest or (index == newest and self.committed[index] == term)
        ]

    def in_force(self) -> list[Configuration]:
        """Return each server's current configuration, or its last one if the server crashed."""
        return [life.configuration for life in self._lives.values()]

    def digested(self, name: str, index: int, digest: object) -> None:
        """Compare an application's digest with the first digest recorded at the same log index.

        Raises:
            InvariantBroken: The digests differ.
        """
        if difference := self.answers.state_differs(name, index, digest):
            raise InvariantBroken("state-machine-safety", difference)

    def lost(self, name: str, ids: LogIds) -> None:
        """Record that the server `name` reported that the proposals `ids` can never commit.

        Raises:
            InvariantBroken: One of the proposals is committed.
        """
        for index in range(ids.first, ids.last + 1):
            if self.committed.get(index) == ids.term:
                raise InvariantBroken(
                    "outcomes", f"{name} reported the committed entry {ids.term}/{index} as lost"
                )
            self._lost.add((index, ids.term))

    # --- reads

    def read_floor(self) -> int:
        """Return the lowest read index that is valid for a linearizable read that starts now."""
        return self._known

    def read_began(self, name: str, read: int, floor: int) -> None:
        """Record that server `name` has started the linearizable read with the ID `read`.

        `floor` is the value of `read_floor` at the start of the read. A read index below `floor`
        would make the read stale.
        """
        self._lives[name].floors[read] = floor

    def read_ended(self, name: str, read: int, index: int | None) -> None:
        """Check a finished read; `index` is the read index, or None if the read failed.

        Raises:
            InvariantBroken: The read is stale: before the read began, a server had applied a higher
                index, or another read had finished at a higher index. Also raised if the server
                `name` has not yet applied the read index.
        """
        life = self._lives[name]
        floor = life.floors.pop(read, 0)
        if index is None:
            return
        if index < floor:
            raise InvariantBroken(
                "reads",
                f"{name} served a stale read at index {index}: index {floor} was committed before "
                "the read began",
            )
        if life.applied < index:
            raise InvariantBroken(
                "reads",
                f"{name} served a read at index {index}, but has applied only index {life.applied}",
            )
        self._known = max(self._known, index)

    def open_reads(self, names: Iterable[str]) -> list[tuple[str, int]]:
        """Return (server, read number) for each unfinished read of the servers in `names`.

        Reads that began before a server's last restart are not included.
        """
        return [(name, read) for name in names for read in self._lives[name].floors]

    # --- steps

    def stepped(self, name: str, life_number: int, machine: Any, *, is_late: bool) -> None:
        """Check one server after one of its inputs.

        `life_number` identifies the server's process. `is_late` means that `handle_timeout` left a
        deadline that is not in the future.
        """
        life = self._lives[name]
        if is_late:
            raise InvariantBroken(
                "busy", f"{name}'s deadline is still due after its timeout was handled"
            )
        if life.outputs > OUTPUTS_MAX:
            raise InvariantBroken(
                "bounded", f"{name} produced too many outputs in one step: {life.outputs}"
            )
        life.outputs = 0
        term, role, commit = machine.term, machine.role, machine.commit_index
        if term < life.term or commit < life.commit:
            raise InvariantBroken(
                "monotonic",
                f"{name}'s term or commit index decreased: term {term}, commit index {commit}",
            )
        led = life.role is Role.LEADER and life.term == term
        if role is Role.LEADER:
            self._check_leader(name, life_number, life, machine, led=led)
        life.term, life.role = term, role
        if commit > life.commit:
            self._committed(name, life, machine, led=led)
            life.commit = commit
        life.configuration = machine.configuration
        life.steps += 1
        if self.every and life.steps % self.every == 0:
            machine.check_invariants()
            if role is Role.LEADER:
                self._check_progress(name, machine)

    def _check_leader(
        self, name: str, life_number: int, life: _Life, machine: Any, *, led: bool
    ) -> None:
        """Check Election Safety and Leader Completeness, or that a leader's log has not shrunk.

        `led` is true if the server was already the leader in this term at the previous check.
        """
        term, last = machine.term, machine.last_index
        if led:
            if last < life.last:
                raise InvariantBroken(
                    "leader-append-only", f"the log of the leader {name} shrank to index {last}"
                )
        else:
            leader = self.leaders.setdefault(term, (name, life_number))
            if leader != (name, life_number):
                raise InvariantBroken(
                    "election-safety", f"{name} and {leader[0]} are both leaders in term {term}"
                )
            # A leader need not have the entries that leaders of later terms committed.
            known = max((at for by, at in self._commits.items() if by < term), default=0)
            found = machine.term_at(known)
            if known > last or (found is not None and known and found != self.committed[known]):
                raise InvariantBroken(
                    "leader-completeness",
                    f"{name} is the leader in term {term} but lacks the committed entry "
                    f"{known}: its log has term {found} there and ends at {last}",
                )
        life.last = last

    def _committed(self, name: str, life: _Life, machine: Any, *, led: bool) -> None:
        """Check the entries that a server has just committed."""
        commit = machine.commit_index
        term = machine.term_at(commit)
        if commit > self.commit:
            for index in range(self.commit + 1, commit + 1):
                at = self.committed[index] = machine.term_at(index)
                if (index, at) in self._lost:
                    raise InvariantBroken(
                        "outcomes",
                        f"entry {index} of term {at} was committed after being reported as lost",
                    )
            self.commit = self._commits[machine.term] = commit
            self._check_durable(name, life, machine, led=led)
        elif term is not None and term != self.committed[commit]:
            raise InvariantBroken(
                "state-machine-safety",
                f"{name} committed an entry of term {term} at index {commit}, but the entry "
                f"already committed there has term {self.committed[commit]}",
            )

    def _check_durable(self, name: str, life: _Life, machine: Any, *, led: bool) -> None:
        """Check that a quorum has the newly committed entries on disk."""
        commit = self.commit
        term = self.committed[commit]
        if led and machine.role is Role.LEADER and term != machine.term:
            raise InvariantBroken(
                "committed-is-durable",
                f"{name}, the leader in term {machine.term}, commits entry {commit} of term "
                f"{term} by counting replicas",
            )
        having = {server for server, at in self._lives.items() if at.disk.covers(commit, term)}
        in_force = (life.configuration, machine.configuration)
        if not any(_is_quorum(each, having) for each in in_force if each.voters):
            raise InvariantBroken(
                "committed-is-durable",
                f"{name} committed entry {commit}, which is durable only on {sorted(having)} and "
                "not on a quorum",
            )

    def _check_progress(self, name: str, machine: Any) -> None:
        """Check a leader's match index, next index and in-flight data for each follower."""
        config, status = machine.config, machine.status()
        for peer in status.peers:
            if not (peer.match < peer.next and peer.match <= status.last_index):
                raise InvariantBroken(
                    "progress", f"the leader {name} has an invalid match or next index: {peer}"
                )
            most = config.inflight_size_max + config.append_size_max + self._largest
            if peer.inflight > config.inflight_messages_max or peer.inflight_size > most:
                raise InvariantBroken(
                    "progress",
                    f"the leader {name} exceeded its in-flight limits for a follower: {peer}",
                )
            if peer.state is PROBE and peer.inflight:
                raise InvariantBroken(
                    "progress",
                    f"the leader {name} has entries in flight to a follower in the probe state: "
                    f"{peer}",
                )
            life = self._lives.get(peer.id)
            if life is None or life.term != machine.term or life.disk.is_liar:
                # The follower is in another term, or its disk has lost durable entries. The servers
                # must detect that themselves.
                continue
            if life.disk.last_index < peer.match:
                raise InvariantBroken(
                    "progress",
                    f"{peer.id}'s disk ends at index {life.disk.last_index}, below the match "
                    f"index that the leader {name} records: {peer}",
                )


def _same(known: _Known, entry: Entry, *, hidden: bool) -> bool:
    """Return whether `entry` matches `known`, the entry that the checker recorded earlier.

    `hidden` means that the payload of `entry` is unknown, as on a witness.
    """
    if known[3] != entry.configuration:
        return False
    return hidden or known[1] is None or known[1:3] == (entry.payload, entry.kind)


def _is_quorum(configuration: Configuration, servers: set[str]) -> bool:
    """Return whether `servers` form a quorum, without using the quorum code under test."""
    halves = (configuration.voters, configuration.voters_outgoing)
    return all(2 * len(servers.intersection(half)) > len(half) for half in halves if half)
