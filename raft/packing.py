"""Encoding of entries as flat columns of bytes, for the wire and for the disk.

A column is one byte string that holds the same field of many entries. Numbers are encoded as a
column of little-endian integers. Byte strings are encoded as two columns: their lengths, and a blob
that concatenates the strings. Nothing is nested, so the memory needed for decoding is proportional
to the length of the input, even for malicious input. To decode a payload, the decoder only has to
copy one slice of the blob. `raft.codec` and `raft.wal` put the columns into msgpack arrays.

Adding a column requires a new version of the enclosing message or record. Otherwise an older server
could ignore the column, and its log would differ from the other servers' logs.

Decoding raises only `ValueError`, which callers convert to their own exceptions.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import pairwise, starmap
from typing import Any, TypeAlias

from raft.entries import INDEX_MAX, NO_ENTRIES, TERM_MAX, Entries, Mark, TermRun
from raft.membership.configuration import Configuration

ENTRIES_COLUMNS = 8
"""The number of msgpack array elements in the encoding of a sequence of log entries.

The encoding groups the entries' data by field (in columns), not by entry, so this number does not
depend on the number of entries.
"""

Columns: TypeAlias = tuple[int, bytes, bytes, bytes, bytes, bytes, bytes, bytes]
"""The columns that encode a sequence of entries.

