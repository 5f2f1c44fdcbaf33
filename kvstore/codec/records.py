"""The encoding of records, the tuples that hold a key, its value and its metadata.

The encoding omits a record's last field, the internal ID of the key's directory, because that ID is
local to each replica.
"""

from __future__ import annotations

from types import NoneType
from typing import Any, Final

from kvstore.entry import DIRECTORY, Record
from kvstore.errors import DecodeError
from kvstore.state.directories import NO_DIRECTORY

# The types of the fields of `LockAndTtl`.
_LOCK_AND_TTL_SHAPES: Final = frozenset({(int, str, int, str, int), (int, str, int, str, NoneType)})


def is_record(fields: object) -> bool:
    """Return whether `fields` is a tuple with the length and types of an encoded key record.

    An encoded record lacks the last field of a `Record`, the replica-local directory ID.
    """
    if type(fields) is not tuple or len(fields) != DIRECTORY:
        return False
    key, value, flags, created, modified, version, lock_and_ttl, sequence = fields
    if not (
        type(key) is str
        and type(value) is bytes
        and type(flags) is type(created) is type(modified) is type(version) is type(sequence) is int
    ):
        return False
    return lock_and_ttl is None or (
        type(lock_and_ttl) is tuple and tuple(map(type, lock_and_ttl)) in _LOCK_AND_TTL_SHAPES
    )


def write_record(record: Record, _: int = 0) -> tuple[object, ...]:
    """Return the fields of a record that are the same on every replica."""
    fields: tuple[object, ...] = record[:DIRECTORY]
    if not is_record(fields):
        types = ", ".join(type(field).__name__ for field in fields)
        raise TypeError(f"a record cannot have fields of the types {types}")
    return fields


def read_record(fields: tuple[Any, ...], _: int = 0) -> Record:
    """Build a key's `Record` from decoded fields, with the directory ID set to `NO_DIRECTORY`."""
    if not is_record(fields):
        raise DecodeError("bad-field", "an array is not a record")
    record: Record = fields + (NO_DIRECTORY,)  # noqa: RUF005 (faster than unpacking)
    return record
