"""Normalises the results of the store and the naive model so that they can be compared.

Records become entries, because sequence numbers and directory numbers are specific to the store, as
is the text of a `Malformed`. The index for a blocking query may be any value that loses no change
and is not in the future, so `waiting_indexes` compares it separately.
"""

from __future__ import annotations

from typing import Any

import attrs

from kvstore.entry import make_entry
from kvstore.refusals import Malformed
from kvstore.results import Applied, CountOk, GetOk, KeysOk, RangeOk

READS = (GetOk, RangeOk, CountOk, KeysOk)


def plain(value: Any) -> Any:
    """Return a result, or any part of it, as nested tuples."""
    if isinstance(value, Malformed):
        return ("Malformed", value.field)
    if attrs.has(type(value)):
        return (
            type(value).__name__,
            *(
                (field.name, plain_field(field.name, getattr(value, field.name)))
                for field in attrs.fields(type(value))
                if not (field.name == "index" and isinstance(value, READS))
            ),
        )
    if isinstance(value, tuple):
        return tuple(plain(each) for each in value)
    return value


def plain_field(name: str, value: Any) -> Any:
    """Normalise one field of a result. Fields that hold records are recognised by name."""
    if name in {"record", "previous_record"}:
        return None if value is None else plain(make_entry(value))
    if name in {"records", "previous_records"}:
        return tuple(plain(make_entry(record)) for record in value)
    return plain(value)


def plain_applied(applied: Applied) -> Any:
    """Normalise the outcome of a command, with its events sorted."""
    events = sorted(map(plain, applied.events), key=repr)
    return applied.index, applied.changed, plain(applied.result), events


def waiting_indexes(result: Any) -> list[int]:
    """Return the blocking-query indexes in a result, in order."""
    if isinstance(result, READS):
        return [result.index]
    results = getattr(result, "results", ())
    return [index for each in results for index in waiting_indexes(each)]
