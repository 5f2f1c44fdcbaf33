"""The replicated state, through which every change to a key passes.

This module keeps the parts of the state consistent by applying the effects of each change to
sessions, deadlines and quotas. It contains no command logic. The commands are implemented in
`kvstore.applying`, using the interface that `State` shares with a transaction's `Draft`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeAlias

from kvstore.acl.access import OPERATIONS, Acl, AclMode
from kvstore.acl.rules import Level
from kvstore.change import Change
from kvstore.config import INTEGER_MAX, Config
from kvstore.entry import KEY, LOCK_AND_TTL, TTL, VALUE, LockAndTtl, Record
from kvstore.keys import HIDDEN
from kvstore.refusals import Denied, Refusal, TooLarge
from kvstore.state.deadlines import Deadlines
from kvstore.state.directories import Directories
from kvstore.state.history import History
from kvstore.state.quotas import Quotas, weight
from kvstore.state.sequences import Sequences
from kvstore.state.sessions import Sessions
from kvstore.state.tree import Tree

# A key, its previous record, the size of its new value (None if it is deleted), and its new lock
# and TTL.
Move: TypeAlias = tuple[str, Record | None, int | None, LockAndTtl | None]


class State:
    """The state that is identical on every replica.

    Attributes:
        config: The configuration.
        tree: Keys, history and prefix index.
        applied: The index of the command last applied, or being applied.
        index: The revision assigned to the changes of the current or last command. The value equals
            `applied` unless `Config.counted_from` is set.
        counted_from: A copy of `Config.counted_from`, which is 0 unless revisions are consecutive.
        clock: Logical time in milliseconds.
        offset: The offset that converts the proposer's `now` to logical time.
        now: The proposer's time for the current command, or None if the command has no time.
        actor: The accessor ID of the current command's token, or None.
        answer_max: The maximum size in bytes of the current command's result, or None.
        sessions: Sessions, their deadlines, and lock delays.
        deadlines: The expiry times of keys that have a TTL.
        sequences: The next sequence number of each directory that has a counter.
        quotas: The limits and the usage of subtrees.
        acl: Policies, roles and tokens.
        guarded: Whether access control is enabled.
        limited: Whether there are quotas.
    """

    def __init__(self, config: Config) -> None:
        self.config = config
        history = History(config.history_changes, config.history_age)
        self.tree = Tree(history, Directories(config.separator))
        self.applied = 0
        self.index = 0
        self.counted_from = config.counted_from
        self.clock = 0
        self.offset = 0
        self.now: int | None = None
        self.actor: str | None = None
        self.answer_max: int | None = None
        self.sessions = Sessions()
        self.deadlines = Deadlines()
        self.sequences = Sequences()
        self.quotas = Quotas()
        self.acl = Acl(config.acl)
        self.guarded = config.acl is not AclMode.OFF
        self.limited = False

    @property
    def state(self) -> State:
        """The `State` itself, so that `writer.state` works for both a `State` and a `Draft`."""
        return self

    # --- changes by single commands; the parameter name `bonds` is kept for compatibility

    def update(
        self, old: Record, value: bytes, flags: int, bonds: LockAndTtl | None, cause: int
    ) -> Record:
        """Replace a key's contents and return its record; `bonds` is the new `LockAndTtl`."""
        new = self.tree.update(self.index, old, value, flags, bonds, cause)
        if self.limited or bonds is not old[LOCK_AND_TTL]:
            self.follow(old[KEY], old, new)
        return new

    def create(
        self, key: str, value: bytes, flags: int, bonds: LockAndTtl | None, cause: int
    ) -> Record:
        """Add a key that is absent and return its record; `bonds` is the key's `LockAndTtl`."""
        new = self.tree.create(self.index, key, value, flags, bonds, cause)
        if self.limited or bonds is not None:
            self.follow(key, None, new)
        return new

    def delete(self, old: Record, cause: int) -> None:
        """Remove an existing key."""
        self.tree.delete(self.index, old, cause)
        if self.limited or old[LOCK_AND_TTL] is not None:
            self.follow(old[KEY], old, None)

    def follow(self, key: str, old: Record | None, new: Record | None) -> None:
        """Update sessions, deadlines and quotas after a change to a key."""
        old_lock_and_ttl = None if old is None else old[LOCK_AND_TTL]
        new_lock_and_ttl = None if new is None else new[LOCK_AND_TTL]
        if old_lock_and_ttl != new_lock_and_ttl:
            self.sessions.bind(key, old_lock_and_ttl, new_lock_and_ttl)
            if new_lock_and_ttl is None or new_lock_and_ttl[TTL] is None:
                self.deadlines.disarm(key)
        if self.limited:
            self.quotas.count(*_gain(key, old, None if new is None else len(new[VALUE])))

    def rearm(self, key: str, ttl: int) -> int:
        """Restart a key's TTL, and return its deadline."""
        return self.deadlines.arm(key, self.clock, ttl)

    def put_sequence(self, directory: str, number: int) -> None:
        """Set a directory's next sequence number; 0 removes the directory's counter."""
        self.sequences.put(directory, number)

    def over_limit(self, moves: Sequence[Move]) -> Refusal | None:
        """Return a refusal if the changes would exceed a session's key limit or a quota."""
        changes = []
        for _, old, _, lock_and_ttl in moves:
            changes.append((None if old is None else old[LOCK_AND_TTL], lock_and_ttl))
        gains = self.sessions.gains(changes)
        limit = self.config.session_keys_max
        for session in sorted(gains):
            if (gain := gains[session]) > 0:
                count = self.sessions.key_count(session) + gain
                if count > limit:
                    return TooLarge("session", count, limit)
        if not self.limited:
            return None
        return self.quotas.exceeded(_gain(key, old, size) for key, old, size, _ in moves)

    # --- the rest of the `Writer` interface

    def force(self, key: str) -> None:
        """Do nothing, because `State.update`, unlike a `Draft`, always records a change."""

    def past(self, key: str, revision: int) -> Record | None:
        """Return the record of a key at a revision."""
        return self.tree.past(key, revision)

    def past_between(self, low: str, high: str | None, revision: int) -> list[Record]:
        """Return the records of a range at a revision, in order."""
        return self.tree.past_between(low, high, revision)

    def deleted_between(self, low: str, high: str | None, since: int) -> list[tuple[str, int]]:
        """Return (key, deletion revision) for each key in a range deleted after `since`.

        The pairs are in key order.
        """
        return self.tree.deleted_between(low, high, since)

    def is_now(self, revision: int) -> bool:
        """Return whether no key has changed after `revision`."""
        return revision >= self.tree.revision

    def index_to_wait(self, index: int) -> int:
        """Return `index` for use in a blocking query, replacing 0 with 1 after the first command.

        Clients pass an index of 0 to mean "do not block".
        """
        return index or min(1, self.newest)

    # --- permissions

    def denied(self, operation: str, label: str) -> Refusal | None:
        """Return a refusal if the actor lacks permission for an operation, or None.

        Args:
            operation: The name of an operation in `kvstore.acl.access.OPERATIONS`. The operation
                must be one that requires a permission.
            label: The target of the operation: a key, a session's node, or "" for the whole store.
        """
        if not self.guarded:
            return None
        if label.startswith(HIDDEN):
            # Key rules do not cover hidden keys, which require the same permission as `Configure`.
            operation, label = "configure", ""
        right = OPERATIONS[operation]
        assert right is not None, operation
        authorizer = self.acl.authorizer(self.actor, self.clock)
        if (
            authorizer is not None
            and right.resource == "key"
            and not right.whole
            and authorizer.allows_key(label, right.level)
        ):
            return None
        decision = self.acl.explain(self.actor, operation, label, now=self.clock)
        return None if decision.allowed else Denied(operation, label, str(decision))

    def range_denied(
        self, operation: str, low: str, high: str | None, *, level: Level = Level.WRITE
    ) -> Refusal | None:
        """Return a refusal unless the actor has permission on the whole range."""
        if not self.guarded:
            return None
        authorizer = self.acl.authorizer(self.actor, self.clock)
        if authorizer is None or low.startswith(HIDDEN):
            return self.denied(operation, low)
        decision = authorizer.decide_range(low, high, level)
        return None if decision.allowed else Denied(operation, low, str(decision))

    # --- entries

    def expires(self, record: Record) -> int | None:
        """Return the time at which a key expires, or None if the key has no TTL.

        `record` must be the key's current record, not a record from the history.
        """
        lock_and_ttl = record[LOCK_AND_TTL]
        return None if lock_and_ttl is None else self.deadlines.table.get(record[KEY])

    def reconfigure(self, config: Config) -> None:
        """Replace the configuration."""
        self.config = config
        self.counted_from = config.counted_from
        self.tree.history.configure(config.history_changes, config.history_age)
        self.acl.set_mode(config.acl)
        self.guarded = config.acl is not AclMode.OFF

    # --- commands and revisions

    def begin(self, index: int, now: int | None, actor: str | None, answer_max: int | None) -> None:
        """Store the index, time, actor and result size limit of the command about to be applied."""
        self.applied = self.index = index
        self.now = now
        self.actor = actor
        self.answer_max = answer_max
        if self.counted_from:
            self.next_revision()

    @property
    def newest(self) -> int:
        """The newest revision that can be read."""
        first = self.counted_from
        if not first:
            return self.applied
        last = self.tree.revision
        return last if last > first else first  # noqa: FURB136 (`max` takes three times as long)

    def next_revision(self) -> None:
        """Start the next consecutive revision. Call this only if `Config.counted_from` is set."""
        self.index = self.newest + 1

    # --- time

    def advance(self, now: int) -> None:
        """Advance logical time to match the proposer's time. Logical time never decreases."""
        clock = now + self.offset
        if clock > self.clock:
            self.clock = clock if clock < INTEGER_MAX else INTEGER_MAX  # noqa: FURB136
        if self.config.history_age is not None:
            self.tree.history.mark(self.clock)

    def next_deadline(self) -> int | None:
        """Return the first logical time at which a session or key expires, or None."""
        both = (self.deadlines.next, self.sessions.deadlines.next)
        return min((deadline for deadline in both if deadline is not None), default=None)

    def trim_history(self) -> list[Change]:
        """Trim the history to its limit, and free a batch of changes that are no longer needed.

        Returns:
            The changes that were freed.
        """
        self.tree.history.forget_excess()
        return self.tree.free_changes()

    # --- aliases kept for compatibility

    settle, tend, refuse = follow, trim_history, over_limit

    def room(
        self, key: str, old: Record | None, size: int, lock_and_ttl: LockAndTtl | None, /
    ) -> Refusal | None:
        """Call `over_limit` for a single change to a key."""
        return self.over_limit([(key, old, size, lock_and_ttl)])


def _gain(key: str, old: Record | None, size: int | None) -> tuple[str, int, int]:
    """Return (key, keys added, bytes added) for a change, for quota accounting.

    `size` is the size of the new value, or None for a deletion.
    """
    keys_before, size_before = weight(key, None if old is None else len(old[VALUE]))
    keys_after, size_after = weight(key, size)
    return key, keys_after - keys_before, size_after - size_before
