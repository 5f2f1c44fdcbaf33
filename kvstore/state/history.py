"""The history: an ordered list of all changes that have not been compacted.

Watches, `Store.changes_since`, point-in-time views (`Store.view`) and reads at past revisions all
use this one list. The list also provides the previous values in events. A key's record contains the
sequence number of the change that wrote the record, and each change contains the key's previous
record. A key's history is therefore found by following these references back from the key's current
record.

The floor is the oldest revision that can be read. The floor is part of the replicated state, and
rises, for example, when the history exceeds its configured size or age, or when a `Compact` command
is applied. Changes at or below the floor are freed later, in batches, once no open point-in-time
view needs them. Replicas may free changes at different times.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterable
from operator import itemgetter
from typing import Final, TypeAlias, cast

from kvstore.change import LINK, NO_LINK, OLD, REVISION, Change
from kvstore.entry import MOD_REVISION, SEQUENCE, VALUE, Record

#: The maximum number of changes that one command frees. This is also the minimum number of changes
#: by which the history must exceed its limit before it is trimmed.
FREED_MAX: Final = 1024

#: The number of (time, sequence number) samples that `History.marks` records per
#: `Config.history_age`. While commands keep advancing logical time, a change is therefore discarded
#: within about `history_age / MARKS` milliseconds of reaching the age limit.
MARKS: Final = 16

# A range of sequence numbers, from the first to the exclusive end, and the size of its changes.
_Span: TypeAlias = tuple[int, int, int]

_NEVER: Final = 1 << 63
# Freed changes are None, and their revision is never looked up.
_revision = cast("Callable[[Change | None], int]", itemgetter(REVISION))


def _size_of(changes: Iterable[Change]) -> int:
    """Return what `changes` count towards `Config.history_bytes`.

    Only the old value takes extra memory, but a snapshot also repeats the new one.
    """
    total = 0
    for _, key, new, old, _, _ in changes:
        size = 0 if new is None else len(new[VALUE])
        if old is not None and len(old[VALUE]) > size:
            size = len(old[VALUE])
        total += len(key) + size
    return total


class History:
    """The store's retained changes to keys, indexed by sequence number.

    A change's sequence number is its position, from 0, among all changes ever made to the store.

    Attributes:
        changes: The retained changes, starting at sequence number `base`. A change is replaced by
            None when its memory is freed.
        base: The sequence number of the first element of `changes`.
        sequence: The sequence number of the next change; also the total number of changes ever
            made.
        floor: The oldest revision that can be read.
        floor_sequence: The sequence number of the first change with a revision greater than
            `floor`.
        freed: The sequence number of the oldest change whose memory has not been freed. Invariant:
            base <= freed <= floor_sequence <= sequence.
        trim_at: The value of `sequence` at which `State.trim_history` must next be called.
        marks: Pairs of (logical time, total number of changes made by that time), oldest first.
        pins: For each open point-in-time view, such as a snapshot export, the sequence number of
            the oldest change that must stay in memory.
    """

    def __init__(self, limit: int | None, age: int | None) -> None:
        self.changes: list[Change | None] = []
        self.base = 0
        self.sequence = 0
        self.floor = 0
        self.floor_sequence = 0
        self.freed = 0
        self.trim_at = _NEVER
        self.marks: deque[tuple[int, int]] = deque()
        self.pins: list[int] = []
        self._limit = limit
        self._age = age
        # The measured changes from `floor_sequence` on. Commands rely on `_measured`, so reads keep
        # their progress in `_reported`.
        self._measured: _Span = (0, 0, 0)
        self._reported: _Span = (0, 0, 0)
        self.schedule_trim()

    def __len__(self) -> int:
        """Return the number of changes after `floor`, which is the oldest readable revision."""
        return self.sequence - self.floor_sequence

    # --- queries

    @property
    def size(self) -> int:
        """The size of the changes after `floor` in bytes. Commands use `measure` instead."""
        first, end, size = max(self._measured, self._reported)
        later = self.changes[end - self.base :]
        size += _size_of(later)  # type: ignore[arg-type]
        self._reported = first, end + len(later), size
        return size

    def measure(self) -> int:
        """Return `size`, from a sum that no read writes. Every write calls this."""
        first, end, size = self._measured
        size += _size_of(self.changes[end - self.base :])  # type: ignore[arg-type]
        self._measured = first, self.sequence, size
        return size

    def at(self, sequence: int) -> Change:
        """Return the change with this sequence number; the change must still be in memory."""
        change = self.changes[sequence - self.base]
        assert change is not None, sequence
        return change

    def each_at(self, sequences: list[int]) -> list[Change]:
        """Return `at` of one or more sequence numbers, which are in ascending order."""
        first, end = sequences[0], sequences[-1] + 1
        if end - first == len(sequences):
            return self.between(first, end)
        changes, base = self.changes, self.base
        return cast("list[Change]", [changes[sequence - base] for sequence in sequences])

    def since(self, sequence: int) -> list[Change]:
        """Return the changes with sequence number `sequence` or greater, in O(changes) time.

        The caller must ensure that the history still holds all of these changes in memory.
        """
        return cast("list[Change]", self.changes[sequence - self.base :])

    def between(self, start: int, end: int) -> list[Change]:
        """Return the changes with sequence numbers in [`start`, `end`).

        The caller must ensure that these changes have not been freed.
        """
        assert start >= self.freed, start
        return cast("list[Change]", self.changes[start - self.base : end - self.base])

    def first_after(self, revision: int) -> int:
        """Return the sequence number of the first change in memory that is newer than `revision`.

        If there is none, return the sequence number of the next change. Complexity: O(log n).
        """
        low = self.freed - self.base
        return self.base + bisect_right(self.changes, revision, lo=low, key=_revision)

    def past(self, record: Record | None, link: int, revision: int) -> Record | None:
        """Return a key's record at `revision`, or None if it was absent; see `trace`."""
        return self.trace(record, link, revision)[0]

    def trace(self, record: Record | None, link: int, revision: int) -> tuple[Record | None, int]:
        """Find a key's record at `revision`, or its last deletion if the key did not exist then.

        `revision` must be at least `floor`, the oldest readable revision.

        Args:
            record: The key's current record, None if it is absent.
            link: If the key is currently absent, the sequence number (position in the history) of
                the key's last deletion. The value is -1 if the key exists or no deletion is known.
            revision: The revision at which to read the key.

        Returns:
            `(past_record, -1)` if the key existed at `revision`, and otherwise `(None, deletion)`.
            `past_record` is the key's record at `revision`. `deletion` is the sequence number of
            the key's last deletion up to `revision`, or -1 if the history contains no such
            deletion.

        Complexity: O(changes of the key since `revision`).
        """
        changes, base = self.changes, self.base
        while True:
            if record is not None:
                if record[MOD_REVISION] <= revision:
                    return record, NO_LINK
                change = changes[record[SEQUENCE] - base]
            elif link < self.freed:
                return None, NO_LINK
            else:
                change = changes[link - base]
            assert change is not None
            if record is None and change[REVISION] <= revision:
                return None, link
            record, link = change[OLD], change[LINK]

    # --- the floor

    def configure(self, limit: int | None, age: int | None) -> None:
        """Set the limits on the number of retained changes and on their age in milliseconds.

        Both limits are approximate. For either argument, None means no limit.
        """
        self._limit, self._age = limit, age
        if age is None:
            self.marks.clear()
        self.schedule_trim()

    def start_at(self, sequence: int) -> None:
        """Make an empty history continue from the sequence number `sequence`."""
        self.base = self.freed = self.floor_sequence = self.sequence = sequence
        self._measured = sequence, sequence, 0

    def raise_floor(self, revision: int) -> int:
        """Mark the changes up to and including `revision` as compacted.

        Return the number of newly compacted changes.
        """
        before = self.floor_sequence
        self.floor = revision
        self.floor_sequence = self.first_after(revision)
        reported = self._reported
        is_ahead = reported[0] == before and reported[1] > self._measured[1]
        self._measured = self._from_floor(self._measured)
        self._reported = self._from_floor(reported) if is_ahead else self._measured
        self.schedule_trim()
        return self.floor_sequence - before

    def forget_excess(self) -> None:
        """Discard the oldest changes if the history holds too many changes.

        Nothing is discarded until the history exceeds its size limit by at least `_slack()`
        changes. All changes of one revision are kept or discarded together.
        """
        if self._limit is None or len(self) < self._limit + self._slack():
            return
        if self._limit:
            floor = self.at(self.sequence - self._limit)[REVISION] - 1
        else:
            floor = self.at(self.sequence - 1)[REVISION]
        if floor > self.floor:
            self.raise_floor(floor)

    def shrink_to(self, size_max: int) -> None:
        """Discard the oldest revisions, except the newest one, until `size_max` bytes remain."""
        excess, sequence = self.measure() - size_max, self.floor_sequence
        while excess > 0:
            end = self.first_after(self.at(sequence)[REVISION])
            excess -= self._size_between(self._measured, sequence, end)
            sequence = end
        floor = min(self.at(sequence - 1)[REVISION], self.at(self.sequence - 1)[REVISION] - 1)
        if floor > self.floor:
            self.raise_floor(floor)

    def _from_floor(self, span: _Span) -> _Span:
        """Return `span` without the changes that have just been compacted."""
        first, end, size = span
        start = self.floor_sequence
        if end <= start:
            return start, start, 0
        return start, end, size - self._size_between(span, first, start)

    def _size_between(self, span: _Span, start: int, end: int) -> int:
        """Return the size of the changes in [`start`, `end`), which is a part of `span`.

        This visits those changes or the others, whichever are fewer.
        """
        first, last, size = span
        if 2 * (end - start) <= last - first:
            return _size_of(self.between(start, end))
        return size - _size_of(self.between(first, start) + self.between(end, last))

    def mark(self, clock: int) -> None:
        """Discard the changes that have exceeded the age limit at the logical time `clock`.

        The ages come from periodic marks, so a change may be kept a little longer than the limit.
        """
        if self._age is None:
            return
        marks = self.marks
        if not marks or clock - marks[-1][0] >= max(1, self._age // MARKS):
            marks.append((clock, self.sequence))
        sequence = self.floor_sequence
        while marks[0][0] <= clock - self._age and len(marks) > 1:
            sequence = marks.popleft()[1]
        if sequence > self.floor_sequence:
            self.raise_floor(self.at(sequence - 1)[REVISION])

    # --- freeing

    @property
    def free_to(self) -> int:
        """The sequence number of the oldest change that reads or snapshot exports may need."""
        return max(self.freed, min([self.floor_sequence, *self.pins]))

    def pin(self) -> int:
        """Keep the changes after the oldest readable revision in memory until `unpin` is called.

        The oldest readable revision is `floor` at the time of this call. Pass the return value to
        `unpin`.
        """
        pin = self.floor_sequence
        self.pins.append(pin)
        return pin

    def unpin(self, pin: int) -> None:
        """Undo an earlier `pin()` call, so that the changes that it retained can be freed."""
        self.pins.remove(pin)
        if self.freed < self.free_to:
            self.trim_at = 0  # An early trim changes no result, but a late one would.

    def free(self, to: int) -> list[Change]:
        """Remove the changes with sequence numbers below `to` from memory, and return them.

        Complexity: O(changes freed), amortised.
        """
        low, high = self.freed - self.base, to - self.base
        freed = self.changes[low:high]
        self.changes[low:high] = [None] * (high - low)
        self.freed = to
        # Shrink the list only when half of it is freed, so that each change is moved at most once.
        if high > FREED_MAX and high * 2 > len(self.changes):
            del self.changes[:high]
            self.base = to
        self.schedule_trim()
        return cast("list[Change]", freed)

    def schedule_trim(self) -> None:
        """Set `trim_at`, the sequence number at which old changes must next be discarded."""
        if self.freed < self.free_to:
            self.trim_at = 0
        elif self._limit is None:
            self.trim_at = _NEVER
        else:
            self.trim_at = self.floor_sequence + self._limit + self._slack()

    def _slack(self) -> int:
        """Return the margin, in changes, above the size limit at which the history is trimmed."""
        assert self._limit is not None
        return max(FREED_MAX, self._limit // 8)
