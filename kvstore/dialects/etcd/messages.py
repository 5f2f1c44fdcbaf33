"""Requests and responses of etcd's version 3 API, as plain values with etcd's field names.

Omitted fields have the protocol buffer defaults: 0, empty or false.

Source: etcd api/etcdserverpb/rpc.proto, api/mvccpb/kv.proto, api/v3rpc/rpctypes/error.go.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Literal, TypeAlias

import attrs

from kvstore.errors import reduce_error

SortOrder: TypeAlias = Literal["NONE", "ASCEND", "DESCEND"]
SortTarget: TypeAlias = Literal["KEY", "VERSION", "CREATE", "MOD", "VALUE"]
CompareResult: TypeAlias = Literal["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]
CompareTarget: TypeAlias = Literal["VERSION", "CREATE", "MOD", "VALUE", "LEASE"]
FilterType: TypeAlias = Literal["NOPUT", "NODELETE"]
EventType: TypeAlias = Literal["PUT", "DELETE"]


class Code(IntEnum):
    """The gRPC status codes that an `EtcdError` can have."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class EtcdError(Exception):
    """An error with etcd's code and message. The request changed nothing.

    Attributes:
        code: The gRPC status code.
        message: etcd's error message.
    """

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message

    __reduce__ = reduce_error


@attrs.frozen
class KeyValue:
    """A key with its value and metadata. `lease` is 0 if the key has no lease."""

    key: bytes
    create_revision: int = 0
    mod_revision: int = 0
    version: int = 0
    value: bytes = b""
    lease: int = 0


# --- requests


@attrs.frozen
class RangeRequest:
    """Read `key`, or the range [`key`, `range_end`).

    If `range_end` is a single NUL byte, the range has no upper bound.
    """

    key: bytes
    range_end: bytes = b""
    limit: int = 0
    revision: int = 0
    sort_order: SortOrder = "NONE"
    sort_target: SortTarget = "KEY"
    keys_only: bool = False
    count_only: bool = False
    min_mod_revision: int = 0
    max_mod_revision: int = 0
    min_create_revision: int = 0
    max_create_revision: int = 0


@attrs.frozen
class PutRequest:
    """Write `key`. If neither `lease` nor `ignore_lease` is set, any existing lease is detached."""

    key: bytes
    value: bytes = b""
    lease: int = 0
    prev_kv: bool = False
    ignore_value: bool = False
    ignore_lease: bool = False


@attrs.frozen
class DeleteRangeRequest:
    """Delete `key`, or the range [`key`, `range_end`)."""

    key: bytes
    range_end: bytes = b""
    prev_kv: bool = False


@attrs.frozen
class Compare:
    """Compare the `target` field of a key, or of every key in a range, with `value`.

    `value` is bytes if the target is VALUE, and an integer for the other targets.
    """

    key: bytes
    target: CompareTarget = "VERSION"
    result: CompareResult = "EQUAL"
    value: int | bytes = 0
    range_end: bytes = b""


@attrs.frozen
class TxnRequest:
    """Run the `success` operations if every comparison holds, otherwise the `failure` operations.

    The transaction is atomic, and all its writes have the same revision.
    """

    compare: tuple[Compare, ...] = ()
    success: tuple[RequestOp, ...] = ()
    failure: tuple[RequestOp, ...] = ()


RequestOp: TypeAlias = RangeRequest | PutRequest | DeleteRangeRequest | TxnRequest


@attrs.frozen
class WatchCreateRequest:
    """Watch `key`, or the range [`key`, `range_end`), for changes from `start_revision` on.

    If `start_revision` is 0, the watch reports only the changes made after its creation.
    """

    key: bytes
    range_end: bytes = b""
    start_revision: int = 0
    progress_notify: bool = False
    filters: tuple[FilterType, ...] = ()
    prev_kv: bool = False
    watch_id: int = 0


# --- responses


@attrs.frozen
class RangeResponse:
    """The response to a `RangeRequest`.

    `count` is the number of keys in the range, regardless of the limit and the filters. `more` is
    true if the limit truncated `kvs`.
    """

    revision: int
    kvs: tuple[KeyValue, ...] = ()
    more: bool = False
    count: int = 0


@attrs.frozen
class PutResponse:
    """The response to a `PutRequest`.

    `prev_kv` is the key-value pair before the put, if the request set `prev_kv` and the key
    existed; otherwise None.
    """

    revision: int
    prev_kv: KeyValue | None = None


@attrs.frozen
class DeleteRangeResponse:
    """The response to a `DeleteRangeRequest`. `deleted` is the number of deleted keys."""

    revision: int
    deleted: int = 0
    prev_kvs: tuple[KeyValue, ...] = ()


@attrs.frozen
class TxnResponse:
    """The response to a `TxnRequest`, with a response for each operation of the executed branch.

    The object is truthy only if all comparisons succeeded. As in etcd, the response of a nested
    transaction has revision 0.
    """

    revision: int
    succeeded: bool = False
    responses: tuple[ResponseOp, ...] = ()

    def __bool__(self) -> bool:
        return self.succeeded


ResponseOp: TypeAlias = RangeResponse | PutResponse | DeleteRangeResponse | TxnResponse


@attrs.frozen
class CompactionResponse:
    """The response to a compaction. `revision` is the store's current revision."""

    revision: int


@attrs.frozen
class LeaseGrantResponse:
    """The response to a lease grant: the lease ID and the granted TTL in seconds."""

    revision: int
    id: int
    ttl: int


@attrs.frozen
class LeaseRevokeResponse:
    """The response to a lease revocation. Revoking a lease also deletes the lease's keys."""

    revision: int


@attrs.frozen
class LeaseKeepAliveResponse:
    """The response to a lease renewal.

    `ttl` is the granted TTL in seconds, or 0 if the lease does not exist.
    """

    revision: int
    id: int
    ttl: int


@attrs.frozen
class LeaseTimeToLiveResponse:
    """The response to a query for a lease's remaining TTL.

    `ttl` is the remaining time in seconds, or -1 if the lease does not exist.
    """

    revision: int
    id: int
    ttl: int
    granted_ttl: int = 0
    keys: tuple[bytes, ...] = ()


@attrs.frozen
class LeaseLeasesResponse:
    """The IDs of all leases, in ascending order."""

    revision: int
    leases: tuple[int, ...] = ()


@attrs.frozen
class WatchEvent:
    """A change to a key. For a deletion, only `key` and `mod_revision` of `kv` are set."""

    type: EventType
    kv: KeyValue
    prev_kv: KeyValue | None = None


@attrs.frozen
class WatchResponse:
    """A response that reports a watch's creation, events, progress or cancellation."""

    revision: int
    watch_id: int = 0
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    events: tuple[WatchEvent, ...] = ()
