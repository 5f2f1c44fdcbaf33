"""The encoding of records, the tuples that hold a key, its value and its metadata.

The encoding omits a record's last field, the internal ID of the key's directory, because that ID is
local to each replica.
"""

from __future__ import annotations

from typing import Any

from kvstore.entry import DIRECTORY, Record
from kvstore.errors import DecodeError
from kvstore.state.directories import NO_DIRECTORY


def is_record(fields: object) -> bool:
    """Return whether `fields` is a tuple with the length and types of an encoded `Record`.

    An encoded record omits the last field of a `Record`. That field is the internal ID of the key's
    directory, and is local to each replica.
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
    if lock_and_ttl is None:
        return True
    if type(lock_and_ttl) is not tuple or len(lock_and_ttl) != 5:
        return False
    count, holder, since, owner, ttl = lock_and_ttl
    return (
        type(count) is type(since) is int
        and type(holder) is type(owner) is str
        and (ttl is None or type(ttl) is int)
    )


def write_record(record: Record, _: int = 0) -> tuple[object, ...]:
    """Return the fields to encode. Only a store or `read_record` builds a record's fields."""
    if len(record) != DIRECTORY + 1:
        raise TypeError(f"cannot encode an invalid key record of {len(record)} fields")
    return record[:DIRECTORY]


def read_record(fields: tuple[Any, ...], _: int = 0) -> Record:
    """Build a key's `Record` from decoded fields.

    The record's last field identifies the key's directory (its parent prefix) in the store's index.
    That field is not encoded, so this function sets it to `NO_DIRECTORY`.
    """
    if not is_record(fields):
        raise DecodeError("bad-field", "the value is not a valid key record")
    record: Record = fields + (NO_DIRECTORY,)  # noqa: RUF005 (faster than unpacking)
    return record
