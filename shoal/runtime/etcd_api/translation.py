"""Converts between protobuf messages and the Python classes of `kvstore.dialects.etcd`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from kvstore.dialects.etcd import messages as values
from shoal.runtime.etcd_api import pb

_ORDERS: Final[Any] = ("NONE", "ASCEND", "DESCEND")
_SORTS: Final[Any] = ("KEY", "VERSION", "CREATE", "MOD", "VALUE")
_TARGETS: Final[Any] = ("VERSION", "CREATE", "MOD", "VALUE", "LEASE")
_RESULTS: Final[Any] = ("EQUAL", "GREATER", "LESS", "NOT_EQUAL")
_FILTERS: Final[Any] = ("NOPUT", "NODELETE")


def _member(names: Any, number: int) -> Any:
    """Return `names[number]`, where `number` is the value of a protobuf enum field.

    Raises:
        EtcdError: The enumeration has no member with this number.
    """
    if not 0 <= number < len(names):
        raise values.EtcdError(values.Code.INVALID_ARGUMENT, "etcdserver: invalid sort option")
    return names[number]


# --- requests


def range_request(message: Any) -> values.RangeRequest:
    """Convert a protobuf `RangeRequest` to the `kvstore` class of the same name."""
    return values.RangeRequest(
        message.key,
        message.range_end,
        message.limit,
        message.revision,
        _member(_ORDERS, message.sort_order),
        _member(_SORTS, message.sort_target),
        message.keys_only,
        message.count_only,
        message.min_mod_revision,
        message.max_mod_revision,
        message.min_create_revision,
        message.max_create_revision,
    )


def put_request(message: Any) -> values.PutRequest:
    """Convert a protobuf `PutRequest` to the `kvstore` class of the same name."""
    return values.PutRequest(
        message.key,
        message.value,
        message.lease,
        message.prev_kv,
        message.ignore_value,
        message.ignore_lease,
    )


def delete_range_request(message: Any) -> values.DeleteRangeRequest:
    """Convert a protobuf `DeleteRangeRequest` to the `kvstore` class of the same name."""
    return values.DeleteRangeRequest(message.key, message.range_end, message.prev_kv)


def txn_request(message: Any) -> values.TxnRequest:
    """Convert a protobuf `TxnRequest` to the `kvstore` class of the same name."""
    return values.TxnRequest(
        tuple(map(_compare, message.compare)),
        tuple(map(_operation, message.success)),
        tuple(map(_operation, message.failure)),
    )


def _compare(message: Any) -> values.Compare:
    target = _member(_TARGETS, message.target)
    field = message.WhichOneof("target_union")
    operand = (b"" if target == "VALUE" else 0) if field is None else getattr(message, field)
    if isinstance(operand, bytes) != (target == "VALUE"):
        operand = b"" if target == "VALUE" else 0
    result = _member(_RESULTS, message.result)
    return values.Compare(message.key, target, result, operand, message.range_end)


_OPERATIONS: Final[dict[str, Callable[[Any], values.RequestOp]]] = {
    "request_range": range_request,
    "request_put": put_request,
    "request_delete_range": delete_range_request,
    "request_txn": txn_request,
}


def _operation(message: Any) -> values.RequestOp:
    kind = message.WhichOneof("request")
    if kind is None:
        raise values.EtcdError(values.Code.INVALID_ARGUMENT, "etcdserver: key not found")
    return _OPERATIONS[kind](getattr(message, kind))


def watch_create_request(message: Any) -> values.WatchCreateRequest:
    """Convert a protobuf `WatchCreateRequest` to the `kvstore` class of the same name."""
    return values.WatchCreateRequest(
        message.key,
        message.range_end,
        message.start_revision,
        message.progress_notify,
        tuple(_member(_FILTERS, each) for each in message.filters),
        message.prev_kv,
        message.watch_id,
    )


# --- responses: without the header, which the answering server adds


def key_value(kv: values.KeyValue) -> Any:
    """Convert `kv` to etcd's protobuf message `KeyValue`."""
    return pb.KeyValue(
        key=kv.key,
        create_revision=kv.create_revision,
        mod_revision=kv.mod_revision,
        version=kv.version,
        value=kv.value,
        lease=kv.lease,
    )


def _optional(kv: values.KeyValue | None) -> Any:
    return None if kv is None else key_value(kv)


def range_response(response: values.RangeResponse) -> Any:
    """Convert `response` to a protobuf `RangeResponse` message that has no header."""
    kvs = [key_value(kv) for kv in response.kvs]
    return pb.RangeResponse(kvs=kvs, more=response.more, count=response.count)


def put_response(response: values.PutResponse) -> Any:
    """Return a `PutResponse` message, without its header."""
    return pb.PutResponse(prev_kv=_optional(response.prev_kv))


def delete_range_response(response: values.DeleteRangeResponse) -> Any:
    """Return a `DeleteRangeResponse` message, without its header."""
    return pb.DeleteRangeResponse(
        deleted=response.deleted, prev_kvs=[key_value(kv) for kv in response.prev_kvs]
    )


def txn_response(response: values.TxnResponse) -> Any:
    """Convert a `kvstore` `TxnResponse` to the protobuf message, and leave the header unset."""
    return pb.TxnResponse(
        succeeded=response.succeeded, responses=[_response(each) for each in response.responses]
    )


def _response(response: values.ResponseOp) -> Any:
    """Convert the response to one operation of a transaction to a protobuf `ResponseOp`.

    In the header of that response, only the revision is set.
    """
    if isinstance(response, values.RangeResponse):
        name, message = "response_range", range_response(response)
    elif isinstance(response, values.PutResponse):
        name, message = "response_put", put_response(response)
    elif isinstance(response, values.DeleteRangeResponse):
        name, message = "response_delete_range", delete_range_response(response)
    else:
        name, message = "response_txn", txn_response(response)
    message.header.revision = response.revision
    return pb.ResponseOp(**{name: message})


def event(change: values.WatchEvent) -> Any:
    """Return the `Event` message for a change that a watch reports."""
    kind = 0 if change.type == "PUT" else 1
    return pb.Event(type=kind, kv=key_value(change.kv), prev_kv=_optional(change.prev_kv))
