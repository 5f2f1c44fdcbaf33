"""The results of successful commands, and `Applied`, which `Store.apply` returns.

Results hold the store's internal `Record` tuples. A record is converted to an `Entry` only when the
caller accesses the entry. This saves time, because most results are never inspected. For speed, the
most common results are not frozen classes; never assign to their fields.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Generic, TypeAlias, TypeVar

import attrs

from kvstore.change import Change, Event, make_event
from kvstore.config import Config
from kvstore.entry import (
    KEY,
    LOCK_AND_TTL,
    Entry,
    Record,
    all_shared,
    make_entry,
    shared,
)
from kvstore.refusals import Refusal
from kvstore.state.sessions import Session


@attrs.define(unsafe_hash=True)
class PutOk:
    """A key was written, or already had the requested contents.

    Attributes:
        record: The key's current value and metadata, as a plain tuple; `entry` has the same data as
            an `Entry`.
        previous_record: The key's record before the write, or None if the key did not exist or the
            command did not set `want_previous`.
        created: Whether the write created the key.
        expires: Logical time in milliseconds at which the key expires, or None if the key has no
            TTL.
    """

    record: Record = attrs.field(eq=shared)
    previous_record: Record | None = attrs.field(eq=shared)
    created: bool
    expires: int | None = None

    @property
    def key(self) -> str:
        """The key that was written, including any sequence number that `Create` appended."""
        return self.record[KEY]

    @property
    def entry(self) -> Entry:
        """The key's entry after the put."""
        return make_entry(self.record, self.expires)

    @property
    def previous(self) -> Entry | None:
        """The entry before the write; None if the key was absent or `want_previous` was not set."""
        return _entry_or_none(self.previous_record)


@attrs.define(unsafe_hash=True)
class DeleteOk:
    """A deletion succeeded; it may have matched no keys.

    Attributes:
        count: The number of keys deleted, 0 or more.
        previous_records: The records of the deleted keys; empty unless the command set
            `want_previous`.
        next: The first key that was not deleted because the command's `limit` was reached, or None
            if no selected key remains. To delete the remaining keys, apply the same `DeleteRange`
            again.
    """

    count: int
    previous_records: tuple[Record, ...] = attrs.field(default=(), eq=all_shared)
    next: str | None = None

    @property
    def previous(self) -> tuple[Entry, ...]:
        """The deleted entries in key order; empty unless the command set `want_previous`."""
        return tuple(map(make_entry, self.previous_records))


@attrs.frozen
class TouchOk:
    """The result of a `Touch` command, which restarts the TTL of keys.

    Attributes:
        count: The number of keys whose TTL was restarted.
    """

    count: int


@attrs.frozen
class Fencing:
    """A fencing token, which a lock holder presents to the resource that the lock protects.

    Of two tokens for one lock, the token with the greater `revision` belongs to the later holder.

    Attributes:
        key: The key of the lock.
        lock_count: Number of times that the lock has been acquired since its key was created.
            Deleting the key resets the count, and so does a `Put` if `Config.writes_reset_locks` is
            set. To determine which holder is later, compare `revision` instead.
        session: The session that holds the lock.
        revision: The revision at which the lock was acquired. If a command leaves the lock held,
            any acquisition by a later command has a greater revision, even if the key was deleted
            in between.
    """

    key: str
    lock_count: int
    session: str
    revision: int = 0


@attrs.define(unsafe_hash=True)
class LockOk:
    """The result of a successful `Lock` command: the requesting session holds the key's lock.

    Attributes:
        record: The record of the locked key.
        fresh: Whether the lock was newly acquired; False if the session already held it.
        expires: Logical time in milliseconds at which the key expires, or None if the key has no
            TTL.
    """

    record: Record = attrs.field(eq=shared)
    fresh: bool
    expires: int | None = None

    @property
    def entry(self) -> Entry:
        """The key-value entry of the key that was locked."""
        return make_entry(self.record, self.expires)

    @property
    def fencing(self) -> Fencing:
        """The fencing token for resources that the lock protects."""
        lock_and_ttl = self.record[LOCK_AND_TTL]
        assert lock_and_ttl is not None
        count, session, revision, _, _ = lock_and_ttl
        return Fencing(self.record[KEY], count, session, revision)


@attrs.define(unsafe_hash=True)
class UnlockOk:
    """The lock was released.

    Attributes:
        record: The record of the key, or its final record if the key was deleted.
        deleted: Whether the key was deleted.
        expires: Logical time in milliseconds at which the key expires, or None if the key has no
            TTL or was deleted.
    """

    record: Record = attrs.field(eq=shared)
    deleted: bool
    expires: int | None = None

    @property
    def entry(self) -> Entry:
        """The key's entry after the unlock; if the key was deleted, the last entry that it had."""
        return make_entry(self.record, self.expires)


