"""Builds a state from exported rows: the inverse of export.py.

Rows are untrusted. Each row is validated before use, and the consistency of all rows is checked at
the end. An invalid row raises `ImportRefused` and no other exception. The modules `imported_rows`
and `imported_entries` contain the checks of single rows.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate, chain, pairwise
from math import inf
from operator import ge
from typing import Any, Final

from kvstore.acl.access import Acl
from kvstore.acl.rules import Policy, Role, Token
from kvstore.change import CHANGED_KEY, NEW, NO_LINK, OLD, REVISION, Change
from kvstore.entry import (
    KEY,
    LOCK_AND_TTL,
    MOD_REVISION,
    SEQUENCE,
    VALUE,
    Record,
    shared,
    ttl_of,
)
from kvstore.errors import ImportRefused
from kvstore.keys import first_of, prefix_end
from kvstore.snapshots.export import SECTIONS, Scalar
from kvstore.snapshots.imported_entries import Entries
from kvstore.snapshots.imported_rows import (
    ChangeRow,
    read_change,
    read_header,
    read_mark,
    read_pair,
    read_quota,
    read_session,
)
from kvstore.state.deadlines import Deadlines
from kvstore.state.digest import (
    LEFT_OUT,
    EntriesDigest,
    changes_hash,
    header_hash,
    rows_hash,
    total,
)
from kvstore.state.directories import NO_DIRECTORY
from kvstore.state.ordered import OrderedKeys
from kvstore.state.quotas import Limits, Quotas, key_size
from kvstore.state.sequences import Sequences
from kvstore.state.sessions import Session
from kvstore.state.state import State
from kvstore.state.tree import Tree
from kvstore.steps import Steps, complete, slices

# The number of keys that one step of `Importer.finishing` checks.
_SLICE: Final = 16_384

# How `_Small` validates rows. `_READERS` has the validation function of a section whose rows are
# tuples; the default is `read_pair`. `_VALUES` has the row class of a section whose rows are
# objects.
_READERS: Final[Mapping[str, Callable[[Any], object]]] = {
    "sessions": read_session,
    "quotas": read_quota,
    "marks": read_mark,
}
_VALUES: Final[Mapping[str, type]] = {"policies": Policy, "roles": Role, "tokens": Token}


class _Small:
    """The imported rows of a snapshot's small sections, such as "sessions" and "tokens".

    All sections except "entries", "directories" and "changes" count as small. Even an incremental
    export contains every row of the small sections.
    """

    def __init__(self) -> None:
        self.deadlines: list[tuple[str, int]] = []
        self.sessions: list[tuple[Session, int | None]] = []
        self.delays: list[tuple[str, int]] = []
        self.sequences: list[tuple[str, int]] = []
        self.quotas: list[tuple[str, Limits]] = []
        self.policies: list[Policy] = []
        self.roles: list[Role] = []
        self.tokens: list[Token] = []
        self.marks: list[tuple[int, int]] = []
        # These are filled as the rows arrive, which shortens `installing`.
        self._queue, self._delays = Deadlines(), Deadlines()

    def add(self, section: str, rows: list[Any]) -> None:
        """Validate and collect `rows` for the snapshot section `section`, such as "sessions"."""
        if section not in _VALUES:
            rows = list(map(_READERS.get(section, read_pair), rows))
        elif any(type(row) is not _VALUES[section] for row in rows):
            raise ImportRefused(f"one of the {section} is not valid")
        getattr(self, section).extend(rows)
        if section in ("deadlines", "delays"):
            queue = self._queue if section == "deadlines" else self._delays
            for key, deadline in rows:
                queue.put(key, deadline)

    def checking(self, sequence: int, with_ttl: set[str], parties: set[str]) -> Steps[None]:
        """Raise `ImportRefused` if these snapshot rows contradict each other or the stored keys.

        Args:
            sequence: The total number of changes ever made to the store's keys.
            with_ttl: The keys that have a TTL.
            parties: The sessions that lock or own keys.
        """
        ids = [session.id for session, _ in self.sessions]
        _check_order("sessions", ids)
        for section in ("deadlines", "delays", "sequences", "quotas"):
            _check_order(section, [row[0] for row in getattr(self, section)])
        for section in ("policies", "roles"):
            _check_order(section, [value.name for value in getattr(self, section)])
        _check_order("tokens", [token.accessor for token in self.tokens])
        yield
        if len(self.deadlines) != len(with_ttl) or not with_ttl.issuperset(self._queue.table):
            raise ImportRefused("the deadlines do not match the keys with a ttl")
        if not parties <= set(ids):
            raise ImportRefused("a key depends on a session that is not there")
        try:
            Acl().load(self.policies, self.roles, self.tokens)
        except ValueError as error:
            raise ImportRefused(str(error)) from None
        if any(not number for _, number in self.sequences):
            raise ImportRefused("a directory's counter for sequential keys is 0")
        if any(
            mark[0] >= following[0] or mark[1] > following[1]
            for mark, following in pairwise([*self.marks, (inf, sequence)])
        ):
            raise ImportRefused("the marks are not in order")

    def installing(self, state: State) -> Steps[None]:
        """Load the snapshot's ACLs, sessions, deadlines, quotas and other metadata into `state`.

        The keys and values must already have been imported into `state`.
        """
        usages = yield from _weighing(state.tree, [prefix for prefix, _ in self.quotas])
        state.acl.load(self.policies, self.roles, self.tokens)
        state.deadlines = self._queue
        state.sessions.replace(self.sessions)
        state.sessions.delays = self._delays
        state.sequences = Sequences()
        for directory, number in self.sequences:
            state.sequences.put(directory, number)
        state.quotas = Quotas()
        state.quotas.load(self.quotas, usages)
        state.limited = bool(self.quotas)
        state.tree.history.marks.clear()
        state.tree.history.marks.extend(self.marks)


def _weighing(tree: Tree, prefixes: list[str]) -> Steps[list[tuple[int, int]]]:
    """Return the key count and the size in bytes for each prefix, like `Tree.weigh`.

    Complexity: O(k + p * log(k)) for k keys and p prefixes, regardless of how many prefixes match a
    key.
    """
    if not prefixes:
        return []
    keys, records, sums = list(tree.keys), tree.records, array("q", [0])
    for part in slices(keys, _SLICE):
        sizes = (key_size(key) + len(records[key][VALUE]) for key in part)
        sums.extend(accumulate(sizes, initial=sums.pop()))
        yield
    found = []
    for prefix in prefixes:
        end = prefix_end(prefix)
        low = bisect_left(keys, first_of(prefix))
        high = len(keys) if end is None else bisect_left(keys, end)
        found.append((high - low, sums[high] - sums[low]))
    return found


class _Import(ABC):
    """The common part of full and incremental imports."""

    # The tree that is built or updated, and the function that returns the number of a key's
    # directory.
    _tree: Tree
    _number: Callable[[str], int]
    # The sequence number of the first change, and the minimum revision of the next change.
    _first: int
    _least: int

    def __init__(self, header: Mapping[str, Scalar]) -> None:
        # The methods that add rows of the large sections; `_small` has the other sections.
        self._adders: dict[str, Callable[[list[Any]], None]] = {"changes": self._add_changes}
        self._numbers, self._config = read_header(header)
        self._revision_max = self._numbers["revision"]
        self._end = self._numbers["sequence"]
        self._small = _Small()
        self._section = 0
        self._is_finished = False
        self._changes: list[Change] = []
        # The sequence number of the last imported change of each key.
        self._tips: dict[str, int] = {}

    @abstractmethod
    def _replaced(self, change: ChangeRow) -> Record | None:
        """Return the record that `change` replaced, or None if the key did not exist before.

        `change` is the earliest imported change to that key. Raise `ImportRefused` if `change` is
        inconsistent with the key's earlier state.
        """

    def _check_unfinished(self) -> None:
        if self._is_finished:
            raise ImportRefused("the import is already finished: start a new one")

    def _add_changes(self, rows: list[Any]) -> None:
        records, revision_max, end = self._tree.records, self._revision_max, self._end
        changes, tips, first, number = self._changes, self._tips, self._first, self._number
        for sequence, row in enumerate(rows, first + len(changes)):
            change = read_change(row, number, revision_max, end, records)
            revision, key, new, before, cause, link = change
            if revision < self._least:
                raise ImportRefused("the changes are not in order")
            tip = tips.get(key)
            if tip is None:
                old = self._replaced(change)
            else:
                last = changes[tip - first]
                old = last[NEW]
                wanted = (tip, None) if old is None else (NO_LINK, tip)
                if (link, before) != wanted or last[REVISION] >= revision:
                    raise ImportRefused("a change does not follow its predecessor")
            if new is not None and new[SEQUENCE] != sequence:
                raise ImportRefused("a change has the wrong sequence number")
            changes.append((revision, key, new, old, cause, link))
            tips[key] = sequence
            self._least = revision

    def add(self, section: str, rows: list[Any]) -> None:
        """Validate and import rows of one section, in the order of `SECTIONS`."""
        self._check_unfinished()
        place = SECTIONS.get(section, -1)
        if place < self._section:
            raise ImportRefused(f"{section} come too late, or are not a section")
        self._section = place
        add = self._adders.get(section)
        if add is not None:
            add(rows)
        elif hasattr(self._small, section):
            self._small.add(section, rows)
        else:
            raise ImportRefused(f"an incremental export has no {section}")


def _check_order(section: str, names: list[str]) -> None:
    if any(map(ge, names, names[1:])):
        raise ImportRefused(f"the {section} are not in order")


class Importer(_Import):
    """Builds a new state from a full export.

    Raises:
        ImportRefused: `header` is not a valid `View.header`.
    """

    def __init__(self, header: Mapping[str, Scalar]) -> None:
        super().__init__(header)
        self._state = State(self._config)
        self._tree = tree = self._state.tree
        self._number = tree.directories.number
        floor, self._first = self._numbers["floor"], self._numbers["floor_sequence"]
        self._least = floor + 1
        self._entries = Entries(
            tree.directories,
            revision_max=self._revision_max,
            end=self._end,
            floor=floor,
            first=self._first,
        )
        # The tree and the history share the same record objects, as in the store that was exported.
        tree.records = self._entries.records
        self._adders |= {"entries": self._add_entries, "directories": self._add_directories}
        self._with_ttl: set[str] = set()
        history = tree.history
        history.start_at(self._first)
        history.sequence = self._end
        history.floor = floor
        history.schedule_trim()

    def finish(self) -> State:
        """Check that all imported rows are consistent, and return the new `State`."""
        return complete(self.finishing())

    def finishing(self) -> Steps[State]:
        """Like `finish`, but yield between short steps."""
        self._check_unfinished()
        self._is_finished = True
        state, tree, history = self._state, self._tree, self._tree.history
        newest = self._changes[-1][REVISION] if self._changes else None
        if self._first + len(self._changes) != self._end or (
            self._revision_max > history.floor if newest is None else self._revision_max != newest
        ):
            raise ImportRefused("changes are missing")
        deleted: dict[int, int] = {}
        yield from self._checking_tips(deleted)
        history.changes += self._changes
        tree.keys = OrderedKeys(self._entries.keys)
        yield
        tree.deleted_keys = OrderedKeys(tree.tombstones)
        tree.revision = self._revision_max
        yield
        yield from self._small.checking(self._end, self._with_ttl, set(state.sessions.parties()))
        yield from self._small.installing(state)
        if not tree.directories.fits(chain(self._entries.newest.items(), deleted.items())):
            raise ImportRefused("the directories do not match the keys")
        set_numbers(state, self._numbers)
        self._adders.clear()  # This reference cycle would keep the state until a full collection.
        return state

    def _add_entries(self, rows: list[Any]) -> None:
        known = len(self._entries.bound)
        self._entries.add(rows)
        for record in self._entries.bound[known:]:
            self._state.sessions.bind(record[KEY], None, record[LOCK_AND_TTL])
            if ttl_of(record) is not None:
                self._with_ttl.add(record[KEY])

    def _add_directories(self, rows: list[Any]) -> None:
        directories = self._tree.directories
        for name, revision in map(read_pair, rows):
            if not name or directories.indexed(name) != name or revision > self._revision_max:
                raise ImportRefused(
                    "a directory has a wrong name, or its revision is in the future"
                )
            directories.assign(name, revision)

    def _replaced(self, change: ChangeRow) -> Record | None:
        _, _, _, before, _, link = change
        if isinstance(before, int) or link != NO_LINK:
            raise ImportRefused("the predecessor of a change is missing")
        if before is not None and (
            before[MOD_REVISION] > self._numbers["floor"] or before[SEQUENCE] >= self._first
        ):
            raise ImportRefused("a change replaces an entry that was changed later")
        return before

    def _checking_tips(self, deleted: dict[int, int]) -> Iterator[None]:
        """Check the entries against the history, and create the tombstones.

        `deleted` receives the revision of the last deletion in each directory, by its number.
        """
        tree = self._tree
        for tips in slices(self._tips.items(), _SLICE):
            for key, sequence in tips:
                change = self._changes[sequence - self._first]
                if tree.records.get(key) is not change[NEW]:
                    raise ImportRefused("an entry does not match its last change")
                if change[NEW] is None:
                    tree.tombstones[key] = sequence
                    number = self._number(key)
                    deleted[number] = max(deleted.get(number, 0), change[REVISION])
            yield
        for keys in slices(self._entries.fresh, _SLICE):
            if not all(map(self._tips.__contains__, keys)):
                raise ImportRefused("the change of an entry is missing")
            yield


class Continuation(_Import):
    """Applies an incremental export to an existing state.

    Args:
        header: The `View.header` of the view that was exported.
        since: A log index. The export contains only the changes after this index.
        base: The state to update, whose last applied log index must be `since`. Only `finish`
            updates the state, and the caller must not modify the state before that call. If
            `finish` raises, the state is unchanged.
        entries: A cached hash of the key-value entries in `base`. `finish` uses this hash to verify
            the updated state's digest (`Store.digest`). If None, all entries are hashed again.
    """

    def __init__(
        self,
        header: Mapping[str, Scalar],
        since: int,
        base: State,
        entries: EntriesDigest | None = None,
    ) -> None:
        super().__init__(header)
        self._since = since
        self._entries = entries or EntriesDigest()
        # The contribution of the header and the small sections to the digest.
        self._hash = header_hash(header)
        history, numbers = base.tree.history, self._numbers
        if not (
            base.applied == since <= numbers["applied_index"]
            and history.floor <= numbers["floor"] <= since
            and history.first_after(numbers["floor"]) == numbers["floor_sequence"]
            and base.config.separator == self._config.separator
        ):
            raise ImportRefused("the export does not continue from this state")
        self._base = base
        self._tree = base.tree
        # Directories are numbered only after all rows have been validated.
        self._number = lambda _: NO_DIRECTORY
        self._first = history.sequence
        self._least = since + 1

    def add(self, section: str, rows: list[Any]) -> None:
        """Validate and import rows of one section, in the order of `SECTIONS`."""
        super().add(section, rows)
        if section not in LEFT_OUT:
            self._hash += rows_hash(section, rows)

    def finish(self, digest: int | None = None) -> State:
        """Apply the imported changes to the state passed as `base`, and return that state.

        The updated state must have the `Store.digest` `digest`, unless that is None.
        """
        self._check_unfinished()
        self._is_finished = True
        base = self._base
        if base.applied != self._since:
            raise ImportRefused("the store applied a command while the import was in progress")
        newest = self._changes[-1][REVISION] if self._changes else base.tree.revision
        if self._first + len(self._changes) != self._end or newest != self._revision_max:
            raise ImportRefused("changes are missing")
        complete(self._small.checking(self._end, *self._dependencies()))
        if digest is not None and digest != total(
            self._hash, self._entries.value(base.tree), changes_hash(self._changes)
        ):
            raise ImportRefused(
                "the digest does not match: the incremental snapshot comes from a store with a "
                "different history; load a full snapshot instead"
            )
        for change in self._changes:
            base.tree.replay(change)
            base.follow(change[CHANGED_KEY], change[OLD], change[NEW])
        history = base.tree.history
        base.reconfigure(self._config)
        if self._numbers["floor"] > history.floor:
            history.raise_floor(self._numbers["floor"])
        complete(self._small.installing(base))
        set_numbers(base, self._numbers)
        return base

    def _replaced(self, change: ChangeRow) -> Record | None:
        _, key, _, before, _, link = change
        old = self._tree.records.get(key)
        tombstone = self._tree.tombstones.get(key, NO_LINK) if old is None else NO_LINK
        if tombstone < self._numbers["floor_sequence"]:
            tombstone = NO_LINK
        if isinstance(before, int) or shared(before) != shared(old) or link != tombstone:
            raise ImportRefused("a change does not follow its predecessor")
        return old

    def _dependencies(self) -> tuple[set[str], set[str]]:
        """Return two sets: the keys that have a TTL, and the sessions that lock or own a key.

        Both sets describe the state after the imported changes have been applied.
        """
        base = self._base
        with_ttl = set(base.deadlines.table)
        moves = []
        for change in self._changes:
            new, old = change[NEW], change[OLD]
            with_ttl.discard(change[CHANGED_KEY])
            if ttl_of(new) is not None:
                with_ttl.add(change[CHANGED_KEY])
            moves.append((old and old[LOCK_AND_TTL], new and new[LOCK_AND_TTL]))
        gains = base.sessions.gains(moves)
        parties = base.sessions.parties() | gains.keys()
        count = base.sessions.key_count
        return with_ttl, {party for party in parties if count(party) + gains.get(party, 0) > 0}


def set_numbers(state: State, numbers: Mapping[str, int]) -> None:
    """Set a state's applied log index, logical clock and clock offset from a snapshot header."""
    state.applied = state.index = numbers["applied_index"]
    state.clock = numbers["clock"]
    state.offset = numbers["offset"]
