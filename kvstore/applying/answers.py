"""Limits the size of command results.

A command of a few bytes can request a result that is many times the size of the store. A program
that sends results to clients should set a size limit (`answer_max` of `Store.apply` and
`Store.query`). If the estimated size of a successful command's result exceeds the limit, the store
returns `AnswerTooLarge` instead, but the command still takes effect.
"""

from __future__ import annotations

from itertools import chain
from typing import Any, Final, cast

import attrs

from kvstore.entry import KEY, VALUE
from kvstore.refusals import Refusal, TooLarge, TxnError, TxnFailed
from kvstore.results import (
    AnswerTooLarge,
    CheckOk,
    DeleteOk,
    GetOk,
    KeysOk,
    LockOk,
    PutOk,
    RangeOk,
    Result,
    UnlockOk,
)

#: The minimum size of an encoded record, excluding its key and value.
_RECORD_SIZE: Final = 9
#: The maximum encoded size of a number, or of the header of a string or an array.
_HEAD_SIZE: Final = 9
#: The maximum encoded size of a refusal, excluding the refusal's fields.
_MESSAGE_SIZE: Final = 32


_WITH_ONE_RECORD: Final = frozenset({GetOk, CheckOk, LockOk, UnlockOk})
# The result types for which `answer_size` can be greater than 0.
_SIZED: Final = frozenset({PutOk, DeleteOk, RangeOk, KeysOk, *_WITH_ONE_RECORD})


def answer_size(result: Any, limit: int) -> int:
    """Return a lower bound on the encoded size of a result, in bytes.

    Counting may stop early once the size exceeds `limit`. For a transaction's result, this function
    returns 0, because the transaction has already checked the size of each operation's result.
    """
    kind = type(result)
    if kind is PutOk:
        new, old = result.record, result.previous_record
        size = len(new[KEY]) + len(new[VALUE]) + _RECORD_SIZE
        return size if old is None else size + len(old[KEY]) + len(old[VALUE]) + _RECORD_SIZE
    if kind in _WITH_ONE_RECORD:
        record = result.record
        return 0 if record is None else len(record[KEY]) + len(record[VALUE]) + _RECORD_SIZE
    if kind is not DeleteOk and kind is not RangeOk:
        return sum(map(len, result.names)) if kind is KeysOk else 0
    size = 0
    for record in result.records if kind is RangeOk else result.previous_records:
        size += len(record[KEY]) + len(record[VALUE]) + _RECORD_SIZE
        if size > limit:
            return size
    if kind is RangeOk and (result.deleted or result.expiries):
        size += sum(len(key) for key, _ in chain(result.deleted, result.expiries))
    return size


def within(result: Result, answer_max: int) -> Result:
    """Return `result`, or `AnswerTooLarge` if its estimated size exceeds `answer_max` bytes.

    The estimate (`answer_size`) is a lower bound, so an accepted result can be larger when encoded.
    An oversized refusal is shortened instead, because the client must learn that the command
    failed.
    """
    if type(result) in _SIZED:
        fits = answer_size(result, answer_max) <= answer_max
        return result if fits else AnswerTooLarge(answer_max)
    if not isinstance(result, Refusal):
        return result
    if isinstance(result, TxnFailed):
        return TxnFailed(_first_errors(result.errors, answer_max))
    return _short(result, answer_max)


def _first_errors(errors: tuple[TxnError, ...], limit: int) -> tuple[TxnError, ...]:
    """Return the longest prefix of `errors` whose encoding is certain to fit in `limit` bytes.

    The first error is always included. If that error's `refusal` field alone might exceed `limit`,
    the field is replaced by a `TooLarge` error.
    """
    size = _MESSAGE_SIZE
    for place, error in enumerate(errors):
        size += _size_at_most(error)
        if size > limit:
            first = errors[0]
            return errors[:place] or (TxnError(first.path, _short(first.refusal, limit)),)
    return errors


def _short(refusal: Refusal, limit: int) -> Refusal:
    """Return `refusal` if its encoding is certain to fit in `limit` bytes, or else `TooLarge`."""
    size = _MESSAGE_SIZE + _size_at_most(refusal)
    return refusal if size <= limit else TooLarge(f"refusal {refusal.code!r}", size, limit)


def _size_at_most(value: object) -> int:
    """Return an upper bound on the encoded size in bytes of a `Refusal` or of one of its fields."""
    if type(value) is bytes:
        return _HEAD_SIZE + len(value)
    if type(value) is str:
        return _HEAD_SIZE + len(value.encode(errors="surrogatepass"))
    if isinstance(value, TxnError | Refusal):
        value = attrs.astuple(cast("attrs.AttrsInstance", value), recurse=False)
    return _HEAD_SIZE + (sum(map(_size_at_most, value)) if isinstance(value, tuple) else 0)
