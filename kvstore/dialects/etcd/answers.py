"""Converts the store's results to etcd's responses and errors.

Source: etcd server/etcdserver/apply.go, api/v3rpc/rpctypes/error.go.
"""

from __future__ import annotations

from collections.abc import Mapping
from operator import attrgetter
from typing import Final

import attrs

from kvstore.change import Event
from kvstore.dialects.etcd.keys import lease_of, to_bytes
from kvstore.dialects.etcd.messages import (
    Code,
    DeleteRangeResponse,
    EtcdError,
    KeyValue,
    PutResponse,
    RangeRequest,
    RangeResponse,
    ResponseOp,
    TxnRequest,
    TxnResponse,
    WatchEvent,
)
from kvstore.dialects.etcd.requests import sorts_first_keys_only
from kvstore.entry import Entry
from kvstore.refusals import (
    CheckFailed,
    Compacted,
    Future,
    NoSession,
    NotFound,
    Refusal,
    SessionExists,
    TxnFailed,
)
from kvstore.results import DeleteOk, PutOk, RangeOk, Result, TxnOk

_ERRORS: Final[Mapping[type[Refusal], tuple[Code, str]]] = {
    NotFound: (Code.INVALID_ARGUMENT, "key not found"),
    CheckFailed: (Code.INVALID_ARGUMENT, "key not found"),
    NoSession: (Code.NOT_FOUND, "requested lease not found"),
    SessionExists: (Code.FAILED_PRECONDITION, "lease already exists"),
    Compacted: (Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    Future: (Code.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
}


def error_of(kind: type[Refusal]) -> EtcdError:
    """Return the etcd error for `kind`, which must be a `Refusal` class that `_ERRORS` lists."""
    code, words = _ERRORS[kind]
    return EtcdError(code, f"etcdserver: {words}")


def accepted(result: Result) -> Result:
    """Raise the matching `EtcdError` if `result` is a `Refusal`; otherwise return `result`."""
    if not isinstance(result, Refusal):
        return result
    refusals = [result]
    if isinstance(result, TxnFailed):
        refusals = [error.refusal for error in result.errors]
    # etcd checks writes before reads, each in the order of the request.
    for refusal in sorted(refusals, key=lambda each: isinstance(each, Compacted | Future)):
        if type(refusal) in _ERRORS:
            raise error_of(type(refusal))
    raise EtcdError(Code.FAILED_PRECONDITION, f"kvstore: {refusals[0]}")


_SORTS: Final = {
    "VERSION": attrgetter("version"),
    "CREATE": attrgetter("create_revision"),
    "MOD": attrgetter("mod_revision"),
    "VALUE": attrgetter("value"),
}


def key_value(entry: Entry) -> KeyValue:
    """Convert a store entry to etcd's `KeyValue`."""
    return KeyValue(
        to_bytes(entry.key),
        entry.create_revision,
        entry.mod_revision,
        entry.version,
        entry.value,
        lease_of(entry.owner) if entry.owner else 0,
    )


def event_of(event: Event, *, previous: bool = True) -> WatchEvent:
    """Convert a store event to etcd's `WatchEvent`."""
    before = None
    if previous and event.previous is not None:
        before = key_value(event.previous)
    if event.entry is None:
        key = KeyValue(to_bytes(event.key), mod_revision=event.revision)
        return WatchEvent("DELETE", key, before)
    return WatchEvent("PUT", key_value(event.entry), before)


def range_response(request: RangeRequest, result: RangeOk, revision: int) -> RangeResponse:
    """Convert the store's result for a range request to etcd's `RangeResponse`."""
    if request.count_only:
        return RangeResponse(revision, count=result.count)
    kvs, more = tuple(map(key_value, result.entries)), result.more
    if sorts_first_keys_only(request):
        more = len(kvs) > request.limit
        kvs = tuple(sorted(kvs, key=_SORTS[request.sort_target]))[: request.limit]
        if request.keys_only:
            kvs = tuple(attrs.evolve(kv, value=b"") for kv in kvs)
    return RangeResponse(revision, kvs, more, result.count)


def put_response(result: Result, revision: int) -> PutResponse:
    """Convert the store's result for a put request to etcd's `PutResponse`."""
    if isinstance(result, TxnOk):
        # The first result belongs to the check that the key exists.
        result = result.results[1]
    assert isinstance(result, PutOk), result
    previous = result.previous
    return PutResponse(revision, None if previous is None else key_value(previous))


def delete_range_response(result: DeleteOk, revision: int) -> DeleteRangeResponse:
    """Convert the store's result for a delete request to etcd's `DeleteRangeResponse`."""
    previous = tuple(map(key_value, result.previous))
    return DeleteRangeResponse(revision, result.count, previous)


def txn_response(request: TxnRequest, result: TxnOk, before: int, after: int) -> TxnResponse:
    """Convert the store's result for a transaction to etcd's `TxnResponse`.

    The response to each operation contains a revision. The revision is `after` for the first
    operation that changes a key and for all later operations, and `before` for earlier operations.
    The response to a nested transaction has revision 0, as in etcd.
    """
    revision = before
    responses: list[ResponseOp] = []
    operations = request.success if result.branch else request.failure
    for operation, done in zip(operations, result.results, strict=True):
        if isinstance(done, RangeOk):
            assert isinstance(operation, RangeRequest)
            responses.append(range_response(operation, done, revision))
        elif isinstance(done, DeleteOk):
            revision = after if done.count else revision
            responses.append(delete_range_response(done, revision))
        elif isinstance(operation, TxnRequest):
            assert isinstance(done, TxnOk)
            nested = txn_response(operation, done, revision, after)
            revision = nested.revision
            responses.append(attrs.evolve(nested, revision=0))
        else:
            revision = after
            responses.append(put_response(done, revision))
    return TxnResponse(revision, result.branch, tuple(responses))
