"""Log entries, which are replicated, stored and delivered to the application.

`Entries` represents consecutive entries as one value. The payloads are stored in one tuple, and the
terms are run-length encoded ("runs"). A separate list ("marks") identifies the empty (no-op)
entries and the configuration entries. A batch of a thousand entries is therefore one object, and
most protocol steps handle the batch without looping over its entries.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum
from operator import itemgetter
from typing import TypeAlias, overload

from attrs import define, frozen

from raft.membership.configuration import Configuration

#: Maximum index and maximum term; both fit in a signed 64-bit integer.
INDEX_MAX = TERM_MAX = 2**63 - 1
#: A run of consecutive entries that have the same term, as (first index, term).
TermRun: TypeAlias = tuple[int, int]
#: An entry that is not a command (a no-op or a configuration entry), as (index, configuration). The
#: configuration is None for an empty entry.
Mark: TypeAlias = tuple[int, Configuration | None]
#: The number of bytes that each configuration entry counts towards size limits, in addition to its
#: payload and regardless of its encoded size.
CONFIGURATION_SIZE = 256
#: A key function for `bisect` that returns the log index of a `TermRun` or a `Mark`.
index_of: Callable[[tuple[int, object]], int] = itemgetter(0)


@frozen(order=True)
class LogId:
    """The term and index of an entry, which identify it uniquely (Raft's Log Matching Property)."""

    term: int
    index: int


class EntryKind(Enum):
    """The type of an entry."""

    COMMAND = "command"
    """A command of the application."""
    EMPTY = "empty"
    """The no-op entry that begins a leader's term.

    Committing the no-op entry also commits the entries of earlier terms (Raft paper, section 8).
    This entry type has a second use: a witness (a voter that stores no commands) stores an empty
    entry in place of each command.
    """
    CONFIGURATION = "configuration"
    """A cluster configuration, which takes effect when the entry is applied.

    The entry's payload is the application-defined data that was passed as `Change.context`.
    """


@frozen
class Entry:
    """One entry of the log.

    Attributes:
        term: The term in which the entry was created; at least 1.
        index: The position in the log, starting at 1.
        payload: The command. In a configuration entry, the payload is the `Change.context`.
        kind: The type of the entry.
        configuration: The new cluster configuration if `kind` is `CONFIGURATION`, and otherwise
            None.
    """

    term: int
    index: int
    payload: bytes = b""
    kind: EntryKind = EntryKind.COMMAND
    configuration: Configuration | None = None


@define
class LogIds(Sequence[LogId]):
    """The `LogId`s of consecutive entries of one term, stored as a range.

    Attributes:
        term: The term of the entries.
        first: Index of the first entry.
        last: Index of the last entry.
    """

    term: int
    first: int
    last: int

    def __len__(self) -> int:
        return self.last - self.first + 1

    @overload
    def __getitem__(self, at: int) -> LogId: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[LogId]: ...
    def __getitem__(self, at: int | slice) -> LogId | Sequence[LogId]:
        indexes = range(self.first, self.last + 1)[at]
        if isinstance(indexes, int):
            return LogId(self.term, indexes)
        return [LogId(self.term, index) for index in indexes]


class Entries(Sequence[Entry]):
    """An immutable sequence of consecutive log entries.

    Attributes:
        first_index: Index of the first entry. For an empty sequence, the index that its first entry
            would have.
        runs: The (first index, term) of each run of entries with the same term, in order. Empty if
            there are no entries.
        payloads: The payload of each entry. The payload of a no-op entry is b"", and the payload of
            a configuration entry is the `Change.context`.
        marks: One pair for each configuration entry and each no-op entry, in order. The pair is
            (index, configuration) for a configuration entry, and (index, None) for a no-op entry.
        size: Total size of the payloads in bytes, plus `CONFIGURATION_SIZE` for each configuration.

    Iteration creates an `Entry` for each entry; `commands` is faster if you need only the commands.
    """

    __slots__ = ("first_index", "marks", "payloads", "runs", "size")

    def __init__(
        self,
        first_index: int,
        runs: tuple[TermRun, ...],
        payloads: tuple[bytes, ...],
        marks: tuple[Mark, ...] = (),
        size: int = -1,
    ) -> None:
        self.first_index = first_index
        self.runs = runs
        self.payloads = payloads
        self.marks = marks
        self.size = size if size >= 0 else _size_of(payloads, marks)

    @classmethod
    def of(cls, entries: Iterable[Entry]) -> Entries:
        """Combine `Entry` objects into one `Entries`.

        Raises:
            ValueError: The indexes are not consecutive, or the terms decrease.
        """
        listed = list(entries)
        runs: list[TermRun] = []
        marks: list[Mark] = []
        for number, entry in enumerate(listed):
            if entry.index != listed[0].index + number:
                raise ValueError(
                    f"entry indexes must be consecutive, but entry {entry.index} does not follow "
                    "the previous entry"
                )
            if not runs or entry.term != runs[-1][1]:
                if runs and entry.term < runs[-1][1]:
                    raise ValueError(
                        f"entry terms must not decrease, but the term falls to {entry.term} at "
                        f"index {entry.index}"
                    )
                runs.append((entry.index, entry.term))
            if entry.kind is not EntryKind.COMMAND:
                marks.append((entry.index, entry.configuration))
        first = listed[0].index if listed else 1
        payloads = tuple(entry.payload for entry in listed)
        return cls(first, tuple(runs), payloads, tuple(marks))

    @property
    def last_index(self) -> int:
        """Index of the last entry; `first_index - 1` if there are no entries."""
        return self.first_index + len(self.payloads) - 1

    @property
    def last_term(self) -> int:
        """Term of the last entry; 0 if there are no entries."""
        return self.runs[-1][1] if self.runs else 0

    def term_at(self, index: int) -> int:
        """Return the term of the entry at `index`, which must be in this sequence."""
        assert self.first_index <= index <= self.last_index
        return self.runs[bisect_right(self.runs, index, key=index_of) - 1][1]

    def commands(self) -> Iterable[tuple[int, bytes]]:
        """Return the (index, payload) of each command; skip empty and configuration entries.

        >>> no_op = Entry(3, 7, kind=EntryKind.EMPTY)
        >>> list(Entries.of([no_op, Entry(3, 8, b"set x")]).commands())
        [(8, b'set x')]
        """
        numbered = enumerate(self.payloads, self.first_index)
        if not self.marks:
            return numbered
        marked = {index for index, _ in self.marks}
        return [pair for pair in numbered if pair[0] not in marked]

    def between(self, first: int, last: int) -> Entries:
        """Return the entries at log indexes `first` to `last` inclusive, which must all exist.

        The result is empty if `first` is `last + 1`. Every range, including an empty range, must
        satisfy `first >= first_index` and `last <= last_index`.
        """
        if first == self.first_index and last == self.last_index:
            return self
        assert self.first_index <= first
        assert last <= self.last_index
        return Entries(
            first,
            slice_runs(self.runs, first, last),
            self.payloads[first - self.first_index : last - self.first_index + 1],
            slice_marks(self.marks, first, last),
        )

    def without_payloads(self) -> Entries:
        """Return a copy with the terms and configurations but no commands, to send to a witness.

        Each command is replaced by an empty entry, so the receiving server applies no commands,
        even if it does not yet know that it is a witness.
        """
        configurations = dict(self.marks)
        marks = tuple(
            (index, configurations.get(index))
            for index in range(self.first_index, self.last_index + 1)
        )
        payloads = tuple(
            b"" if configuration is None else payload
            for (_, configuration), payload in zip(marks, self.payloads, strict=True)
        )
        return Entries(self.first_index, self.runs, payloads, marks)

    def __len__(self) -> int:
        return len(self.payloads)

    def __iter__(self) -> Iterator[Entry]:
        return map(self._entry, range(self.first_index, self.last_index + 1))

    @overload
    def __getitem__(self, at: int) -> Entry: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[Entry]: ...
    def __getitem__(self, at: int | slice) -> Entry | Sequence[Entry]:
        indexes = range(self.first_index, self.last_index + 1)[at]
        return self._entry(indexes) if isinstance(indexes, int) else list(map(self._entry, indexes))

    def _entry(self, index: int) -> Entry:
        term, payload = self.term_at(index), self.payloads[index - self.first_index]
        at = bisect_left(self.marks, index, key=index_of)
        if at == len(self.marks) or self.marks[at][0] != index:
            return Entry(term, index, payload)
        configuration = self.marks[at][1]
        kind = EntryKind.EMPTY if configuration is None else EntryKind.CONFIGURATION
        return Entry(term, index, payload, kind, configuration)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Entries):
            return NotImplemented
        if not self.payloads:
            return not other.payloads
        return (self.first_index, self.runs, self.payloads, self.marks) == (
            other.first_index,
            other.runs,
            other.payloads,
            other.marks,
        )

    __hash__ = None  # type: ignore[assignment]  # a sequence, as a list

    def __repr__(self) -> str:
        shown = [f"{entry.term}/{entry.index}" for entry in self[:8]]
        more = ["..."] if len(self) > 8 else []
        return f"<Entries {' '.join(shown + more)}>"


def _size_of(payloads: tuple[bytes, ...], marks: tuple[Mark, ...]) -> int:
    """Return the number of bytes that the entries count towards size limits."""
    configurations = sum(configuration is not None for _, configuration in marks) if marks else 0
    return sum(map(len, payloads)) + CONFIGURATION_SIZE * configurations


def slice_runs(runs: Sequence[TermRun], first: int, last: int) -> tuple[TermRun, ...]:
    """Return the part of `runs` that covers the log indexes `first` to `last` inclusive."""
    if first > last:
        return ()
    begin = bisect_right(runs, first, key=index_of) - 1
    end = bisect_right(runs, last, key=index_of)
    return ((first, runs[begin][1]), *runs[begin + 1 : end])


def slice_marks(marks: Sequence[Mark], first: int, last: int) -> tuple[Mark, ...]:
    """Return the items of `marks` whose log index is from `first` to `last` inclusive."""
    if not marks or marks[-1][0] < first:
        return ()
    begin = bisect_left(marks, first, key=index_of)
    return tuple(marks[begin : bisect_right(marks, last, key=index_of)])


#: The empty sequence of entries.
NO_ENTRIES = Entries(1, (), ())
