"""Validates a snapshot's key-value rows in bulk, because these rows dominate the restore time.

Rows are checked column by column. Most checks therefore need only one call to a built-in function
for a whole batch of rows. This is faster than one Python comparison per row. The checks are the
same as in `imported_rows.read_record`, plus a check of the key order.
"""

from __future__ import annotations

from bisect import bisect_left
from itertools import chain, islice
from operator import le, lt
from typing import Any, Final

from kvstore.applying.fields import text_fault
from kvstore.config import INTEGER_MAX, KEY_SIZE_LIMIT, UNSIGNED_MAX
from kvstore.entry import LOCK_AND_TTL, Record
from kvstore.errors import ImportRefused
from kvstore.keys import HIDDEN, prefix_end
from kvstore.snapshots.imported_rows import read_lock_and_ttl
from kvstore.state.directories import Directories
from kvstore.state.tree import Records

_FIELDS: Final = 8
_ROW_TYPES: Final = {tuple}
_ROW_LENGTHS: Final = {_FIELDS}
_NO_LOCK_AND_TTL: Final = {type(None)}
_TYPES: Final = ({str}, {bytes}, {int}, {int}, {int}, {int}, None, {int})
#: Maximum number of rows that are checked together.
_ROWS_MAX: Final = 4096
#: If more than this many consecutive keys are under one directory, binary search is used instead of
#: a linear scan to find the last of these keys.
_RUN: Final = 16


class Entries:
    """The records imported from the "entries" section of an export.

    The class also collects the data that is needed to validate the other sections.

    Args:
        directories: The table that assigns a number to each directory (a key prefix such as
            `jobs/`). Each record stores its directory's number.
        revision_max: The revision of the store's last change.
        end: The total number of changes ever made to the store. Changes are numbered from 0, so
            every change's sequence number must be less than `end`.
        floor: The oldest revision that can be read.
        first: The sequence number of the first change with a revision greater than `floor`.

    Attributes:
        bound: The records that have a lock, a nonzero lock count, an owner or a TTL.
        fresh: The keys that were last changed after the revision `floor`. The export's "changes"
            section must contain the last change of each of these keys.
        newest: The newest revision of the entries in each directory, by directory number.
    """

    def __init__(
        self, directories: Directories, *, revision_max: int, end: int, floor: int, first: int
    ) -> None:
        self._directories = directories
        self._revision_max = revision_max
        self._end = end
        self._floor = floor
        self._first = first
        # The directory of the last key, and its number; None before the first.
        self._directory: str | None = None
        self._number = 0
        self.records = Records()
        self.keys: list[str] = []
        self.bound: list[Record] = []
        self.fresh: list[str] = []
        self.newest: dict[int, int] = {}

    def add(self, rows: list[Any]) -> None:
        """Validate and import rows of the "entries" section, which must be in key order."""
        for start in range(0, len(rows), _ROWS_MAX):
            self._add(rows[start : start + _ROWS_MAX])

    def _add(self, rows: list[Any]) -> None:
        if set(map(type, rows)) != _ROW_TYPES or set(map(len, rows)) != _ROW_LENGTHS:
            raise ImportRefused("an entry is not a tuple of eight")
        fields = list(chain.from_iterable(rows))
        columns = [fields[place::_FIELDS] for place in range(_FIELDS)]
        self._check_types(columns)
        keys, _, _, _, modified, _, _, sequences = columns
        self._check_keys(keys)
        self._check_numbers(columns)
        numbers = self._numbers(keys, modified)
        records: list[Record] = list(zip(*columns, numbers, strict=True))
        self.records.update(zip(keys, records, strict=True))
        self.keys.extend(keys)
        if set(map(type, columns[LOCK_AND_TTL])) != _NO_LOCK_AND_TTL:
            self.bound.extend(record for record in records if record[LOCK_AND_TTL] is not None)
        if max(modified) > self._floor or max(sequences) >= self._first:
            floor, first = self._floor, self._first
            self.fresh.extend(
                key
                for key, revision, sequence in zip(keys, modified, sequences, strict=True)
                if revision > floor or sequence >= first
            )

    def _check_types(self, columns: list[list[Any]]) -> None:
        for column, types in zip(columns, _TYPES, strict=True):
            if types is not None and set(map(type, column)) != types:
                raise ImportRefused("a field of an entry is of another type")
        for lock_and_ttl in columns[LOCK_AND_TTL]:
            if lock_and_ttl is not None:
                read_lock_and_ttl(lock_and_ttl)

    def _check_keys(self, keys: list[str]) -> None:
        lengths = list(map(len, keys))
        last = self.keys[-1] if self.keys else ""
        if not (last < keys[0] and all(map(lt, keys, islice(keys, 1, None)))):
            raise ImportRefused("the entries are not in the order of keys")
        text = "\n".join(keys)
        if (
            max(lengths) > KEY_SIZE_LIMIT
            or ("\0" in text and any("\0" in key[1:] or key == HIDDEN for key in keys))
            or not (
                text.isascii()
                or all(text_fault("key", key, KEY_SIZE_LIMIT) is None for key in keys)
            )
        ):
            raise ImportRefused("the key of an entry is not valid")

    def _check_numbers(self, columns: list[list[Any]]) -> None:
        _, _, flags, created, modified, versions, _, sequences = columns
        if not (
            min(flags) >= 0
            and max(flags) <= UNSIGNED_MAX
            and min(created) > 0
            and all(map(le, created, modified))
            and max(modified) <= self._revision_max
            and min(versions) > 0
            and max(versions) <= INTEGER_MAX
            and min(sequences) >= 0
            and max(sequences) < self._end
        ):
            raise ImportRefused("a field of an entry is out of range")

    def _numbers(self, keys: list[str], modified: list[int]) -> list[int]:
        """Return the directory number of each key, and record its revision in `self.newest`."""
        separator, newest = self._directories.separator, self.newest
        numbers: list[int] = []
        begin, size = 0, len(keys)
        while begin < size:
            key = keys[begin]
            directory = key[: key.rfind(separator) + 1]
            if directory != self._directory:
                self._directory, self._number = directory, self._directories.number(key)
            number = self._number
            end = self._end_of_run(keys, begin, directory)
            numbers += [number] * (end - begin)
            newest[number] = max(newest.get(number, 0), *modified[begin:end])
            begin = end
        return numbers

    def _end_of_run(self, keys: list[str], begin: int, directory: str) -> int:
        """Return the index of the first key after `begin` that is not directly in `directory`."""
        separator, length = self._directories.separator, len(directory)
        end = begin + 1
        far = begin + _RUN
        if far < len(keys) and keys[far].startswith(directory):
            # The keys are sorted, so all keys from `begin` to `end` are under the directory. If no
            # key has more separators than the directory's name, none is in a subdirectory.
            bound = prefix_end(directory)
            end = len(keys) if bound is None else bisect_left(keys, bound, far)
            run = "".join(keys[begin:end])
            if run.count(separator) == (end - begin) * directory.count(separator):
                return end
            end = begin + 1
        while (
            end < len(keys)
            and keys[end].startswith(directory)
            and keys[end].rfind(separator) + 1 == length
        ):
            end += 1
        return end