@attrs.frozen
class CheckOk:
    """The result of a `Check` operation whose condition was true.

    Attributes:
        record: The record that was compared; None if the key was absent, if the check applied to a
            prefix or range of keys, or if the result comes from an etcd server.
    """

    record: Record | None = attrs.field(eq=shared)

    @property
    def entry(self) -> Entry | None:
        """The checked key's entry, or None if `record` is None."""
        return _entry_or_none(self.record)


@attrs.define(unsafe_hash=True)
class GetOk:
    """The result of reading one key.

    Attributes:
        record: The key's record, or None if the key is absent.
        expires: The time at which the key expires, in milliseconds on the store's logical clock
            (`Store.clock`). None if the key has no TTL or was read at a past revision.
        index: The index to pass to a blocking query on the key (see `Store.index_of`).
        revision: The revision that was read.
    """

    record: Record | None = attrs.field(eq=shared)
    expires: int | None
    index: int
    revision: int

    @property
    def entry(self) -> Entry | None:
        """The key's value and metadata as an `Entry`, or None if the key is absent."""
        return _entry_or_none(self.record, self.expires)


@attrs.define(unsafe_hash=True)
class RangeOk:
    """The result of reading the keys under a prefix or in a range.

    Attributes:
        records: The records of the returned keys, in the requested sort order. The values are empty
            if the command set `keys_only`.
        count: The total number of selected keys that the caller has permission to read. The keys
            are counted at `revision`. The `Range` command's limits, revision filters and `after`
            field do not affect the count.
        next: The last key returned, if a limit truncated a result sorted by key; otherwise None.
            To read the next page, pass this value as the command's `after`.
        more: Whether a limit truncated the result.
        index: The index to pass to a blocking query that waits for the selected keys to change.
            The index is at least the revision of the last change to those keys, and is lower than
            the revision of any future change. These bounds may not hold for a read inside a
            transaction that also writes.
        revision: The revision that was read.
        filtered: Whether keys were omitted because the caller lacks permission to read them; always
            false for an anonymous caller. Like Consul's header X-Consul-Results-Filtered-By-ACLs,
            this flag reveals that such keys exist.
        deleted: The keys that were deleted after the revision in the command's
            `include_deleted_since`, in key order, each paired with the revision of its deletion.
            Keys that have been created again are omitted.
        expiries: A (key, expiry time) pair for each returned key that has a TTL; empty for a read
            at a past revision. The time is in milliseconds on the store's logical clock.
    """

    records: tuple[Record, ...] = attrs.field(eq=all_shared)
    count: int
    next: str | None
    more: bool
    index: int
    revision: int
    filtered: bool = False
    deleted: tuple[tuple[str, int], ...] = ()
    expiries: tuple[tuple[str, int], ...] = ()

    @property
    def entries(self) -> tuple[Entry, ...]:
        """The returned entries, in the requested sort order."""
        if not self.expiries:
            return tuple(map(make_entry, self.records))
        expiries = dict(self.expiries)
        return tuple(make_entry(record, expiries.get(record[KEY])) for record in self.records)

    @property
    def keys(self) -> tuple[str, ...]:
        """The returned keys, in the requested sort order."""
        return tuple(record[KEY] for record in self.records)


@attrs.frozen
class CountOk:
    """The result of counting the keys under a prefix or in a range.

    Attributes:
        count: The number of selected keys that the caller has permission to read.
        index: The index for a blocking query, as in `RangeOk`.
        revision: The revision that was read.
        filtered: Whether keys were omitted because the caller lacks permission to read them, as in
            `RangeOk`.
    """

    count: int
    index: int
    revision: int
    filtered: bool = False


@attrs.frozen
class KeysOk:
    """The result of a `Keys` command, which lists the keys and directories under a prefix.

    Attributes:
        names: The keys under the prefix, in ascending order. Keys in a subdirectory are replaced by
            the subdirectory's name, which appears once. For example, with the prefix `a/` and the
            separator `/`, the key `a/b/c` is listed as `a/b/`.
        next: The last name, if the limit truncated the result; otherwise None. To read the next
            page, pass this value as the command's `after`.
        index: The index for a blocking query, as in `RangeOk`.
        revision: The revision that was read.
        filtered: Whether keys were omitted because the caller lacks permission to read them, as in
            `RangeOk`.
    """

    names: tuple[str, ...]
    next: str | None
    index: int
    revision: int
    filtered: bool = False


@attrs.frozen
class TxnOk:
    """The result of an applied transaction; truthy only if the `when` checks passed.

    Attributes:
        branch: True if the `when` checks passed and `then` was run; False if `otherwise` was run.
        results: The result of each operation of the executed branch, in order.
    """

    branch: bool
    results: tuple[Result, ...]

    def __bool__(self) -> bool:
        return self.branch


