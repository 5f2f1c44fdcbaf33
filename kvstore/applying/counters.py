"""The `Increment` command."""

from __future__ import annotations

import re
from typing import Final

from kvstore.applying.fields import first_refusal, key_fault, number_fault
from kvstore.applying.operations import put
from kvstore.commands import Increment, Put
from kvstore.config import INTEGER_MAX
from kvstore.entry import VALUE
from kvstore.refusals import Malformed, Refusal
from kvstore.results import PutOk
from kvstore.state.state import State

_NUMBER: Final = re.compile(rb"\s*[-+]?[0-9]{1,19}\s*")


def added(value: bytes | None, by: int) -> bytes:
    """Return the value of a counter after an increment. `value` is None for a missing key.

    >>> added(None, 1), added(b"41", -50)
    (b'1', b'-9')
    """
    if value is not None and not _NUMBER.fullmatch(value):
        raise ValueError(f"the value of the counter is not a whole number: {value[:40]!r}")
    total = int(value or 0) + by
    if not -INTEGER_MAX - 1 <= total <= INTEGER_MAX:
        raise ValueError(f"the counter's new value {total} does not fit into 64 bits (signed)")
    return b"%d" % total


def increment(state: State, command: Increment) -> PutOk | Refusal:
    key = command.key
    refusal = first_refusal(
        key_fault(key), number_fault("by", command.by, -INTEGER_MAX - 1, INTEGER_MAX)
    )
    if refusal is not None:
        return refusal
    old = state.tree.records.get(key)
    try:
        value = added(None if old is None else old[VALUE], command.by)
    except ValueError as error:
        result: PutOk | Refusal = Malformed("value", str(error))
    else:
        result = put(state, Put(key, value))
        if type(result) is PutOk:  # It had the permission to write, which includes that to read.
            return result
    # A denial takes precedence, because another refusal can reveal the value.
    refusal = first_refusal(state.denied("get", key), state.denied("put", key))
    return result if refusal is None else refusal
