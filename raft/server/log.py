"""The in-memory log, with term lookup, slicing and conflict detection.

The log holds the entries that follow the last compacted entry, which is called the base. The
payloads are stored in one list, and the terms are run-length encoded. Appending, slicing or
comparing thousands of entries therefore takes only a few list operations.

Source: Raft paper figure 2 and 5.3; etcd-io/raft log.go for the search by term.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import accumulate

from raft.entries import (
    CONFIGURATION_SIZE,
    NO_ENTRIES,
    Entries,
    Mark,
    TermRun,
    index_of,
    slice_marks,
    slice_runs,
)
from raft.membership.configuration import Configuration

#: Bytes that an entry takes in memory in addition to its payload.
ENTRY_OVERHEAD = 48


class Log:
    """The consecutive log entries that are in memory.

    Attributes:
        base_index: Index of the base entry; 0 if nothing was compacted.
        base_term: Term of the entry at `base_index`; 0 if nothing was compacted.
        last_index: Index of the last entry; `base_index` if there is none.
        last_term: Term of the entry at `last_index`.
        last_mark: Index of the last no-op entry or configuration entry; 0 if there is none in
            memory.
    """

    def __init__(self, base_index: int = 0, base_term: int = 0) -> None:
        self._payloads: list[bytes] = []
        self._runs: list[TermRun] = []
        self._marks: list[Mark] = []
        # The most recent slice, cached because the disk and the followers usually need the same
        # one.
        self._memo = NO_ENTRIES
        self.base_index = base_index
        self.base_term = base_term
        self.last_index = base_index
        self.last_term = base_term
        self.last_mark = 0
        # The number of payloads that `size` has measured, and their total size.
        self._measured = 0, 0

    @property
    def size(self) -> int:
        """The bytes that the entries take in memory. Each payload is measured only once."""
        count, size = self._measured
        size += sum(map(len, self._payloads[count:]))
        count = len(self._payloads)
        self._measured = count, size
        return size + count * ENTRY_OVERHEAD

    @property
    def first_index(self) -> int:
        """Index of the first entry in memory; `last_index + 1` if there is none."""
        return self.base_index + 1

    def term_at(self, index: int) -> int | None:
        """Return the term at `index`, or None if `index` is outside `base_index..last_index`."""
        if index > self.last_index:
            return None
        runs = self._runs
        if runs and index >= runs[-1][0]:
            return self.last_term
        if index <= self.base_index:
            return self.base_term if index == self.base_index else None
        return runs[bisect_right(runs, index, key=index_of) - 1][1]

    def entries(self, first: int, last: int) -> Entries:
        """Return the entries from `first` to `last` inclusive, which must be in memory."""
        memo = self._memo
        if memo.first_index == first and len(memo.payloads) == last - first + 1:
            return memo
        if first > last:
            return NO_ENTRIES
        assert first > self.base_index
        assert last <= self.last_index
        base = self.base_index + 1
        payloads = tuple(self._payloads[first - base : last + 1 - base])
        runs = self._runs
        terms = ((first, runs[-1][1]),) if first >= runs[-1][0] else slice_runs(runs, first, last)
        self._memo = Entries(first, terms, payloads, slice_marks(self._marks, first, last))
        return self._memo

    def entries_within(self, first: int, last: int, count_max: int, size_max: int) -> Entries:
        """Return the longest prefix of the entries from `first` to `last` that fits the limits.

        The result has at least one entry, even if that entry exceeds `size_max`.
        """
        if last >= first + count_max:
            last = first + count_max - 1
        found = self.entries(first, last)
        if found.size <= size_max:
            return found
        sizes = list(map(len, found.payloads))
        for index, configuration in found.marks:
            sizes[index - first] += CONFIGURATION_SIZE if configuration is not None else 0
        fitting = bisect_right(list(accumulate(sizes)), size_max)
        return found.between(first, first + max(fitting, 1) - 1)

    def base_within(self, first: int, last: int, size_max: int) -> int:
        """Return the index up to which to compact, so that the retained entries fit a size limit.

        The retained entries end at `last`. The result is never less than `first`.
        """
        begin = first - self.base_index
        payloads = self._payloads[begin : last - self.base_index]
        sizes = accumulate(len(payload) + ENTRY_OVERHEAD for payload in reversed(payloads))
        return last - bisect_right(list(sizes), size_max)

    def trailing_base(self, index: int, count_max: int, size_max: int) -> int:
        """Return the lowest base at which the entries up to `index` fit both limits."""
        return self.base_within(max(self.base_index, index - count_max), index, size_max)

    def marks(self, first: int, last: int) -> tuple[Mark, ...]:
        """Return the marks at the indexes `first` to `last`; see `raft.entries`."""
        return slice_marks(self._marks, first, last) if first <= self.last_mark else ()

    def has_configuration(self, first: int, last: int) -> bool:
        """Return whether the log has a configuration entry at an index from `first` to `last`."""
        return any(configuration is not None for _, configuration in self.marks(first, last))

    def configuration_at(self, index: int) -> tuple[int, Configuration] | None:
        """Return the last (index, configuration) in memory at or before `index`, or None."""
        for at, configuration in reversed(self.marks(self.base_index + 1, index)):
            if configuration is not None:
                return at, configuration
        return None

    def context_at(self, index: int) -> bytes:
        """Return the payload of the entry at `index`.

        For a configuration entry, the payload is the application's data from `Change.context`.
        """
        return self._payloads[index - self.base_index - 1]

    # --- appending as a leader

    def append(self, term: int, payloads: tuple[bytes, ...], size: int = -1) -> Entries:
        """Append a command entry for each payload, all in term `term`; return the new entries.

        `size` is the total size of the payloads in bytes, or -1 if it is unknown.
        """
        first = self._grow(term, payloads)
        self._memo = Entries(first, ((first, term),), payloads, (), size)
        return self._memo

    def append_mark(
        self, term: int, configuration: Configuration | None = None, context: bytes = b""
    ) -> int:
        """Append a configuration entry, or a no-op entry for None; return the entry's index."""
        index = self._grow(term, (context,))
        self._marks.append((index, configuration))
        self.last_mark = index
        return index

    def _grow(self, term: int, payloads: tuple[bytes, ...]) -> int:
        """Append one entry of `term` for each payload; return the first new entry's index."""
        assert term >= self.last_term
        first = self.last_index + 1
        if not self._runs or term != self.last_term:
            self._runs.append((first, term))
            self.last_term = term
        self._payloads.extend(payloads)
        self.last_index += len(payloads)
        return first

    # --- appending as a follower

    def first_missing(self, entries: Entries) -> int:
        """Return the index of the first entry in `entries` that is not in the log, or 0 if none.

        For each group of consecutive entries with the same term, only the first and the last entry
        are compared with the log. That comparison is enough, because terms never decrease along a
        log. `entries` must not be empty, and the log must contain the entry that precedes
        `entries`.
        """
        ends = [*(first - 1 for first, _ in entries.runs[1:]), entries.last_index]
        for (first, term), last in zip(entries.runs, ends, strict=True):
            if self.term_at(first) != term:
                return first
            if self.term_at(last) != term:
                at = bisect_right(self._runs, first, key=index_of)
                return self._runs[at][0] if at < len(self._runs) else self.last_index + 1
        return 0

    def extend(self, entries: Entries) -> None:
        """Append `entries`, which must begin at `last_index + 1`."""
        assert entries.first_index == self.last_index + 1
        runs, payloads = entries.runs, entries.payloads
        if not self._runs or runs[-1][1] != self.last_term:
            joins = self._runs and runs[0][1] == self.last_term
            self._runs.extend(runs[1:] if joins else runs)
            self.last_term = runs[-1][1]
        if entries.marks:
            self._marks.extend(entries.marks)
            self.last_mark = entries.marks[-1][0]
        self._payloads.extend(payloads)
        self.last_index += len(payloads)
        self._memo = entries

    def truncate(self, index: int) -> None:
        """Remove the entry at `index` and all later entries."""
        assert self.base_index < index <= self.last_index
        del self._payloads[index - self.base_index - 1 :]
        self._measured = 0, 0
        del self._runs[bisect_left(self._runs, index, key=index_of) :]
        del self._marks[bisect_left(self._marks, index, key=index_of) :]
        self.last_mark = self._marks[-1][0] if self._marks else 0
        self._memo = NO_ENTRIES
        self.last_index = index - 1
        self.last_term = self._runs[-1][1] if self._runs else self.base_term

    def last_not_above(self, index: int, term: int) -> tuple[int, int]:
        """Return (index, term) of the last entry with index <= `index` and term <= `term`.

        The result is the highest index at which this log can match another log whose entry at
        `index` has the term `term`. If `index` is already compacted, the result is `(index, 0)`.
        Otherwise the search ends at the base.
        """
        index = min(index, self.last_index)
        found = self.term_at(index)
        if found is None or found <= term:
            return index, found or 0
        at = bisect_right(self._runs, term, key=lambda run: run[1])
        if at == 0:
            return self.base_index, self.base_term
        index = self._runs[at][0] - 1
        return index, self._runs[at - 1][1]

    # --- compaction

    def compact(self, index: int) -> None:
        """Discard the entries up to and including `index`.

        `index` must be in the range from `base_index` to `last_index`.
        """
        term = self.term_at(index)
        assert term is not None
        count = index - self.base_index
        if count == 0:
            return
        del self._payloads[:count]
        self._measured = 0, 0
        self._runs[:] = slice_runs(self._runs, index + 1, self.last_index)
        del self._marks[: bisect_right(self._marks, index, key=index_of)]
        self.last_mark = self._marks[-1][0] if self._marks else 0
        self._memo = NO_ENTRIES
        self.base_index = index
        self.base_term = term

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        assert self.last_index == self.base_index + len(self._payloads)
        indexes = [index for index, _ in self._runs]
        terms = [term for _, term in self._runs]
        assert indexes == sorted(set(indexes))
        assert terms == sorted(set(terms))
        assert indexes[:1] == ([self.base_index + 1] if self._payloads else [])
        assert not terms or terms[0] >= self.base_term
        assert self.last_term == (terms[-1] if terms else self.base_term)
        marked = [index for index, _ in self._marks]
        assert self.last_mark == (marked[-1] if marked else 0)
        assert marked == sorted(set(marked))
        assert all(self.base_index < index <= self.last_index for index in marked)
