"""The state of `NaiveStore`, the store's reference model, held in plain dicts.

This module holds the model's state and history, and the queries that scan them: the entries in a
key range, the keys of a session, and the number and size of the keys under a prefix.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, TypeAlias

import attrs

from kvstore.change import Cause, Change
from kvstore.config import Config
from kvstore.entry import Entry, Record, make_lock_and_ttl
from kvstore.state.sessions import Session

Entries: TypeAlias = dict[str, Entry]

# The first key of a range, and its exclusive end or None.
Bounds: TypeAlias = tuple[str, str | None]


@attrs.define
class State:
    """The model's current state. A command works on a copy, which is then kept or discarded.

    Attributes:
        entries: The entry of every key, including its expiry time.
        causes: For each key changed in the current revision, the `Cause` of the key's latest
            change. The keys are in the order in which the command first changed them.
        forced: The keys that the current command wrote with `force`. These keys get a new revision
            even if they are unchanged.
        deadlines: The expiry time of each session that has a TTL, in milliseconds of logical time.
        delays: For each key with a lock delay, the logical time from which the key can be locked
            again.
        sequences: The counters that number sequential keys. Maps a directory (a key prefix) to its
            next number.
        sequences_lost: The starting value of new counters: the highest value among the counters
            that were removed from `sequences`.
        quotas: For each prefix with a quota, the pair (maximum keys, maximum bytes). None means no
            limit.
        offset: The milliseconds to add to a command's timestamp to get logical time.
    """

    config: Config
    entries: Entries = attrs.Factory(dict)
    causes: dict[str, Cause] = attrs.Factory(dict)
    forced: set[str] = attrs.Factory(set)
    sessions: dict[str, Session] = attrs.Factory(dict)
    deadlines: dict[str, int] = attrs.Factory(dict)
    delays: dict[str, int] = attrs.Factory(dict)
    sequences: dict[str, int] = attrs.Factory(dict)
    sequences_lost: int = 0
    quotas: dict[str, tuple[int | None, int | None]] = attrs.Factory(dict)
    offset: int = 0

    def copy(self) -> State:
        return State(
            self.config,
            dict(self.entries),
            dict(self.causes),
            set(self.forced),
            dict(self.sessions),
            dict(self.deadlines),
            dict(self.delays),
            dict(self.sequences),
            self.sequences_lost,
            dict(self.quotas),
            self.offset,
        )

    def keys_of(self, session: str) -> list[str]:
        """Return the keys that a session owns or holds locked, in order."""
        return [
            key
            for key, entry in sorted(self.entries.items())
            if session in (entry.owner, entry.lock_session)
        ]

    def usage(self, prefix: str) -> tuple[int, int]:
        """Return (number of keys that start with `prefix`, total bytes of keys and values)."""
        below = [entry for key, entry in self.entries.items() if key.startswith(prefix)]
        return len(below), sum(size_of(entry) for entry in below)


@attrs.define
class Past:
    """The change history that a `NaiveStore` uses to serve reads at past revisions.

    Attributes:
        floor: The oldest revision that can be read.
        revision: The revision of the last change to any key.
        states: Pairs of (revision, copy of all entries), oldest first. The first pair is the empty
            state at revision 0. Each revision that changes a key adds a pair.
        changes: The revision of each recorded change. A revision that changed three keys appears
            three times.
        deletions: The key and the revision of each deletion that has not been compacted.
    """

    floor: int = 0
    revision: int = 0
    states: list[tuple[int, Entries]] = attrs.Factory(lambda: [(0, {})])
    changes: list[int] = attrs.Factory(list)
    deletions: list[tuple[str, int]] = attrs.Factory(list)

    def at(self, revision: int) -> Entries:
        return [entries for at, entries in self.states if at <= revision][-1]

    def add(self, revision: int, changes: Sequence[Change], entries: Entries) -> None:
        """Record the changes of a revision, and a copy of `entries`."""
        self.revision = revision
        self.states.append((revision, dict(entries)))
        self.changes += [revision] * len(changes)
        self.deletions += [(change[1], revision) for change in changes if change[2] is None]

    def last_change(self, key: str, entries: Entries) -> int:
        """Return the revision of the last change of a key, or 1 if none is in the history."""
        if key in entries:
            return entries[key].mod_revision
        deleted = [revision for name, revision in self.deletions if name == key]
        return max([1, *deleted])


def size_of(entry: Entry) -> int:
    """Return the size in bytes of an entry's key (in UTF-8) and value."""
    return len(entry.key.encode()) + len(entry.value)


def select(entries: Entries, bounds: Bounds) -> list[Entry]:
    """Return the entries whose keys are in the range `bounds`, in key order."""
    start, end = bounds
    return [
        entry
        for key, entry in sorted(entries.items())
        if start <= key and (end is None or key < end)
    ]


def record_of(entry: Entry) -> Record:
    """Convert an `Entry` to the record tuple that result objects contain."""
    lock_and_ttl = make_lock_and_ttl(
        entry.lock_count, entry.lock_session, entry.lock_revision, entry.owner, entry.ttl
    )
    return (
        entry.key,
        entry.value,
        entry.flags,
        entry.create_revision,
        entry.mod_revision,
        entry.version,
        lock_and_ttl,
        0,
        0,
    )


def is_same(old: Entry | None, new: Entry | None) -> bool:
    """Return whether two entries are equal, ignoring `mod_revision`, `version` and `expires`."""
    if old is None or new is None:
        return old is new
    stamps: dict[str, Any] = {"mod_revision": 0, "version": 0, "expires": None}
    return old._replace(**stamps) == new._replace(**stamps)


def changes_between(
    before: Entries, after: Entries, causes: dict[str, Cause], revision: int
) -> Iterable[Change]:
    """Yield a `Change` for each key in `causes`, in the order of that dict."""
    for key, cause in causes.items():
        old, new = before.get(key), after.get(key)
        yield (
            revision,
            key,
            None if new is None else record_of(new),
            None if old is None else record_of(old),
            cause,
            -1,
        )
