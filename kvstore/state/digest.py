"""A 64-bit hash of a store's state, called the digest.

Two replicas that have different digests at the same applied log index have diverged.

`kvstore.snapshots.export.View` exports the state as a header and several sections of rows. The
digest is the sum, modulo 2**64, of the hashes of the header and of each row. Two sections are
excluded: "directories" (the revision of the last change under each directory) and "changes" (the
change history). The order of rows does not matter, so the part of the sum that covers the key-value
entries can be updated incrementally after each change. Although the history is excluded, the digest
includes the header fields that specify how much history is retained.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from hashlib import blake2b
from operator import itemgetter
from typing import Any, Final

import attrs
import msgpack

from kvstore.change import NEW, OLD, Change
from kvstore.entry import DIRECTORY, Record
from kvstore.state.tree import Tree

_MASK: Final = (1 << 64) - 1


#: Sections of the export that the digest excludes, because they are derived from the entries and
#: the history. A store's digest takes the entries from `EntriesDigest`, and the remaining sections
#: from `TablesDigest` and `View.small_batches`.
LEFT_OUT: Final = frozenset({"directories", "changes"})


def row_hash(section: str, row: object) -> int:
    """Return the hash of one row of the state, such as a session, in the section `section`."""
    return int.from_bytes(blake2b(msgpack.Packer().pack((section, row)), digest_size=8).digest())


def rows_hash(section: str, rows: Iterable[Any]) -> int:
    """Return the sum of the rows' hashes."""
    return packed_rows_hash(section, map(msgpack.Packer().pack, map(_plain, rows)))


def packed_rows_hash(section: str, rows: Iterable[bytes]) -> int:
    """Return the sum of `row_hash` over rows that are already serialised."""
    head = msgpack.Packer().pack((section, None))[:-1]  # None takes one byte.
    start, value = blake2b(head, digest_size=8).copy, 0
    for row in rows:
        hasher = start()
        hasher.update(row)
        value += int.from_bytes(hasher.digest())
    return value


def _plain(row: Any) -> object:
    # Most rows are tuples; this comparison is cheaper than `attrs.has`.
    return attrs.astuple(row) if type(row) is not tuple and attrs.has(type(row)) else row


def header_hash(header: Mapping[str, object]) -> int:
    """Return the hash that a snapshot header contributes to the digest of the store's state."""
    return row_hash("header", sorted(header.items()))


def total(*parts: int) -> int:
    """Return a state's digest: the sum of the hashes of the state's parts, modulo 2**64."""
    return sum(parts) & _MASK


class EntriesDigest:
    """The sum of the hashes of all key-value entries in a store, computed lazily.

    The first call of `value` hashes all entries, unless `start` has supplied the sum. Later calls
    process only the changes since the previous call, unless hashing all entries again is cheaper.
    The sum is not replicated or saved in snapshots. A restored store recomputes it.
    """

    def __init__(self) -> None:
        # A sum, and the sequence number of the first change that it lacks. The pair is replaced as
        # a whole, so that a command never sees half of a read's update.
        self._known: tuple[int, int] | None = None
        self._last_used = 0  # the sequence number at the last `value` or `start`

    def value(self, tree: Tree) -> int:
        """Return the sum, modulo 2**64, of the hashes of all key-value entries now in `tree`.

        Complexity: O(n) for the first call; afterwards O(changes since the previous call).
        """
        history = tree.history
        self._drop_if_wasteful(tree)
        known, end = self._known, history.sequence
        if known is None or known[1] < history.freed:
            value = _records_hash(tree.records.values())
        else:
            value = known[0] + changes_hash(history.between(known[1], end))
        self.start(value, end)
        return value & _MASK

    @property
    def is_tracking(self) -> bool:
        """Whether the sum of the entries' hashes has been computed."""
        return self._known is not None

    def start(self, value: int, sequence: int) -> None:
        """Set the running sum of the key-value entries' hashes to the precomputed `value`.

        `sequence` is a position in the store's change history. `value` must be the sum for the
        store's state just before the change at that position.
        """
        self._known = value & _MASK, sequence
        self._last_used = sequence

    def add_freed(self, tree: Tree, changes: list[Change], first: int) -> None:
        """Account for `changes`, numbered from `first`, as they leave the history of `tree`."""
        self._drop_if_wasteful(tree)
        known, end = self._known, first + len(changes)
        if known is not None and first <= known[1] < end:
            value, sequence = known
            self._known = total(value, changes_hash(changes[sequence - first :])), end

    def _drop_if_wasteful(self, tree: Tree) -> None:
        if 2 * (tree.history.sequence - self._last_used) > len(tree.records):  # two hashes each
            self._known = None


def changes_hash(changes: Sequence[Change]) -> int:
    """Return the hashes of the records after `changes`, minus those of the records before them.

    A missing record counts as 0. Adding the result keeps the sum of all records' hashes up to date.
    """
    news, olds = (filter(None, map(itemgetter(side), changes)) for side in (NEW, OLD))
    return _records_hash(news) - _records_hash(olds)


def _records_hash(records: Iterable[Record]) -> int:
    rows = map(itemgetter(slice(DIRECTORY)), records)
    return packed_rows_hash("entries", map(msgpack.Packer().pack, rows))
