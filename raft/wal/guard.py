"""Refuses writes that Raft never emits to the storage from which it started."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter
from typing import TypeAlias

from raft.outputs import Persist
from raft.stored import Snapshot, Stored
from raft.wal.errors import WriteRefused

#: The first index of each term in the log, and that term.
_Runs: TypeAlias = tuple[tuple[int, int], ...]


class WriteGuard:
    """Checks a storage's writes against its earlier ones, without reading the disk.

    The storages of `raft.wal` have one. In your own, call `admit` at the start of `write`.

    Args:
        stored: The storage's contents. The guard keeps no entry or snapshot in memory.

    >>> from raft import Entries, HardState
    >>> guard = WriteGuard(Stored(hard_state=HardState(term=2)))
    >>> guard.admit([Persist(1, HardState(term=1), Entries.of([]))])  # doctest: +ELLIPSIS
    Traceback (most recent call last):
    raft.wal.errors.WriteRefused: the write would lower the term from 2 to 1. ...
    """

    __slots__ = ("_state",)

    def __init__(self, stored: Stored) -> None:
        hard, entries = stored.hard_state, stored.entries
        covered = 0 if stored.snapshot is None else stored.snapshot.index
        last = max(covered, entries.last_index if entries else 0)
        runs: _Runs = entries.runs
        if stored.snapshot is not None and not _before(runs, covered + 1):
            runs = ((covered, stored.snapshot.term), *runs)
        self._state = hard.term, hard.voted_for, min(hard.commit, last), covered, last, runs

    def copy(self) -> WriteGuard:
        """Return an independent guard, for a write to several logs that may yet be refused."""
        other = object.__new__(WriteGuard)
        other._state = self._state
        return other

    def admit(self, persists: Iterable[Persist]) -> None:  # noqa: C901 (hot path)
        """Record a batch of writes, or refuse all of them.

        Raises:
            WriteRefused: A write would lower the term, change the vote within a term, lower the
                commit index below what a restart recovers, or overwrite committed entries.
            ValueError: A write would leave a gap in the log.
        """
        term, vote, commit, covered, last, runs = self._state
        for persist in persists:
            hard, entries = persist.hard_state, persist.entries
            if hard.term < term:
                raise WriteRefused(f"lower the term from {term} to {hard.term}")
            if hard.term == term and vote is not None and hard.voted_for != vote:
                raise WriteRefused(f"change the vote for {vote!r} in term {term}")
            if hard.commit < commit:
                raise WriteRefused(f"lower the commit index from {commit} to {hard.commit}")
            # A copy of a whole log may have entries that its own snapshot covers.
            committed = max(commit, covered)
            if cut := persist.truncate_from:
                if cut <= committed:
                    raise _overwrite(cut)
                last, runs = min(last, cut - 1), _before(runs, cut)
            if (snapshot := persist.snapshot) is not None:
                last, runs = _install(snapshot, cut, committed, covered, last, runs)
                covered = snapshot.index
            if entries.payloads:
                first = entries.first_index
                if first <= committed:
                    raise _overwrite(first)
                if first > last + 1:
                    raise ValueError(
                        f"the log would have a gap between the indexes {last} and {first}: write"
                        " every `Persist`, in order, to the storage from which the server started"
                    )
                if first <= last or not runs or entries.runs[-1][1] != runs[-1][1]:
                    runs = _before(runs, first) + entries.runs
                last = max(entries.last_index, covered)
            term, vote, commit = hard.term, hard.voted_for, min(hard.commit, last)
        self._state = term, vote, commit, covered, last, runs


def _install(
    snapshot: Snapshot, cut: int, committed: int, covered: int, last: int, runs: _Runs
) -> tuple[int, _Runs]:
    """Return the log's last index and terms after `snapshot`."""
    index = snapshot.index
    if index < covered:
        raise WriteRefused(f"replace the snapshot at index {covered} with one at index {index}")
    count = len(_before(runs, index + 1))
    if cut != index + 1 and index <= last and count and runs[count - 1][1] == snapshot.term:
        return last, runs[count - 1 :]  # a compaction
    if 0 < index <= committed:
        raise _overwrite(index)
    return index, ((index, snapshot.term),)


def _before(runs: _Runs, index: int) -> _Runs:
    return runs[: bisect_right(runs, index - 1, key=itemgetter(0))]


def _overwrite(index: int) -> WriteRefused:
    return WriteRefused(f"overwrite the committed entry {index}")