Column 0 is the first entry's index, as a plain integer. Column 1 has one pair of numbers for each
group of consecutive entries with the same term: the group's first index, and the term. Columns 2
and 3 are the payloads' lengths and the concatenated payloads. Column 4 has the indexes of the empty
entries, such as the no-op entries that new leaders append. Columns 5 to 7 are the configuration
entries' indexes, the lengths of the encoded configurations, and the concatenated configurations.
"""

_SUPPLEMENT = b"cfg"
_NO_MARKS = (b"", b"", b"", b"")
_RUN = struct.Struct("<QQ")


def describe_number(value: object) -> str:
    """Format an untrusted version number or message kind for an error message.

    An integer is shown by value. Anything else is shown by type, because its size and depth are
    unbounded.

    >>> describe_number(2), describe_number([[]])
    ('2', 'list')
    """
    return str(value) if type(value) is int else type(value).__name__


def pack_numbers(numbers: Sequence[int]) -> bytes:
    """Encode integers, each from 0 to 2**64 - 1, as consecutive 8-byte little-endian values."""
    return struct.pack(f"<{len(numbers)}Q", *numbers)


def unpack_numbers(column: bytes) -> tuple[int, ...]:
    """Decode the result of `pack_numbers`."""
    if type(column) is not bytes or len(column) % 8:
        raise ValueError("a packed list of integers must be bytes whose length is a multiple of 8")
    return struct.unpack(f"<{len(column) // 8}Q", column)


def pack_strings(strings: Sequence[bytes]) -> tuple[bytes, bytes]:
    """Return the packed lengths and the concatenation of `strings`.

    Each length is a 4-byte little-endian integer, so each string must be shorter than 4 GiB.
    """
    blob = b"".join(strings)  # A single string is not copied.
    return struct.pack(f"<{len(strings)}I", *map(len, strings)), blob


def unpack_strings(lengths: bytes, blob: bytes) -> tuple[bytes, ...]:
    """Decode the result of `pack_strings`."""
    if type(lengths) is not bytes or type(blob) is not bytes or len(lengths) % 4:
        raise ValueError("a packed list of byte strings has a wrong type or invalid lengths")
    count = len(lengths) // 4
    sizes = struct.unpack(f"<{count}I", lengths)
    if sum(sizes) != len(blob):
        raise ValueError(
            "the lengths of the packed byte strings do not add up to the size of their data"
        )
    # This takes a third less time than slicing. `struct.unpack` would cache every format.
    return struct.Struct("%ds" * count % sizes).unpack(blob)


def pack_entries(entries: Entries, *, portable: bool = False) -> Columns:
    """Encode entries in the layout that `Columns` describes.

    `portable` is passed to `Configuration.encode`.
    """
    packed_runs = b"".join(starmap(_RUN.pack, entries.runs))
    marks = _pack_marks(entries.marks, portable=portable) if entries.marks else _NO_MARKS
    lengths, blob = pack_strings(entries.payloads)
    return (entries.first_index, packed_runs, lengths, blob) + marks  # noqa: RUF005  # hot path


def _pack_marks(marks: Sequence[Mark], *, portable: bool) -> tuple[bytes, bytes, bytes, bytes]:
    """Return the no-op entries' indexes, and the configurations' indexes, lengths and bytes."""
    empty = [index for index, configuration in marks if configuration is None]
    others = [
        (index, value.encode(portable=portable)) for index, value in marks if value is not None
    ]
    return (
        pack_numbers(empty),
        pack_numbers([index for index, _ in others]),
        *pack_strings([encoded for _, encoded in others]),
    )


def pack_supplement(entries: Entries, snapshot: Configuration | None) -> tuple[bytes, ...]:
    """Return the supplement: extra msgpack array elements that hold complete configurations.

    The portable encoding, `Configuration.encode(portable=True)`, omits the cluster ID and the IDs
    of removed servers. If any configuration has those IDs, the supplement repeats each
    configuration in full: first those in `entries`, and then the snapshot's.

    The supplement comes last in a message or a write-ahead log record, so a reader that does not
    support the supplement ignores it.
    """
    configurations = _configurations(entries, snapshot)
    if not any(
        each.cluster_id or each.removed or each.removed_witnesses for each in configurations
    ):
        return ()
    return (_SUPPLEMENT, *pack_strings([each.encode() for each in configurations]))


def apply_supplement(
    elements: Sequence[Any], entries: Entries, snapshot: Configuration | None
) -> tuple[Entries, Configuration | None]:
    """Return `entries` and `snapshot` with the complete configurations from `pack_supplement`.

    If `elements` contains no supplement, both are returned unchanged.
    """
    if len(elements) < 3 or elements[0] != _SUPPLEMENT:
        return entries, snapshot
    encoded = unpack_strings(elements[1], elements[2])
    full = [Configuration.decode(each) for each in encoded]
    if full != _configurations(entries, snapshot):
        raise ValueError(
            "the extended configurations do not match the configurations in the entries and the "
            "snapshot"
        )
    rest = iter(full)
    marks = tuple((index, value and next(rest)) for index, value in entries.marks)
    completed = Entries(entries.first_index, entries.runs, entries.payloads, marks, entries.size)
    return completed, next(rest, None)


def _configurations(entries: Entries, snapshot: Configuration | None) -> list[Configuration]:
    found = [*(value for _, value in entries.marks), snapshot]
    return [value for value in found if value is not None]


def unpack_entries(columns: Sequence[Any]) -> Entries:
    """Decode the result of `pack_entries`. The `columns` are untrusted."""
    if len(columns) != ENTRIES_COLUMNS:
        raise ValueError(
            f"the packed entries have {len(columns)} fields, expected {ENTRIES_COLUMNS}"
        )
    first, packed_runs, lengths, blob, empty, configured, sizes, configurations = columns
    marked = (empty, configured, sizes, configurations)
    payloads = unpack_strings(lengths, blob)
    if type(first) is not int or not 0 < first <= INDEX_MAX - len(payloads):
        raise ValueError("the first index of the packed entries is not a valid log index")
    if type(packed_runs) is not bytes or len(packed_runs) % _RUN.size:
        raise ValueError("the terms of the packed entries are not pairs of 8-byte integers")
    runs = tuple(_RUN.iter_unpack(packed_runs))
    if not payloads:
        if runs or marked != _NO_MARKS:
            raise ValueError("the packed entries have terms or entry types, but no payloads")
        return NO_ENTRIES if first == 1 else Entries(first, (), ())
    _check_runs(runs, first, len(payloads))
    if marked == _NO_MARKS:
        return Entries(first, runs, payloads, (), len(blob))
    marks = _unpack_marks(*marked)
    _check_marks(marks, first, payloads)
    return Entries(first, runs, payloads, marks)


def _check_runs(runs: Sequence[TermRun], first: int, count: int) -> None:
    """Raise `ValueError` unless `runs` are valid for `count` entries that begin at `first`."""
    if not runs or runs[0][0] != first or runs[-1][0] >= first + count:
        raise ValueError("the terms of the packed entries do not match their index range")
    if not 0 < runs[0][1] <= runs[-1][1] <= TERM_MAX:
        raise ValueError("a term of the packed entries is out of range")
    if len(runs) > 1 and any(
        index >= next_index or term >= next_term
        for (index, term), (next_index, next_term) in pairwise(runs)
    ):
        raise ValueError("the terms of the packed entries are out of order")


def _unpack_marks(empty: bytes, configured: bytes, lengths: bytes, blob: bytes) -> tuple[Mark, ...]:
    """Decode the result of `_pack_marks`, and return the marks in log order."""
    indexes = unpack_numbers(configured)
    encoded = unpack_strings(lengths, blob)
    if len(indexes) != len(encoded):
        raise ValueError(
            "the packed entries have different numbers of configurations and configuration indexes"
        )
    marks: list[Mark] = [(index, None) for index in unpack_numbers(empty)]
    marks += zip(indexes, map(Configuration.decode, encoded), strict=True)
    return tuple(sorted(marks, key=lambda mark: mark[0]))


def _check_marks(marks: Sequence[Mark], first: int, payloads: Sequence[bytes]) -> None:
    """Raise `ValueError` unless `marks` are valid for the entries that begin at `first`."""
    if not marks or marks[0][0] < first or marks[-1][0] >= first + len(payloads):
        raise ValueError(
            "the index of an empty entry or a configuration entry is outside the range of the "
            "packed entries"
        )
    if any(index == next_index for (index, _), (next_index, _) in pairwise(marks)):
        raise ValueError(
            "an index is listed twice among the empty entries and configuration entries"
        )
    if any(payloads[index - first] for index, configuration in marks if configuration is None):
        raise ValueError("an entry that is marked as empty has a payload")
