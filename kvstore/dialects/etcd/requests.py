"""Rejects malformed and oversized requests, as etcd does before it reads the store.

Source: etcd api/v3rpc/key.go (checkRangeRequest and its siblings, checkIntervals).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from kvstore.dialects.etcd.keys import bounds, to_text
from kvstore.dialects.etcd.messages import (
    Code,
    DeleteRangeRequest,
    EtcdError,
    PutRequest,
    RangeRequest,
    RequestOp,
    TxnRequest,
)
from kvstore.dialects.etcd.sizes import LOG_OVERHEAD, request_size

#: Maximum number of operations or comparisons in a transaction. The limit for a nested transaction
#: is reduced by the size of each enclosing transaction, which is the length of the longest of its
#: `compare`, `success` and `failure` lists.
OPERATIONS_MAX: Final = 128

#: Maximum size of a write request in bytes, as encoded in etcd's Raft log.
REQUEST_SIZE_MAX: Final = 1_572_864

#: The number of bytes by which a gRPC message may exceed the maximum size of a write request.
GRPC_OVERHEAD: Final = 512 * 1024

#: Maximum size of any gRPC request, in bytes.
MESSAGE_SIZE_MAX: Final = REQUEST_SIZE_MAX + GRPC_OVERHEAD

_Range = tuple[str, str | None]


def sorts_first_keys_only(request: RangeRequest) -> bool:
    """Return whether etcd applies `request.limit` before sorting the keys of a range request.

    In that case, etcd reads the first `limit + 1` keys in key order, and sorts only those keys.
    """
    return (
        request.limit > 0
        and request.sort_order == "NONE"
        and request.sort_target != "KEY"
        and not request.min_mod_revision
        and not request.max_mod_revision
        and not request.min_create_revision
        and not request.max_create_revision
    )


def check(
    request: RequestOp, operations_max: int = OPERATIONS_MAX, size_max: int = REQUEST_SIZE_MAX
) -> None:
    """Reject a malformed or oversized request, as etcd does.

    Raises:
        EtcdError: The request has an empty key or conflicting fields, is too large, or is a
            transaction that has too many operations or writes a key twice.
    """
    size, message_max = request_size(request), size_max + GRPC_OVERHEAD
    if size > message_max:
        words = f"grpc: received message larger than max ({size} vs. {message_max})"
        raise EtcdError(Code.RESOURCE_EXHAUSTED, words)
    _check(request, operations_max)
    if isinstance(request, TxnRequest):
        _check_intervals(request.success)
        _check_intervals(request.failure)
    if size + LOG_OVERHEAD > size_max and not only_reads(request):
        raise _invalid("request is too large")


def _invalid(message: str) -> EtcdError:
    return EtcdError(Code.INVALID_ARGUMENT, f"etcdserver: {message}")


def _check(request: RequestOp, budget: int) -> None:
    if isinstance(request, TxnRequest):
        _check_txn(request, budget)
        return
    if not request.key:
        raise _invalid("key is not provided")
    if isinstance(request, PutRequest):
        if request.ignore_value and request.value:
            raise _invalid("value is provided")
        if request.ignore_lease and request.lease:
            raise _invalid("lease is provided")


def _check_txn(request: TxnRequest, budget: int) -> None:
    size = max(len(request.compare), len(request.success), len(request.failure))
    if size > budget:
        raise _invalid("too many operations in txn request")
    if not all(compare.key for compare in request.compare):
        raise _invalid("key is not provided")
    for operation in (*request.success, *request.failure):
        _check(operation, budget - size)


def only_reads(request: RequestOp) -> bool:
    """Return whether `request` is a range request, or a transaction of range requests only.

    etcd exempts these requests from `--max-request-bytes`, but not from the gRPC message limit.
    """
    if isinstance(request, TxnRequest):
        return all(isinstance(op, RangeRequest) for op in (*request.success, *request.failure))
    return isinstance(request, RangeRequest)


def _check_intervals(operations: Sequence[RequestOp]) -> tuple[set[str], list[_Range]]:
    """Reject a transaction branch that puts a key twice, or both puts and deletes a key.

    Return the keys that the branch puts and the ranges that the branch deletes.

    The `success` and `failure` branches of a nested transaction are mutually exclusive, so both may
    put the same key. A nested transaction's puts are not checked against the deletions of later
    nested transactions.
    """
    deleted = [
        bounds(op.key, op.range_end) for op in operations if isinstance(op, DeleteRangeRequest)
    ]
    put: set[str] = set()
    for op in operations:
        if isinstance(op, TxnRequest):
            put_then, deleted_then = _check_intervals(op.success)
            put_else, deleted_else = _check_intervals(op.failure)
            _add(put_then | put_else, put, deleted)
            deleted += deleted_then + deleted_else
    for op in operations:
        if isinstance(op, PutRequest):
            _add({to_text(op.key)}, put, deleted)
    return put, deleted


def _add(keys: set[str], put: set[str], deleted: list[_Range]) -> None:
    """Add `keys` to `put`; raise `EtcdError` if one is already in `put` or in `deleted`."""
    if keys & put or any(_covers(selected, key) for selected in deleted for key in keys):
        raise _invalid("duplicate key given in txn request")
    put |= keys


def _covers(selected: _Range, key: str) -> bool:
    start, end = selected
    return start <= key and (end is None or key < end)
