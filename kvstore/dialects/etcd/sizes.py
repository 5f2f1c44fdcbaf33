"""Computes the size of a request's protocol buffer encoding, to which etcd's size limits apply.

Fields that have their default values are normally not sent. A field's tag takes one byte, because
the field numbers are below 16. The only exception is `Compare.range_end`, whose tag takes two
bytes.

Source: etcd api/etcdserverpb/rpc.proto, the encoding of protocol buffers.
"""

from __future__ import annotations

from operator import attrgetter
from typing import Final

import attrs

from kvstore.dialects.etcd.messages import (
    Compare,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)

#: The number of bytes that etcd adds to a write request in its Raft log: the request's type and
#: length, and a header.
LOG_OVERHEAD: Final = 1 + 14

# The members of enumerations whose number is 0, the default.
_FIRST_MEMBERS: Final = ("NONE", "KEY", "VERSION", "EQUAL")

_FIELDS: Final = {
    kind: attrgetter(*(field.name for field in attrs.fields(kind)))
    for kind in (RangeRequest, PutRequest, DeleteRangeRequest)
}


def request_size(request: RequestOp) -> int:
    """Return the encoded size of a request in bytes.

    >>> request_size(PutRequest(b"key", b"value"))
    12
    """
    if isinstance(request, TxnRequest):
        operations = (*request.success, *request.failure)
        return sum(_nested(_compare_size(compare)) for compare in request.compare) + sum(
            _nested(_nested(request_size(op))) for op in operations
        )
    return sum(map(_field_size, filter(None, _FIELDS[type(request)](request))))


def _compare_size(compare: Compare) -> int:
    fields = (compare.key, compare.target, compare.result, compare.range_end)
    # The operand is a protobuf `oneof`, so it is sent even if it is 0 or empty.
    operand = _field_size(compare.value) or 2
    return sum(map(_field_size, fields)) + operand + bool(compare.range_end)


def _field_size(value: bytes | int | str) -> int:
    """Return the encoded size of a bytes, integer, boolean or enumeration field."""
    if isinstance(value, bytes):
        return _nested(len(value)) if value else 0
    if isinstance(value, str):
        return 0 if value in _FIRST_MEMBERS else 2
    return 1 + _varint(value) if value else 0


def _varint(number: int) -> int:
    """Return the size in bytes of `number` encoded as a protocol buffer varint.

    Each byte holds 7 bits, and a negative number is encoded as a 64-bit unsigned number.
    """
    return ((number % 2**64).bit_length() + 6) // 7 or 1


def _nested(size: int) -> int:
    """Return the size of a field with a payload of `size` bytes, including its tag and length."""
    return 1 + _varint(size) + size
