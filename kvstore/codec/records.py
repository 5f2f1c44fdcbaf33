"""The encoding of records: all fields except the last, which is local to each replica."""

from __future__ import annotations

from types import NoneType
from typing import Any, Final, cast

from kvstore.entry import DIRECTORY, LOCK_AND_TTL, Record
from kvstore.errors import DecodeError
from kvstore.state.directories import NO_DIRECTORY

# The types of `LockAndTtl`, and of records without the local number of their directory.
_LOCK_AND_TTL_SHAPES: Final = frozenset({(int, str, int, str, int), (int, str, int, str, NoneType)})
_PLAIN_SHAPE: Final = (str, bytes, int, int, int, int, NoneType, int)
_BOUND_SHAPE: Final = (str, bytes, int, int, int, int, tuple, int)


def is_record(fields: object) -> bool:
    """Return whether `fields` is a record without its directory."""
    if type(fields) is not tuple:
        return False
    shape = tuple(map(type, fields))
    return shape == _PLAIN_SHAPE or (
        shape == _BOUND_SHAPE and tuple(map(type, fields[LOCK_AND_TTL])) in _LOCK_AND_TTL_SHAPES
    )


def write_record(record: Record, _: int = 0) -> tuple[object, ...]:
    """Return the fields of a record that are the same on every replica."""
    fields: tuple[object, ...] = record[:DIRECTORY]
    if not is_record(fields):
        types = ", ".join(type(field).__name__ for field in fields)
        raise TypeError(f"a record cannot have fields of the types {types}")
    return fields


def read_record(fields: tuple[Any, ...], _: int = 0) -> Record:
    """Return the record of some fields; its directory is not known."""
    is_plain = type(fields) is tuple and tuple(map(type, fields)) == _PLAIN_SHAPE
    if not is_plain and not is_record(fields):
        raise DecodeError("bad-field", "an array is not a record")
    return cast("Record", (*fields, NO_DIRECTORY))
