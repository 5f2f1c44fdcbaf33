"""The delivery state of one watch: its queued changes and its position in the store's history.

Each watch has a bounded queue, which holds references to changes rather than copies. Changes that
do not fit in the queue are read later from the store's history, which all watches share. A watch
that is not polled does not delay other watches. If the history discards changes that a watch has
not queued yet, the watch ends with a final batch of the kind "lost".
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from itertools import compress, repeat
from operator import is_, is_not, itemgetter
from typing import Final, TypeAlias

import attrs

from kvstore.change import CHANGED_KEY, NEW, OLD, REVISION, Change
from kvstore.state.history import History
from kvstore.watches.events import SharedEvents
from kvstore.watches.search import HistorySearch
from kvstore.watches.values import BOTH, WatchBatch, WatchSpec

#: One poll searches the history until that has cost as much as scanning this many changes.
SCAN: Final = 4096

# A position before the start of every history.
_LOST: Final = -1

_key: Final = itemgetter(CHANGED_KEY)
_new: Final = itemgetter(NEW)
_revision: Final = itemgetter(REVISION)

Filter: TypeAlias = Callable[[Iterable[str]], list[str]] | None


@attrs.frozen
class Shared:
    """The caches that the watches of one store share."""

    search: HistorySearch = attrs.field(factory=HistorySearch)
    events: SharedEvents = attrs.field(factory=SharedEvents)

    def clear(self) -> None:
        """Prepare for another history."""
        self.search.clear()
        self.events.clear()

    def expire(self, history: History) -> None:
        """Release memory, after `history` has changed."""
        self.search.forget_freed(history)
        self.events.clear()


@attrs.define(eq=False)
class WatchCursor:
    """The delivery state of one watch.

    Attributes:
        place: The sequence number of the next change to copy from the store's history into
            `pending`. None if the watch has caught up and receives new changes through `notify`.
        pending: The queued changes, in order. Their sequence numbers are lower than `place`.
        room: A limit on the length of `pending`, used by a fast path. While `len(pending) < room`,
            a new change may be appended to `pending` directly, without calling `notify`. The value
            is 0 if the watch filters changes by kind or revision, or if `place` is not None.
        reported: Whether the watch has delivered events since its timer for progress notifications
            last fired.
        mark: Whether a progress notification is due.
    """

    id: int
    spec: WatchSpec
    shared: Shared
    place: int | None = attrs.field(init=False)
    pending: list[Change] = attrs.field(init=False, factory=list)
    room: int = attrs.field(init=False)
    reported: bool = attrs.field(init=False, default=False)
    mark: bool = attrs.field(init=False, default=False)
    # The revision of the change at `place`. The value may be 0 if that change is the first of its
    # revision.
    _place_revision: int = attrs.field(init=False)
    _is_plain: bool = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        spec = self.spec
        self._is_plain = spec.from_revision is None and len(set(spec.kinds)) == len(BOTH)
        self._go_to(None)

    @property
    def idle(self) -> bool:
        """Whether the watch has caught up and has no change or progress notification to report."""
        return not self.pending and self.place is None and not self.mark

    def notify(self, sequence: int, change: Change) -> bool:
        """Queue `change`, whose key is watched; return whether the watch has news to report.

        If the queue is full, the watch reads this change and later ones from the history instead.
        """
        if self.place is not None or not (self._is_plain or self._wants(change)):
            return False
        if self._is_full():
            self._go_to(sequence, change[REVISION])
        else:
            self.pending.append(change)
        return True

    def notify_all(self, sequences: list[int], changes: list[Change]) -> None:
        """Queue one or more changes in order, as `notify` does."""
        if len(self.pending) + len(changes) <= self.room:
            self.pending += changes
        elif self.place is None:
            self._queue(sequences, changes)

    def go_on_at(self, sequence: int) -> None:
        """Make a watch that has missed changes catch up from the store's change history."""
        if self.place is None:
            self._go_to(sequence)

    def move(self, history: History, end: int, newest: int) -> None:
        """Continue in a later `history`; the former ended at `end`, with the revision `newest`."""
        if self.place == _LOST:
            return
        known = max(newest, (self.spec.from_revision or 0) - 1)
        if known < history.floor:
            self._go_to(_LOST, self._place_revision)
        elif self.place is not None and known == newest:
            self._go_to(history.first_after(known) - (end - self.place), self._place_revision)
        else:
            first = history.first_after(known)
            self._go_to(first if first < history.sequence else None)

    def lose(self) -> None:
        """Drop the pending changes, and report at the next poll that changes were lost."""
        self.pending.clear()
        self._go_to(_LOST)

    def reached(self, history: History, newest: int) -> int:
        """Return the revision up to which the watch has reported all changes.

        If compaction has discarded the next change that the watch would read, the exact revision
        may be unknown, and the result is lower. It never precedes the watch's start, which a
        lagging store has not reached.
        """
        return max(self._position(history, newest), (self.spec.from_revision or 1) - 1)

    def _position(self, history: History, newest: int) -> int:
        if self.pending:
            return self.pending[0][REVISION] - 1
        if self.place is None or self.place >= history.sequence:
            return newest
        if self.place < history.freed:
            return max(self._place_revision - 1, 0)
        return history.at(self.place)[REVISION] - 1

    def poll(
        self, history: History, end: int, newest: int, events_max: int, readable: Filter
    ) -> WatchBatch | None:
        """Return the watch's next `WatchBatch`, or None if the watch has nothing to report.

        The changes before the sequence number `end`, and up to the revision `newest`, have been
        dispatched. `readable` selects the keys that the client may read; None stands for all.
        """
        if self.place is not None:
            if self.place < history.floor_sequence and not self.pending:
                return WatchBatch(self.id, "lost", history.floor, final=True)
            if self.place >= history.floor_sequence:
                self._read_on(history, end)
        count, fragment = self._cut(history, 1 if self.spec.once else events_max)
        if count:
            return self._events(count, fragment, readable)
        if self.place is not None or self.mark:
            self.mark = False
            revision = self.reached(history, newest)
            return WatchBatch(self.id, "progress", revision, more=self.place is not None)
        return None

    def _wants(self, change: Change) -> bool:
        kind = "delete" if change[NEW] is None else "put"
        return change[REVISION] >= (self.spec.from_revision or 0) and kind in self.spec.kinds

    def _wanted(
        self, sequences: list[int], changes: list[Change]
    ) -> tuple[list[int], list[Change]]:
        """Select as `_wants` does, but without a call for each change."""
        start, kinds = self.spec.from_revision or 0, self.spec.kinds
        if changes[0][REVISION] < start:
            first = bisect_left(changes, start, key=_revision)
            sequences, changes = sequences[first:], changes[first:]
        if "put" in kinds and "delete" in kinds:
            return sequences, changes
        wanted = list(map(is_not if "put" in kinds else is_, map(_new, changes), repeat(None)))
        return list(compress(sequences, wanted)), list(compress(changes, wanted))

    def _queue(self, sequences: list[int], changes: list[Change]) -> bool:
        """Queue the wanted `changes`; return whether all fit.

        The cursor moves to the first change that does not fit.
        """
        spec, pending = self.spec, self.pending
        if not self._is_plain:
            sequences, changes = self._wanted(sequences, changes)
        taken, capacity = 0, spec.pending_max * (2 if spec.coalesce else 1)
        while taken < len(changes):
            if self._is_full():
                self._go_to(sequences[taken], changes[taken][REVISION])
                return False
            first, taken = taken, taken + capacity - len(pending)
            pending += changes[first:taken]
        return True

    def _read_on(self, history: History, end: int) -> None:
        """Read the next changes from the history, and queue the changes that match the watch."""
        place, bounds, budget = self.place, self.spec.bounds, SCAN
        assert place is not None
        # The change after the last one that fits tells where to continue.
        find, wanted = (
            self.shared.search.find,
            max(0, self.spec.pending_max - len(self.pending)) + 1,
        )
        while place < end and budget > 0:
            found, place, cost = find(history, bounds, (place, end), wanted, budget)
            if found and not self._queue(found, history.each_at(found)):
                return
            budget -= cost
            wanted += len(found)  # The watch filters or coalesces changes, so take larger steps.
        if place < end:
            self._go_to(place, history.at(place)[REVISION])
        else:
            self._go_to(None)

    def _go_to(self, place: int | None, revision: int = 0) -> None:
        """Move the cursor to the change `place` in the history, or to None if it has caught up.

        The caller may omit the change's `revision` if the change is the first in that revision.
        """
        self.place = place
        self._place_revision = revision
        self.room = self.spec.pending_max if place is None and self._is_plain else 0

    def _is_full(self) -> bool:
        pending, limit = self.pending, self.spec.pending_max
        if not self.spec.coalesce:
            return len(pending) >= limit
        # Coalesce only at twice the limit, because each pass visits every pending change.
        if len(pending) < 2 * limit:
            return False
        pending[:] = coalesced(pending)
        return len(pending) > limit

    def _cut(self, history: History, events_max: int) -> tuple[int, bool]:
        """Return `(count, is_fragment)` for the watch's next batch.

        `count` is the number of pending changes to include in the batch. `is_fragment` is true if
        the batch ends in the middle of a revision.
        """
        pending = self.pending
        if self.spec.coalesce:
            pending[:] = coalesced(pending)
        complete = size = len(pending)
        # The last pending revision is incomplete if the next unread change has the same revision.
        # This rule also applies if the history has already compacted that change.
        while complete and pending[complete - 1][REVISION] == self._place_revision:
            complete -= 1
        count = min(complete, events_max)
        if count < size:
            while count and pending[count][REVISION] == pending[count - 1][REVISION]:
                count -= 1
        if count or not size:
            return count, False
        is_kept = self.place is not None and self.place >= history.floor_sequence
        if not complete and is_kept and size < min(events_max, self.spec.pending_max):
            # The rest of the revision fits in the batch, so wait until it has been read.
            return 0, False
        return min(events_max, size), True

    def _events(self, count: int, fragment: bool, readable: Filter) -> WatchBatch | None:
        spec = self.spec
        part = self.pending[:count]
        del self.pending[:count]
        revision = part[-1][REVISION] - fragment
        more = bool(self.pending) or self.place is not None
        if readable is not None:
            keys = readable(map(_key, part))
            if len(keys) < count:
                part = list(compress(part, map(set(keys).__contains__, map(_key, part))))
            if not part:
                # Hide even the number of changes to keys that the actor may not read.
                return WatchBatch(self.id, "progress", revision, more=True) if more else None
        self.reported = True
        events = self.shared.events.of(part, spec)
        if spec.once:
            return WatchBatch(self.id, "events", revision, events, final=True)
        return WatchBatch(self.id, "events", revision, events, more, fragment)


def coalesced(changes: Sequence[Change]) -> list[Change]:
    """Merge the changes of each key into one change.

    The merged change is a copy of the key's newest change. However, the merged change's `OLD` field
    holds the key's record from before the oldest change.
    """
    if len(set(map(_key, changes))) == len(changes):
        return list(changes)
    newest: dict[str, Change] = {}
    for change in changes:
        revision, key, new, old, cause, link = change
        before = newest.pop(key, None)
        if before is not None:
            old = before[OLD]
        newest[key] = (revision, key, new, old, cause, link)
    return list(newest.values())
