"""`Draft`, which tracks a transaction's uncommitted writes so that they can be rolled back.

Operations modify the state in place, so that later operations see their effects. The draft saves
the original record of each modified key. `Draft.commit` adds at most one change per key to the
history. A rollback restores the original record of every modified key. Writing in place is cheaper
than working on a copy, because most transactions succeed.

A deletion of many keys is deferred until the commit; `kvstore.state` has its invariants.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import TypeAlias

from kvstore.change import NO_LINK
from kvstore.config import INTEGER_MAX
from kvstore.entry import (
    CREATE_REVISION,
    FLAGS,
    KEY,
    LOCK_AND_TTL,
    MOD_REVISION,
    VALUE,
    VERSION,
    Entry,
    LockAndTtl,
    Record,
    make_entry,
    ttl_of,
)
from kvstore.keys import first_of
from kvstore.refusals import Refusal
from kvstore.state.directories import NO_DIRECTORY
from kvstore.state.ordered import OrderedKeys
from kvstore.state.past_keys import PastKeys
from kvstore.state.state import Move, State

_NOT_YET = -1

# A key, its records before and after the transaction, and whether it affects a session, a deadline
# or a quota.
_Net: TypeAlias = tuple[str, Record | None, Record | None, bool]


class Draft:
    """A transaction in progress, whose writes can still be rolled back.

    The writes modify the store's state directly, and the draft keeps the previous records.
    """

    __slots__ = ("_before", "_causes", "_forced", "_numbers", "_rearmed", "deletions", "state")

    def __init__(self, state: State) -> None:
        self.state = state
        # The record of each written key before the transaction, in the order of the first writes.
        self._before: dict[str, Record | None] = {}
        self._causes: dict[str, int] = {}
        self._forced: dict[str, None] = {}
        self._rearmed: dict[str, int] = {}
        self._numbers: dict[str, int] = {}
        # The sorted keys and the cause of each deferred deletion, by a name that no key can have.
        # The name marks the deletion's place in `_before`, which overrides it for single keys.
        self.deletions: dict[str, tuple[list[str], int]] = {}

    # --- the `Writer` interface that operations use

    def update(
        self, old: Record, value: bytes, flags: int, lock_and_ttl: LockAndTtl | None, cause: int
    ) -> Record:
        """Replace a key's value, flags, lock and TTL, and return the new record."""
        index = self.state.index
        # A key's version increases once per revision, regardless of the number of writes.
        version = old[VERSION] if old[MOD_REVISION] == index else old[VERSION] + 1
        key, created = old[KEY], old[CREATE_REVISION]
        new = (key, value, flags, created, index, version, lock_and_ttl, _NOT_YET, NO_DIRECTORY)
        self._before.setdefault(key, old)
        self._causes[key] = cause
        self.state.tree.records[key] = new
        return new

    def create(
        self, key: str, value: bytes, flags: int, lock_and_ttl: LockAndTtl | None, cause: int
    ) -> Record:
        index = self.state.index
        new = (key, value, flags, index, index, 1, lock_and_ttl, _NOT_YET, NO_DIRECTORY)
        self._before.setdefault(key, None)
        self._causes[key] = cause
        self.state.tree.records[key] = new
        self.state.tree.keys.add(key)
        return new

    def delete(self, old: Record, cause: int) -> None:
        """Remove the key whose current record is `old`."""
        key = old[KEY]
        self._before.setdefault(key, old)
        self._causes[key] = cause
        del self.state.tree.records[key]
        self.state.tree.keys.remove(key)

    def delete_all(self, keys: list[str], cause: int) -> None:
        """Remove existing keys, which are sorted."""
        records = self.state.tree.records
        if len(keys) > self.state.slice_size:
            name = f"\0\0{len(self.deletions)}"
            written = [key for key in self._before if _has(keys, key)]
            self._before[name], self.deletions[name] = None, (keys, cause)
            keys = written
        for key in keys:
            self.delete(records[key], cause)

    def expose(self, low: str, high: str | None) -> None:
        """Perform the deferred deletions from `low` to the exclusive end `high`."""
        for keys, cause in self.deletions.values():
            end = None if high is None else bisect_left(keys, high)
            for key in keys[bisect_left(keys, low) : end]:
                if key not in self._before:
                    self.delete(self.state.tree.records[key], cause)

    def rearm(self, key: str, ttl: int) -> int:
        """Restart the key's TTL of `ttl` milliseconds when this draft is committed.

        Return the new expiry time, in milliseconds on the store's logical clock (`State.clock`).
        """
        expires = min(self.state.clock + ttl, INTEGER_MAX)
        self._rearmed[key] = expires
        return expires

    def expires(self, record: Record) -> int | None:
        """Return the time at which a key expires, or None if the key has no TTL.

        The time is in milliseconds on the store's logical clock. `record` must be the key's current
        record, not a record from the history.
        """
        if ttl_of(record) is None:
            return None
        return self._rearmed.get(record[KEY]) or self.state.expires(record)

    def put_sequence(self, directory: str, number: int) -> None:
        """Set the number of the next sequential key in `directory`; 0 removes the counter."""
        sequences = self.state.sequences
        self._numbers.setdefault(directory, sequences.table.get(directory, 0))
        sequences.put(directory, number)

    def past(self, key: str, revision: int) -> Record | None:
        """Return a key's record at `revision`, or None if the key did not exist at that revision.

        The transaction's uncommitted writes are ignored.
        """
        tree = self.state.tree
        if key not in self._before:
            return tree.past(key, revision)
        before = self._before[key]
        link = tree.tombstones.get(key, NO_LINK) if before is None else NO_LINK
        return tree.history.past(before, link, revision)

    def past_keys(self, low: str, high: str | None, revision: int) -> OrderedKeys | PastKeys:
        """Return a set that has the keys of `revision` within [`low`, `high`).

        A `high` of None means no upper bound. The transaction's uncommitted writes are ignored.
        """
        tree = self.state.tree
        if not self._before:
            return tree.past_keys(low, high, revision)
        low = first_of(low)
        written = [key for key in self._before if key >= low and (high is None or key < high)]
        keys = {*tree.keys.between(low, high), *tree.deleted_keys.between(low, high), *written}
        return OrderedKeys(key for key in keys if self.past(key, revision) is not None)

    def deleted_between(self, low: str, high: str | None, since: int) -> list[tuple[str, int]]:
        """Return (key, deletion revision) for the keys that were deleted after revision `since`.

        The result is in key order, and covers only the range [`low`, `high`). A key that was
        created again after its deletion is omitted. The result includes the transaction's
        uncommitted deletions.
        """
        state = self.state
        records = state.tree.records
        low = first_of(low)
        found = dict(state.tree.deleted_between(low, high, since))
        for key, before in self._before.items():
            if key in records:
                found.pop(key, None)
            elif before is not None and key >= low and (high is None or key < high):
                found[key] = state.index
        return sorted(found.items())

    def is_now(self, revision: int) -> bool:
        """Return whether a read at `revision` sees all writes, including uncommitted ones."""
        if self._before:
            return revision == self.state.index
        return revision >= self.state.tree.revision

    def index_to_wait(self, index: int) -> int:
        """Return the index that the client should pass to its next blocking query after a read.

        `index` is the revision of the last change to what was read; see `State.index_to_wait`.
        """
        return self.state.newest if self._before else self.state.index_to_wait(index)

    def force(self, key: str) -> None:
        """Make `commit` treat `key` as changed, even if a write left its contents the same."""
        self._forced[key] = None

    # --- commit and rollback

    def commit(self) -> Refusal | None:
        """Commit the transaction's writes; return None on success.

        If the writes exceed a quota or the limit on keys per session, roll them back and return a
        refusal instead.
        """
        state = self.state
        records = state.tree.records
        net: list[_Net] = []
        # The changes that affect a session, a deadline or a quota.
        moves: list[Move] = []
        for key, before in self._before.items():
            after = records.get(key)
            if before is after:
                continue
            if before is not None and after is not None and self._is_same(key, before, after):
                records[key] = before
                continue
            lock_and_ttl = None if after is None else after[LOCK_AND_TTL]
            has_effects = state.limited or lock_and_ttl is not (before and before[LOCK_AND_TTL])
            net.append((key, before, after, has_effects))
            if has_effects:
                size = None if after is None else len(after[VALUE])
                moves.append((key, before, size, lock_and_ttl))
        if moves and (refusal := state.over_limit(moves)) is not None:
            if self.deletions:  # They may make room.
                return self._commit_exposed()
            self.roll_back()
            return refusal
        if self.deletions:
            if not net and all(
                len(keys) < len(self._before) for keys, _ in self.deletions.values()
            ):
                return self._commit_exposed()  # `defer` needs a change, and there may be none.
            state.defer(self._committing(net), self._affects)
            return None
        self._record(net)
        if self._rearmed:
            self._restart_ttls()
        return None

    def _record(self, net: Iterable[_Net]) -> None:
        state = self.state
        for key, before, after, has_effects in net:
            state.tree.commit(state.index, key, after, before, self._causes[key])
            if has_effects:
                state.follow(key, before, after)

    def _restart_ttls(self) -> None:
        state = self.state
        for key in self._rearmed:
            if (ttl := ttl_of(state.tree.records.get(key))) is not None:
                state.rearm(key, ttl)

    def _commit_exposed(self) -> Refusal | None:
        """Commit as if no deletion had been deferred."""
        self.expose("", None)
        order: dict[str, Record | None] = {}
        for name in self._before:
            for key in self.deletions[name][0] if name in self.deletions else (name,):
                order[key] = self._before[key]
        self._before, self.deletions = order, {}
        return self.commit()

    def _affects(self, key: str) -> bool:
        return key in self._before or any(_has(keys, key) for keys, _ in self.deletions.values())

    def _committing(self, net: list[_Net]) -> Iterator[None]:
        """Record the changes in the order of their first writes, as `commit` does."""
        left, written = {item[0]: item for item in net}, sorted(self._before)
        for name in self._before:
            if name in left:
                self._record((left.pop(name),))
            elif name in self.deletions:
                keys, cause = self.deletions[name]
                start = 0
                for key in written:
                    if _has(keys, key):
                        end = bisect_left(keys, key)
                        yield from self.state.deleting(keys[start:end], cause)
                        self._record([left.pop(key)] if key in left else ())
                        start = end + 1
                yield from self.state.deleting(keys[start:], cause)
        self._restart_ttls()

    def roll_back(self) -> None:
        """Undo all of the transaction's uncommitted writes."""
        tree = self.state.tree
        for key, before in self._before.items():
            present = key in tree.records
            if before is not None:
                tree.records[key] = before
                if not present:
                    tree.keys.add(key)
            elif present:
                del tree.records[key]
                tree.keys.remove(key)
        for directory, number in self._numbers.items():
            self.state.sequences.put(directory, number)

    def _is_same(self, key: str, before: Record, after: Record) -> bool:
        """Return whether the transaction left a key unchanged, so no change needs recording.

        With `Config.counted_from`, the revision advances only when a change is recorded. Without
        one, a later command would reuse the revision that this transaction's client has received.
        """
        return not (self.state.counted_from or key in self._forced) and (
            before[CREATE_REVISION] == after[CREATE_REVISION]
            and before[VALUE] == after[VALUE]
            and before[FLAGS] == after[FLAGS]
            and before[LOCK_AND_TTL] == after[LOCK_AND_TTL]
        )


def _has(keys: list[str], key: str) -> bool:
    at = bisect_left(keys, key)
    return at < len(keys) and keys[at] == key


Writer: TypeAlias = State | Draft
"""The object that an operation reads and writes: the `State`, or a `Draft` in a transaction."""


def entry_of(writer: Writer, record: Record | None) -> Entry | None:
    """Convert a key's current record to an `Entry` that includes the key's expiry time."""
    return None if record is None else make_entry(record, writer.expires(record))


def expiries(writer: Writer, records: Iterable[Record]) -> tuple[tuple[str, int], ...]:
    """Return (key, expiry time in milliseconds) for each of the records that has a TTL."""
    found = []
    for record in records:
        if record[LOCK_AND_TTL] is not None and (expires := writer.expires(record)) is not None:
            found.append((record[KEY], expires))  # noqa: PERF401 (a comprehension costs a call)
    return tuple(found)