@attrs.frozen
class SessionOk:
    """A session was opened.

    Attributes:
        session: The new session.
        deadline: The time at which the session expires unless it is renewed, in milliseconds on the
            store's logical clock (`Store.clock`). None if the session has no TTL.
    """

    session: Session
    deadline: int | None


@attrs.frozen
class RenewOk:
    """The result of a renewal. It is falsy if every session is missing.

    Attributes:
        deadlines: A (session ID, new deadline) pair for each renewed session, in request order. The
            deadline is in milliseconds of logical time, or is None if the session has no TTL.
        missing: The IDs of sessions that do not exist or have ended.
    """

    deadlines: tuple[tuple[str, int | None], ...]
    missing: tuple[str, ...]

    def __bool__(self) -> bool:
        return bool(self.deadlines) or not self.missing


@attrs.frozen
class CloseOk:
    """The result of closing or invalidating sessions.

    Attributes:
        sessions: The IDs of the sessions that ended, sorted by ID; empty if no session ended.
        released: The number of keys that were unlocked but not deleted.
        deleted: The number of keys deleted.
    """

    sessions: tuple[str, ...]
    released: int
    deleted: int


@attrs.frozen
class TickOk:
    """The result of a `Tick` command, which removes expired sessions and keys.

    Attributes:
        sessions: The IDs of the sessions that ended. If `Config.counted_from` is set, the sessions
            are listed in order of expiry. Otherwise they are sorted by ID.
        keys: The number of keys deleted because their own TTL expired.
        more: Whether expired sessions or keys remain to be removed; if so, apply another `Tick`.
    """

    sessions: tuple[str, ...]
    keys: int
    more: bool


@attrs.frozen
class RebaseOk:
    """The result of `Rebase`: the store's logical clock now advances with the new leader's clock.

    Attributes:
        offset: The new clock offset, in milliseconds. Logical time is the `now` argument of
            `Store.apply` plus this offset.
    """

    offset: int


@attrs.frozen
class CompactOk:
    """The result of a compaction, which discarded the history before the revision `floor`.

    Attributes:
        floor: The oldest revision that can be read.
        dropped: The number of changes discarded.
    """

    floor: int
    dropped: int


@attrs.frozen
class ConfigureOk:
    """The configuration was replaced.

    Attributes:
        old: The previous configuration.
    """

    old: Config


@attrs.frozen
class Ok:
    """The command succeeded."""


@attrs.frozen
class AnswerTooLarge(Ok):
    """The command succeeded, but its result was too large and was omitted.

    Attributes:
        limit: The maximum result size in bytes, as passed to `Store.apply` in `answer_max`.
    """

    limit: int


Success: TypeAlias = (
    PutOk
    | DeleteOk
    | TouchOk
    | LockOk
    | UnlockOk
    | CheckOk
    | GetOk
    | RangeOk
    | CountOk
    | KeysOk
    | TxnOk
    | SessionOk
    | RenewOk
    | CloseOk
    | TickOk
    | RebaseOk
    | CompactOk
    | ConfigureOk
    | Ok
)

Result: TypeAlias = Success | Refusal

OkT = TypeVar("OkT", bound=Success)

ResultOf: TypeAlias = OkT | AnswerTooLarge | Refusal
"""The results of a command whose successful result is `OkT`."""

if TYPE_CHECKING:  # With the default, a bare `Applied` is a complete annotation.
    from typing_extensions import TypeVar as DefaultedTypeVar

    _Result_co = DefaultedTypeVar("_Result_co", bound=Result, covariant=True, default=Result)
else:
    _Result_co = TypeVar("_Result_co", bound=Result, covariant=True)


def _events(changes: tuple[Change, ...]) -> tuple[Event, ...]:
    return tuple(make_event(change, previous=True) for change in changes)


@attrs.define
class Applied(Generic[_Result_co]):
    """The outcome of applying one command. The object is falsy if the command was refused.

    Attributes:
        index: The log index at which the command was applied.
        changed: Whether the command changed at least one key.
        result: The command's result. For a `Put`, its type is `PutOk | AnswerTooLarge | Refusal`,
            and likewise for the other commands.
        changes: The command's changes to keys, in order. No two changes have both the same key and
            the same revision.
    """

    index: int
    changed: bool
    result: _Result_co
    changes: tuple[Change, ...] = attrs.field(eq=_events, repr=False)

    @property
    def ok(self) -> bool:
        """Whether the command succeeded, which means that its result is not a refusal."""
        return not isinstance(self.result, Refusal)

    def __bool__(self) -> bool:
        return self.ok

    @property
    def events(self) -> tuple[Event, ...]:
        """The command's changes as watch events, each with the key's previous entry, if any."""
        return _events(self.changes)


def _entry_or_none(record: Record | None, expires: int | None = None) -> Entry | None:
    return None if record is None else make_entry(record, expires)
